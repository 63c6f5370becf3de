//! Collects the tests that need only the crate's public API. The seeds run here so that the simulator is compiled once,
//! in the library, and not again with the unit tests.

mod command;
mod corpus;
mod guards;
mod simulation;
