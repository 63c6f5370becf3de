//! What a node tells its operators: [`events`], [`alerts`], backlogs ([`lag`]) and unusual behaviour ([`detector`]). It only reads the
//! network's ledgers, and no request waits for it.

pub mod alerts;
pub mod detector;
pub mod events;
pub mod lag;
