//! Tests share groups through failures, holds, revocations and takeovers.

use crate::common::{BY_OWNER, GAP, refused};
use kafka_protocol::ResponseError;
use std::time::Duration;
use waybill_sim::Verdict::{Accept, Release, Renew};
use waybill_sim::{Joining, scenario};

#[test]
#[ignore = "slow: takes several processor seconds"]
fn gateways_share_the_locks_and_confirmed_acknowledgements_survive_their_coordinator() {
    scenario(|sim| {
        sim.found("acme");
        sim.join("globex", Joining::AsMember);
        sim.grow_to_three("globex");
        sim.share("acme", "orders", &[], &["globex"]);
        ["a=1 b=2", "c=3 d=4", "e=5"].iter().for_each(|records| sim.send("acme", "orders", records));
        let mut machines = sim.machines_of("globex");
        let coordinator = sim.coordinator_of(&sim.sharing_member("globex", "orders"));
        machines.retain(|name| *name != coordinator);
        let [one, other, beside] =
            [machines[0], machines[1], coordinator].map(|name| sim.sharing_member(name, "orders"));
        sim.acquires(&one, 1, "0#1 1#1");
        sim.acquires(&other, 1, "2#1 3#1");
        sim.acquires(&beside, 1, "4#1");
        assert_eq!(sim.acknowledge(&one, &[(0, Release), (1, Accept)]), Ok(()));
        assert_eq!(sim.acknowledge(&other, &[(3, Accept)]), Ok(()));

        // It is still the coordinator to itself, and to the member that uses it.
        sim.cut_off(&[coordinator]);
        assert_eq!(sim.try_acquire(&beside, 9).unwrap_or_default(), "");
        sim.acquires(&one, 9, "0#2 2#1 4#1");
        assert_eq!(sim.acknowledge(&other, &[(2, Accept)]), refused(ResponseError::InvalidRecordState));
        assert_eq!(sim.acknowledge(&one, &[(0, Accept), (4, Accept)]), Ok(()));

        sim.heal();
        sim.machines_of("globex").into_iter().for_each(|name| sim.power_cut(name));
        sim.start(&sim.machines_of("globex"));
        sim.acquires(&beside, 9, "2#1");
        sim.has_signed("acme", "orders", 1, "committed globex");
    });
}

#[test]
fn a_lock_expires_unless_it_is_renewed() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "orders", &[]);
        sim.send("acme", "orders", "a=1 b=2");
        let member = sim.sharing_member("acme", "orders");
        sim.acquires(&member, 9, "0#1 1#1");
        sim.sleep(Duration::from_secs(20));
        assert_eq!(sim.acknowledge(&member, &[(1, Renew)]), Ok(()));
        sim.sleep(Duration::from_secs(11));
        assert_eq!(sim.acknowledge(&member, &[(0, Accept)]), refused(ResponseError::InvalidRecordState));
        assert_eq!(sim.acknowledge(&member, &[(1, Accept)]), Ok(()));
        sim.acquires(&member, 9, "0#2");
        assert_eq!(sim.metric("acme", "waybill_share_locks_expired_total"), 1.0);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn an_absent_sender_a_hold_and_a_revocation_use_up_no_deliveries() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[("waybill.pull", "lazy")], &["globex"]);
        ["a=1", "b=2", "c=3"].iter().for_each(|records| sim.send("acme", "orders", records));
        let member = sim.sharing_member("globex", "orders");
        sim.stop("acme");
        // Longer than five deliveries would take.
        let until = sim.now() + Duration::from_secs(160);
        while sim.now() < until {
            assert_eq!(sim.try_acquire(&member, 1), Ok(String::new()));
        }
        sim.start(&["acme"]);
        sim.acquires(&member, 1, "0#1");

        sim.waybill("acme", "hold place globex --topic orders --reason copying");
        sim.sleep(Duration::from_secs(3));
        assert_eq!(
            (sim.try_acquire(&member, 1), sim.acknowledge(&member, &[(0, Accept)])),
            (Ok(String::new()), Ok(()))
        );
        sim.waybill("acme", "hold release globex --topic orders --reason explained");
        sim.acquires(&member, 1, "1#1");
        assert_eq!(sim.acknowledge(&member, &[(1, Accept)]), Ok(()));

        sim.revoke("acme", "globex", "orders");
        assert!(sim.try_acquire(&member, 1).is_err());
        sim.grant("acme", "globex", "orders");
        sim.acquires(&member, 1, "2#1");
    });
}

#[test]
fn a_backup_has_the_acknowledgements_and_the_gap_of_a_takeover_blocks_nobody() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("globex", "invoices", &[BY_OWNER], &["acme"]);
        sim.send("globex", "invoices", "a=1 b=2 c=3");
        let [at_owner, at_reader] = ["globex", "acme"].map(|name| sim.sharing_member(name, "invoices"));
        for member in [&at_owner, &at_reader] {
            sim.acquires(member, 9, "0#1 1#1 2#1");
            assert_eq!(sim.acknowledge(member, &[(0, Release), (1, Accept), (2, Accept)]), Ok(()));
        }
        sim.back_up("globex");
        sim.restore("globex");
        sim.send("globex", "invoices", "d=4");
        sim.reads("acme", "invoices", &format!("0:a=1 1:b=2 2:c=3 {}:d=4", GAP + 3));
        for member in [&at_owner, &at_reader] {
            sim.acquires(member, 9, &format!("0#2 {}#1", GAP + 3));
        }
    });
}
