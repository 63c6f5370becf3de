//! Keeps track of the other nodes: who belongs to the network, who responds, and who may ask what.
//!
//! | module | job |
//! |---|---|
//! | `roster` | keeps links and Raft groups in step with the network's roster |
//! | `partners`, `gateways` | derives whom a member links to, and which nodes serve and follow a ledger |
//! | `router`, `services` | passes on what peers send; knows who answers each kind of call |
//! | `disclosure` | withholds calls that would reveal hidden members |
//! | `pings`, `contacts` | finds out which peers respond, and how their clocks differ |
//! | `round_trips` | measures how far away each peer is |
//! | `presence` | knows which of our own nodes run, and which serve clients |
//! | `probes` | measures the load of this node and of others |

pub(super) mod contacts;
pub(super) mod disclosure;
pub(super) mod gateways;
pub(super) mod partners;
pub(super) mod pings;
pub(super) mod presence;
pub(super) mod probes;
pub(super) mod roster;
pub(super) mod round_trips;
pub(super) mod router;
pub(super) mod services;
