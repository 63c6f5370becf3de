//! Works out the rights that a ledger's configuration gives each organisation.
//!
//! The state machine uses these rights to check entries, and the read check uses them to authorise fetches and pulls.

use crate::roster::organisations_max;
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::digest::Hasher;
use waybill_types::entry::Config;
use waybill_types::{Codec, Digest, Member, NodeId, OrgId, Rules};

/// How many nodes a configuration can name as origins.
pub(crate) const ORIGINS_MAX: usize = 4096;

/// Whether an organisation may read this ledger's batches: the owner and the readers may. As in Kafka, `Write` does not
/// imply `Read`.
pub fn may_read(config: &Config, org: &OrgId) -> bool {
    *org == config.owner || config.readers.contains(org)
}

/// Whether an organisation may write batches to this ledger: the owner and the writers.
pub fn may_write(config: &Config, org: &OrgId) -> bool {
    *org == config.owner || config.writers.contains(org)
}

/// Whether a configuration is within its limits and unambiguous.
pub(super) fn well_formed(config: &Config, rules: Rules) -> bool {
    config.readers.len().max(config.writers.len()) <= organisations_max(rules)
        && config.origins.len() <= ORIGINS_MAX
        && config
            .held_partners
            .keys()
            .all(|org| *org != config.owner && (may_read(config, org) || may_write(config, org)))
        && config.origins.iter().map(|member| member.node).collect::<BTreeSet<_>>().len() == config.origins.len()
        && i32::try_from(config.batch_bytes_limit).is_ok()
}

/// The digest that represents a configuration in a state machine's state.
pub(super) fn config_digest(config: &Config) -> Digest {
    Hasher::digest(b"waybill-config-v1", &config.to_bytes())
}

/// One origin's rights, precomputed so that an entry needs one lookup instead of a search through the
/// configuration.
#[derive(Clone, Debug)]
pub(super) struct Rights {
    pub org: OrgId,
    pub reads: bool,
    pub writes: bool,
}

/// Computes each origin's rights from a configuration.
pub(super) fn rights_of(config: &Config, origins: &[Member]) -> BTreeMap<NodeId, Rights> {
    // Same result as `may_read` and `may_write`, without a linear search per origin.
    let readers: BTreeSet<_> = config.readers.iter().collect();
    let writers: BTreeSet<_> = config.writers.iter().collect();
    let rights = |org: &OrgId| {
        let owns = *org == config.owner;
        Rights { org: org.clone(), reads: owns || readers.contains(org), writes: owns || writers.contains(org) }
    };
    origins.iter().map(|member| (member.node, rights(&member.org))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::config;
    use super::*;

    #[test]
    fn rights_are_those_of_the_lists() {
        let config = config();
        let rights = rights_of(&config, &config.origins);
        assert_eq!(rights.len(), config.origins.len());
        for member in &config.origins {
            let found = &rights[&member.node];
            assert_eq!((&found.org, found.reads), (&member.org, may_read(&config, &member.org)));
            assert_eq!(found.writes, may_write(&config, &member.org));
        }
    }
}
