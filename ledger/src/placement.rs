//! This module chooses the nodes that sequence a ledger.
//!
//! Each organisation gets at most one replica, or several if a small network allows shared trust. An organisation with
//! a quorum of the replicas could decide alone, and its certificates would be rejected
//! ([`Certificate::verify`](waybill_types::Certificate::verify)). No organisation therefore gets that many, unless it
//! runs all of them.

use waybill_types::NodeId;
use waybill_types::membership::quorum;

/// The possible numbers of replicas per ledger: 3f + 1, down to a single one.
pub const REPLICATION_FACTORS: [usize; 3] = [7, 4, 1];
/// How many of its own nodes an owner uses to sequence a topic alone, if it has that many. Any one of them may crash.
pub const OWN_FACTOR_MAX: usize = 3;
/// The fewest replicas that tolerate one Byzantine fault.
pub const BFT_FACTOR_MIN: usize = 4;

/// Whether every quorum of the replicas spans enough organisations for a certificate. Takes each organisation's number
/// of replicas.
pub fn is_certifiable(replicas: impl IntoIterator<Item = usize>) -> bool {
    let mut replicas: Vec<usize> = replicas.into_iter().filter(|count| *count > 0).collect();
    replicas.sort_unstable_by(|left, right| right.cmp(left));
    let too_few = quorum(replicas.len()) - 1;
    replicas.iter().take(too_few).sum::<usize>() < quorum(replicas.iter().sum())
}

/// The largest replication factor that these organisations' nodes allow with shared trust.
pub fn shared_factor_max(organisations: &[Vec<NodeId>]) -> usize {
    let nodes: usize = organisations.iter().map(Vec::len).sum();
    let is_possible = |factor: &usize| {
        let placed = spread(organisations, *factor, 0);
        let of = |nodes: &Vec<NodeId>| placed.iter().filter(|node| nodes.contains(node)).count();
        *factor <= nodes && is_certifiable(organisations.iter().map(of))
    };
    REPLICATION_FACTORS.into_iter().find(is_possible).unwrap_or(1)
}

/// Picks `factor` of the organisations' nodes. `turn` rotates both the first organisation and the node within each, to
/// spread primaries and replicas. No organisation gets a second replica before all have one.
pub fn spread(organisations: &[Vec<NodeId>], factor: usize, turn: usize) -> Vec<NodeId> {
    let count = organisations.len().max(1);
    let rounds = organisations.iter().map(Vec::len).max().unwrap_or_default();
    let in_turn = (0..rounds).flat_map(|round| {
        let chosen = organisations.iter().cycle().skip(turn % count).take(organisations.len());
        chosen.filter(move |nodes| round < nodes.len()).map(move |nodes| nodes[(turn / count + round) % nodes.len()])
    });
    in_turn.take(factor).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes<const N: usize>(organisations: [&[u32]; N]) -> [Vec<NodeId>; N] {
        organisations.map(|ids| ids.iter().copied().map(NodeId).collect())
    }

    fn placed(organisations: &[Vec<NodeId>], turn: usize) -> Vec<u32> {
        spread(organisations, 4, turn).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn replicas_and_primaries_spread_over_organisations_and_their_nodes() {
        let organisations = nodes([&[1, 5], &[2], &[3], &[4, 6, 7], &[8]]);
        let placed = |turn| placed(&organisations, turn);
        assert_eq!((placed(0), placed(1), placed(4)), (vec![1, 2, 3, 4], vec![2, 3, 4, 8], vec![8, 1, 2, 3]));
        assert_eq!((placed(5), placed(13)), (vec![5, 2, 3, 6], vec![7, 8, 1, 2]));
    }

    #[test]
    fn where_trust_is_shared_each_organisation_has_one_replica_before_any_has_two() {
        let organisations = nodes([&[1, 3, 5], &[2, 4]]);
        let placed = |turn| placed(&organisations, turn);
        assert_eq!((placed(0), placed(1), placed(2)), (vec![1, 2, 3, 4], vec![2, 1, 4, 3], vec![3, 4, 5, 2]));
    }

    #[test]
    fn nobody_gets_so_many_replicas_that_it_decides_alone_beside_others() {
        assert_eq!(shared_factor_max(&nodes([&[1, 2, 3, 4]])), 4, "there is nobody else");
        assert_eq!(shared_factor_max(&nodes([&[1, 3, 5], &[2]])), 1);
        assert_eq!(shared_factor_max(&nodes([&[1, 3], &[2, 4]])), 4);
        assert_eq!(shared_factor_max(&nodes([&[1, 5, 6, 7, 8], &[2, 3]])), 4, "five of seven are a quorum");
        assert_eq!(shared_factor_max(&nodes([&[1, 5, 6, 7], &[2, 3], &[4]])), 7);
        assert_eq!(shared_factor_max(&nodes([&[1], &[2]])), 1);
        assert!(is_certifiable([1; 7]) && is_certifiable([1; 4]) && is_certifiable([7]));
        assert!(!is_certifiable([3, 1]) && !is_certifiable([5, 1, 1]));
    }
}
