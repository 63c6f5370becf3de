//! This crate's fuzz targets. Only built with the `fuzzing` feature, and not part of the API.

use crate::{pull, serve};
use waybill_types::fuzzing::Target;

/// All fuzz targets.
pub const TARGETS: [Target; 4] =
    [serve::fuzzing::REQUESTS, serve::fuzzing::HTTP, pull::fuzzing::ANSWERS, pull::fuzzing::PAYLOADS];
