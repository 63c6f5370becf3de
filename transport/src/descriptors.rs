//! This module limits how many file descriptors clients may use.
//!
//! Clients and the stores draw on the same descriptors, and a journal that cannot open its next segment stops the node.
//! Clients must therefore never take the last ones.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::{Arc, LazyLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Descriptors reserved for a process's stores, node links, pulls and HTTP port.
const RESERVED_MAX: u64 = 2_048;
/// Half of the descriptors beyond this number are reserved for the links and pulls of many partners.
const PLENTY: u64 = 16_384;
/// The maximum number of descriptors that are reserved for partners' links and pulls.
const FOR_PARTNERS_MAX: u64 = 32_768;

/// One permit for each client that the nodes of this process can have in total. The soft limit on open files is first
/// raised to the hard limit, as JVMs do.
static CLIENTS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let clients = usize::try_from(clients_max(raised_limit())).unwrap_or(usize::MAX);
    tracing::debug!(clients, "file descriptors available for clients");
    Arc::new(Semaphore::new(clients.min(Semaphore::MAX_PERMITS)))
});

/// Reserves a file descriptor for one client of any listener. Returns `None` if clients have used up their share.
pub fn client_descriptor() -> Option<OwnedSemaphorePermit> {
    CLIENTS.clone().try_acquire_owned().ok()
}

/// Returns how many of the process's descriptors clients may use. Even under a small limit the stores' reserve comes
/// first, and then takes three quarters of the limit.
fn clients_max(descriptors: u64) -> u64 {
    descriptors - (descriptors / 4 * 3).min(RESERVED_MAX) - for_partners(descriptors)
}

/// Returns how many connections a connector may accept beyond its default, given this process's limit on open files.
pub fn further_partner_connections() -> usize {
    (for_partners(getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)) / 2) as usize
}

fn for_partners(descriptors: u64) -> u64 {
    (descriptors.saturating_sub(PLENTY) / 2).min(FOR_PARTNERS_MAX)
}

fn raised_limit() -> u64 {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "failed to raise the limit of open files");
    }
    // `None` means unlimited.
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_descriptors_to_the_stores() {
        assert_eq!([0, 1, 200, 1_024].map(clients_max), [0, 1, 50, 256]);
        assert_eq!(clients_max(16_000), 16_000 - RESERVED_MAX);
        assert_eq!([65_536, u64::MAX].map(for_partners), [24_576, FOR_PARTNERS_MAX]);
        assert_eq!(clients_max(65_536), 65_536 - RESERVED_MAX - 24_576);
    }

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_one() {
        let limit = raised_limit();
        assert_eq!(getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX), limit);
        assert_eq!(CLIENTS.available_permits() as u64, clients_max(limit).min(Semaphore::MAX_PERMITS as u64));
    }
}
