//! This module has the crate's fuzz targets. It is built only with the `fuzzing` feature, and is not part of the API.

use crate::{pull, serve};
use waybill_types::fuzzing::Target;

/// All fuzz targets.
pub const TARGETS: [Target; 4] =
    [serve::fuzzing::REQUESTS, serve::fuzzing::HTTP, pull::fuzzing::ANSWERS, pull::fuzzing::PAYLOADS];
