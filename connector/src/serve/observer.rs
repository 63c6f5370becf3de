//! The observer tells the node how many bytes other organisations pull.

use std::sync::{Arc, OnceLock};
use waybill_types::{LedgerId, OrgId};

type Observe = Box<dyn Fn(&OrgId, LedgerId, u64) + Send + Sync>;

/// Does nothing until a function is set. Clones share it.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("PullObserver")]
pub(crate) struct PullObserver(Arc<OnceLock<Observe>>);

impl PullObserver {
    pub fn set(&self, observe: Observe) {
        self.0.get_or_init(|| observe);
    }

    pub fn tell(&self, org: &OrgId, ledger: LedgerId, bytes: u64) {
        self.0.get().inspect(|observe| observe(org, ledger, bytes));
    }
}
