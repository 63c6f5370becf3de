//! What needs only the crate's public side. The seeds run here so that the simulator is compiled once, in the library,
//! and not again with the unit tests.

mod command;
mod corpus;
mod guards;
mod simulation;
