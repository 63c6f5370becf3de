//! This crate is the one reading of a record's bytes. Search, erasure, the web page, `receipt verify`, the receipt
//! archive's index and the certificate all use it, so that what one of them shows, the others find.
//!
//! The certificate's script repeats the display in JavaScript. Both must give the names and texts in
//! `compat-tests/receipt/readings.json`, so a change to a rule of display needs a vector there.
//!
//! # Invariants
//! - **A reading names itself**, and says so if it has not understood the bytes.
//! - **Layout changes only the white space between tokens.** `1499.40` stays `1499.40`, and a repeated field is shown
//!   twice. A character that would be invisible, or would move a terminal's cursor, is shown by its name or number.
//! - **A search answers [`Answer::No`] only of bytes that it has understood.**
//! - **Bytes and schemas come from partners.** Nothing panics, recursion has a fixed limit, and time and memory are in
//!   proportion to the input.
//!
//! # Layout
//! A module uses only the modules below it in this table.
//!
//! | module | holds |
//! |---|---|
//! | `search` | matching by text and by key |
//! | `reading` | the choice of a reading, and its name |
//! | `frame` | how a key or value names its schema |
//! | `schemas` | a topic's schemas |
//! | `avro`, `protobuf` | the two binary formats, written out like JSON |
//! | `document` | the bounded text into which they are written |
//! | `layout` | lines and indentation for EDI, JSON and XML |
//! | `text` | encodings, and what is not text |
//! | `declared` | the encoding that a document names |
//! | `numbers` | integers, decimals, floating-point numbers and dates |
//!
//! # Deliberately absent
//! There is no I/O and no clock: callers bring the schemas. Nothing is decompressed, and no XML entity is defined.
//!
//! Avro's and Protobuf's values are walked here, because the libraries for them put maps and fields into tables. That
//! loses their order and their repetitions, which are part of the evidence. `apache-avro` also limits memory only by
//! one figure for the whole process, not by the size of a record.
#![forbid(unsafe_code)]
#![deny(clippy::unwrap_used, clippy::panic)]

mod avro;
mod declared;
mod document;
mod frame;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod layout;
mod numbers;
mod protobuf;
mod reading;
mod schemas;
mod search;
mod text;

pub use frame::PLAUSIBLE_ID_MAX;
pub use reading::{Part, Reading};
pub use schemas::{SchemaId, Schemas};
pub use search::{Answer, FileSearch, KeyAnswer, KeyMatch, KeyMatcher, TextMatcher};
pub use text::visible;
