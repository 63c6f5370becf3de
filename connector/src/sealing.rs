//! This module seals batches and manages their keys.
//!
//! A sealed batch is encrypted under its own data key before the commitment is computed. Stores and pulls therefore see
//! only ciphertext.
//!
//! | module | holds |
//! |---|---|
//! | `cipher` | data keys, and the format of a sealed payload |
//! | `secret` | the node's secret, which protects data keys at rest |
//! | `keyring` | the store of data keys |
//! | `messages` | requests for keys, and answers wrapped with HPKE |

pub(crate) mod cipher;
mod keyring;
pub(crate) mod messages;
mod secret;

pub(crate) use keyring::{Keyring, Slot};
pub(crate) use secret::Secret;
