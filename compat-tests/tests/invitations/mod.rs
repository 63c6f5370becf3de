//! Tests the way from empty directories to an exchange, with `waybill init`, `invite`, `join`, `approve` and `status`.

mod applying;
mod approvals;
mod budgets;
mod clerks;
mod consent;
mod encrypted_keys;
mod from_afar;
mod further_nodes;
mod inspected;
mod member_limits;
mod names;
mod patterns;
mod received;
mod removal;
mod secured;
mod signatures;
mod two_companies;
