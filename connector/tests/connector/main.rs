//! Connectors over real sockets. The allocator that `corpus` installs counts for each thread, so other tests do not disturb it.

mod copies;
mod corpus;
mod dial_back;
mod exchange;
mod network;
mod open;
mod port;
mod revocation;
mod sealing;
mod separate;
mod tasks;
