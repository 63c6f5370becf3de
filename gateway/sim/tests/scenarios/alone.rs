//! Tests members that are restored while the core is off, run alone, and rejoin.

use crate::common::{
    ACKS_ALL, GAP, LAZY, SEALED, assert_has, assert_lacks, forgets, holds, is_healthy, kept_records, refused, trade,
};
use crate::own_evidence::{content, export};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use std::path::Path;
use std::time::Duration;
use waybill_sim::{Batch, Joining, Sim, scenario};

/// The gap of a partition that an earlier successor may have written to.
const WIDER_GAP: i64 = GAP + 70_000_000;
const REJOIN: &str = "recover --yes --root globex.root";

/// globex has received `orders`, has sent `replies`, has the private topic `notes`, and has a backup of all that.
fn backed_up(sim: &mut Sim) {
    trade(sim, "acme", "globex", "orders");
    sim.share("globex", "replies", &[], &["acme"]);
    sim.send("globex", "replies", "a=first");
    sim.reads("acme", "globex.replies", "0:a=first");
    sim.receipt_says("globex", "orders", 0, "received ");
    sim.receipt_says("globex", "replies", 0, "received ");
    sim.create("globex", "notes", &[]);
    sim.send("globex", "notes", "a=before");
    sim.back_up("globex");
}

/// globex is restored while acme is off, and writes a note.
fn goes_alone(sim: &mut Sim) {
    sim.stop("acme");
    sim.restore_alone("globex");
    sim.send("globex", "notes", "b=alone");
}

fn notes() -> String {
    format!("0:a=before {}:b=alone", GAP + 1)
}

/// Waits until globex's only problem is that it runs alone, and waits for this.
#[track_caller]
fn waits_for(sim: &mut Sim, what: &str) {
    sim.eventually(&format!("globex waits for {what}"), |sim| {
        let health = sim.get("globex", "/readyz");
        let is_so = health.starts_with("ok") && health.contains("runs alone") && health.contains(what);
        holds(is_so && health.lines().count() == 2, health)
    });
}

/// Waits until globex has rejoined without any command.
#[track_caller]
fn rejoins(sim: &mut Sim) {
    is_healthy(sim, "globex");
    assert!(!Path::new("globex/data/alone").exists());
}

/// Checks that both directions work again, and that nobody was accused.
#[track_caller]
fn trades_again(sim: &mut Sim, replies_before: &str, next: i64) {
    sim.send("globex", "replies", "z=rejoined");
    sim.reads("acme", "globex.replies", &format!("{replies_before} {next}:z=rejoined"));
    sim.receipt_says("globex", "replies", next, "TAKEN OVER");
    sim.send("acme", "orders", "z=rejoined");
    sim.has_signed("acme", "orders", 1, "received globex");
    for name in ["acme", "globex"] {
        is_healthy(sim, name);
        assert_lacks(&sim.waybill(name, "alerts"), &["fork", "forged", "longer-history", "denied", "lost"]);
    }
}

fn add_user(sim: &mut Sim, name: &'static str) {
    let user = ScramCredentialUpsertion::default()
        .with_name(name.into())
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(vec![1; 16].into())
        .with_salted_password(vec![2; 32].into());
    let answer = sim.ask("globex", 0, AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]));
    assert_eq!(answer.results[0].error_code, 0);
}

fn users(sim: &mut Sim) -> Vec<String> {
    let answer = sim.ask("globex", 0, DescribeUserScramCredentialsRequest::default().with_users(None));
    answer.results.iter().map(|result| result.user.to_string()).collect()
}

fn works_alone_and_rejoins(sim: &mut Sim) {
    add_user(sim, "alice");
    sim.create("globex", "secrets", &[SEALED]);
    sim.send("globex", "secrets", "a=sealed");
    backed_up(sim);
    sim.send("globex", "replies", "b=after-the-backup");
    sim.has_signed("globex", "replies", 1, "received acme");
    sim.stop("acme");
    sim.lose_disk("globex");
    let said = sim.recover("globex", "--backup globex.backup --wait 5");
    assert_has(&said, &["no node of the core answers", "runs ALONE"]);
    assert_lacks(&said, &["NOT taken over", "LOST", "For now"]);
    waits_for(sim, "a node of the core to answer");
    assert_has(&sim.waybill("globex", "status"), &["it waits for a node of the core", "restore --confirm"]);

    sim.send("globex", "notes", "b=alone");
    sim.send("globex", "secrets", "b=alone");
    sim.create("globex", "later", &[]);
    sim.send("globex", "later", "a=new");
    sim.commit("globex", "clerks", "later", 1);
    add_user(sim, "bob");
    sim.kill_and_restart(&["globex"]);
    sim.reads("globex", "notes", &notes());
    for topic in ["orders", "replies"] {
        sim.receipt_says("globex", topic, 0, "received ");
        assert_eq!(sim.try_fetch("globex", topic, 0), refused(ResponseError::NotLeaderOrFollower));
        assert!(sim.offset_at("globex", topic, -1).is_err(), "a consumer is told where {topic} ends");
        sim.refuses("globex", &export(topic, "--offset 0"), "restored from a backup");
    }
    let sent = sim.try_send("globex", Batch::parse("replies", "c=refused"), ACKS_ALL);
    assert_eq!(sent, refused(ResponseError::NotEnoughReplicas));
    sim.refuses("globex", "payload erase --topic replies --partition 0 --offsets 0 --reason asked", "try again");
    sim.refuses("globex", "invite globex", "until it has rejoined");

    sim.start(&["acme"]);
    rejoins(sim);
    sim.reads("globex", "notes", &notes());
    sim.reads("globex", "secrets", &format!("0:a=sealed {}:b=alone", GAP + 1));
    sim.reads("globex", "later", "0:a=new");
    assert_eq!(sim.committed("globex", "clerks", "later"), Some(1));
    assert_eq!(users(sim), ["alice", "bob"]);
    sim.reads("globex", "replies", "0:a=first 1:b=after-the-backup");
    trades_again(sim, "0:a=first 1:b=after-the-backup", GAP + 2);
}

#[test]
fn a_member_works_alone_and_rejoins_by_itself_if_it_has_its_root() {
    scenario(|sim| {
        sim.two_companies();
        works_alone_and_rejoins(sim);
    });
}

#[test]
fn so_does_a_hidden_member_with_an_address() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::AsMember);
        works_alone_and_rejoins(sim);
    });
}

#[test]
fn a_confirmation_opens_the_backup_to_own_clients_and_one_command_rejoins() {
    scenario(|sim| {
        sim.configure("globex", "root.dir", "");
        sim.two_companies();
        sim.share("acme", "lazy", &[LAZY], &["globex"]);
        sim.send("acme", "lazy", "a=pulled");
        sim.reads("globex", "lazy", "0:a=pulled");
        sim.send("acme", "lazy", "b=not-pulled");
        backed_up(sim);
        sim.send("globex", "replies", "b=a-private-matter");
        sim.has_signed("globex", "replies", 1, "received acme");
        sim.back_up("globex");
        sim.erase("globex", "replies", 1);
        forgets(sim, "acme", "a-private-matter");
        goes_alone(sim);
        waits_for(sim, "a node of the core to answer, and then for `waybill recover --yes --root DIR`");
        sim.refuses("globex", REJOIN, "no node of the core answers");

        sim.refuses("globex", "restore --confirm --except acme", "reopens no grant, and nothing was changed");
        assert_has(&sim.waybill("globex", "restore --confirm"), &["our own clients can read"]);
        sim.kill_and_restart(&["globex"]);
        sim.reads("globex", "orders", "0:a=first");
        sim.reads("globex", "replies", "0:a=first 1:b=a-private-matter");
        assert_has(&content(sim, "globex", "orders", "--offset 0"), &["first"]);
        sim.commit("globex", "clerks", "orders", 1);
        assert!(sim.try_send("globex", Batch::parse("replies", "c=refused"), ACKS_ALL).is_err());
        sim.sleep(Duration::from_secs(60));
        // A consumer that had read more than the backup has must keep its position.
        assert_eq!(sim.try_fetch("globex", "orders", 5), refused(ResponseError::NotLeaderOrFollower));

        sim.start(&["acme"]);
        waits_for(sim, "its root: run `waybill recover --yes --root DIR`");
        assert!(!sim.try_fetch("globex", "lazy", 1).is_ok_and(|bytes| bytes > 0), "a batch has come from the partner");
        assert_lacks(&sim.log("acme"), &[&sim.number("globex").to_string()]);
        sim.refuses("globex", "recover --yes --root acme.root", "is not the root of globex");
        assert_has(&sim.waybill("globex", "recover"), &["Has the network admit the node", "Nothing was changed"]);
        assert_lacks(&sim.waybill("globex", REJOIN), &["Serves partners"]);
        rejoins(sim);
        forgets(sim, "globex", "a-private-matter");
        trades_again(sim, "0:a=first", GAP + 2);
        assert!(!sim.is_on_disk("acme", "a-private-matter"));
        sim.reads("globex", "lazy", "0:a=pulled 1:b=not-pulled");
        sim.receipt_says("acme", "orders", 0, "committed ");
    });
}

#[test]
fn a_reset_or_a_lost_journal_is_recovered_alone_and_again_while_alone() {
    scenario(|sim| {
        sim.two_companies();
        backed_up(sim);
        sim.snapshot("globex");
        sim.send("globex", "replies", "b=2");
        sim.has_signed("globex", "replies", 1, "received acme");
        sim.stop("acme");
        sim.roll_back("globex");
        assert_has(&sim.waybill("globex", "recover --was-reset --wait 5"), &["runs ALONE", "Nothing was changed"]);
        sim.recover("globex", "--was-reset --wait 5");
        sim.send("globex", "notes", "b=alone");
        sim.back_up("globex");
        sim.stop("globex");
        assert_has(&sim.waybill("globex", "recover"), &["rejoins only while it runs"]);
        sim.delete("globex", "data/journal");
        sim.recover("globex", "");
        waits_for(sim, "a node of the core");
        sim.reads("globex", "notes", &notes());

        sim.start(&["acme"]);
        rejoins(sim);
        sim.reads("globex", "notes", &notes());
        trades_again(sim, "0:a=first 1:b=2", WIDER_GAP + 2);
    });
}

#[test]
fn a_topic_that_is_shared_after_two_restores_alone_has_receipts_that_verify() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        backed_up(sim);
        goes_alone(sim);
        sim.back_up("globex");
        assert_has(&sim.waybill("globex", "restore globex.backup --root globex.root --check"), &["can be read"]);
        sim.restore_alone("globex");
        sim.create("globex", "notes-2", &[]);
        sim.send("globex", "notes-2", "a=new");
        sim.refuses("globex", "access grant acme notes*", "queued");
        sim.waybill("globex", "access revoke acme replies");
        sim.send("globex", "notes", "c=again");
        sim.waybill("globex", "restore --confirm");
        sim.reads("globex", "orders", "0:a=first");

        sim.start(&["acme"]);
        rejoins(sim);
        sim.reads("acme", "globex.notes", &format!("{} {}:c=again", notes(), 2 * GAP + 2));
        sim.reads("acme", "globex.notes-2", "0:a=new");
        for name in ["acme", "globex"] {
            sim.receipt_says(name, "notes-2", 0, "received ");
            sim.receipt_says(name, "notes", GAP + 1, "received ");
            sim.receipt_says(name, "notes", 2 * GAP + 2, "received ");
        }
        assert_lacks(&sim.topics("acme").join(" "), &["replies"]);
        assert_lacks(&sim.waybill("acme", "alerts"), &["fork", "forged"]);
    });
}

#[test]
fn a_topic_that_the_lost_node_had_shared_keeps_the_partners_history() {
    scenario(|sim| {
        sim.two_companies();
        for topic in ["quiet", "dropped", "gone"] {
            sim.create("globex", topic, &[]);
            sim.send("globex", topic, "a=before");
        }
        backed_up(sim);
        for topic in ["notes", "quiet", "dropped", "gone"] {
            sim.grant("globex", "acme", topic);
            sim.send("globex", topic, "b=shared");
            sim.has_signed("globex", topic, 1, "received acme");
        }
        sim.delete_topic("globex", "gone");
        goes_alone(sim);
        sim.send("globex", "gone", "b=into-the-void");
        sim.delete_topic("globex", "dropped");

        sim.start(&["acme"]);
        waits_for(sim, "had shared these topics after its backup: dropped; gone; notes.");
        sim.reads("globex", "notes", &notes());
        assert_has(&sim.waybill("globex", REJOIN), &["In 3 topics that the lost node had shared"]);
        rejoins(sim);
        assert_has(&kept_records(sim, "globex"), &["alone", "into-the-void"]);
        for topic in ["notes", "quiet"] {
            sim.send("globex", topic, "c=rejoined");
            let expected = format!("0:a=before 1:b=shared {}:c=rejoined", WIDER_GAP + 2);
            ["acme", "globex"].iter().for_each(|name| sim.reads(name, topic, &expected));
        }
        for name in ["acme", "globex"] {
            assert_lacks(&sim.topics(name).join(" "), &["dropped", "gone"]);
        }
        trades_again(sim, "0:a=first", GAP + 1);
    });
}

#[test]
fn neither_a_running_node_nor_one_that_the_backup_lacks_is_dismissed_unasked() {
    scenario(|sim| {
        sim.two_companies();
        backed_up(sim);
        sim.copy("globex.backup", "first.backup");
        sim.restore("globex");
        sim.send("globex", "replies", "b=second-node");
        sim.has_signed("globex", "replies", GAP + 1, "received acme");
        sim.stop("acme");
        // The second node lives on, on a machine that the restore cannot call.
        sim.stop("globex");
        sim.snapshot("globex");
        let second = sim.copy_snapshot_elsewhere("globex");
        sim.copy("first.backup", "globex.backup");
        sim.restore_alone("globex");
        sim.spawn(second);

        sim.start(&["acme"]);
        sim.shows("globex", "/readyz", "still runs");
        sim.refuses("globex", &format!("{REJOIN} --dismiss-all"), "still runs");
        is_healthy(sim, second);
        sim.stop(second);
        waits_for(sim, "If it is lost too, run `waybill recover --yes --dismiss-all --root DIR`");
        sim.waybill("globex", &format!("{REJOIN} --dismiss-all"));
        rejoins(sim);
        trades_again(sim, &format!("0:a=first {}:b=second-node", GAP + 1), GAP + 2 + WIDER_GAP);
        sim.fails_to_start(second, "was dismissed");
    });
}

#[test]
fn the_root_signs_anew_after_a_change_that_the_backup_lacks() {
    scenario(|sim| {
        sim.two_companies();
        backed_up(sim);
        sim.renew_keys("globex", "acme");
        goes_alone(sim);
        sim.start(&["acme"]);
        rejoins(sim);
        sim.reads("globex", "notes", &notes());
        trades_again(sim, "0:a=first", GAP + 1);
    });
}

#[test]
fn a_member_that_was_removed_meanwhile_goes_on_as_a_removed_one() {
    scenario(|sim| {
        sim.two_companies();
        backed_up(sim);
        goes_alone(sim);
        sim.stop("globex");
        sim.start(&["acme"]);
        sim.waybill("acme", "remove globex");
        sim.start(&["globex"]);
        sim.shows("globex", "/readyz", "has been removed from the network");
        sim.waybill("globex", "restore --confirm");
        crate::removed::is_alone(sim, "globex");
        sim.back_up("globex");
        sim.restore("globex");
        sim.reads("globex", "notes", &notes());
        assert_has(&content(sim, "globex", "orders", "--offset 0"), &["first"]);
    });
}

#[test]
fn a_number_that_another_organisation_may_have_is_not_used_alone() {
    scenario(|sim| {
        sim.two_companies();
        backed_up(sim);
        sim.join("initech", Joining::AsMember);
        sim.back_up("initech");
        sim.lose_disk("initech");
        sim.try_restore("initech", "--id 500000000").result().expect("a successor");
        sim.stop("acme");
        sim.lose_disk("globex");
        sim.try_restore("globex", "--id 7 --wait 5").expect_refusal("leave out --id");
        sim.delete("globex", "");
        sim.try_restore("globex", "--id 500000000 --wait 5").result().expect("a successor");
        sim.start(&["globex", "acme"]);
        waits_for(sim, "another organisation has taken the number 500000000");
        sim.send("globex", "notes", "b=alone");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn power_cuts_in_the_restore_and_in_every_step_of_rejoining_lose_nothing() {
    scenario(|sim| {
        sim.two_companies();
        backed_up(sim);
        sim.stop("acme");
        sim.lose_disk("globex");
        let exists = |path: &str| Path::new("globex").join(path).exists();
        let options = "--backup globex.backup --wait 5";
        for path in ["data/alone", "data/journal"] {
            sim.begin_recovery("globex", options, |_| exists(path));
            sim.power_cut("globex");
        }
        let logged = sim.log("globex").len();
        sim.begin_recovery("globex", options, |sim| sim.log("globex")[logged..].contains("takes the ledger over"));
        sim.power_cut("globex");
        sim.fails_to_start("globex", "its restore is not finished");
        // The ledgers may have been taken over alone, so the restore stays alone although the core is back.
        sim.start(&["acme"]);
        assert_has(&sim.waybill("globex", &format!("recover --yes --root globex.root {options}")), &["runs ALONE"]);
        sim.stop("acme");
        sim.start(&["globex"]);
        sim.send("globex", "notes", "b=alone");

        sim.start(&["acme"]);
        let number = sim.number("globex").to_string();
        let cut_when = |sim: &mut Sim, what: &str, is_due: &dyn Fn(&mut Sim) -> bool| {
            let deadline = sim.now() + Duration::from_secs(120);
            while !is_due(sim) {
                assert!(sim.now() < deadline, "waited in vain for {what}");
                sim.sleep(Duration::from_millis(10));
            }
            sim.power_cut("globex");
            sim.spawn("globex");
        };
        cut_when(sim, "the admission", &|sim| sim.is_on_disk("acme", &format!("\"id\": {number}")));
        cut_when(sim, "the scout", &|_| exists("data/scout/journal"));
        cut_when(sim, "the restart", &|sim| sim.log("globex").contains("it has rejoined the network"));
        // The core goes away again before the node's own copy of the system ledger has the admission.
        sim.kill("acme");
        sim.wait_until_ready("globex");
        sim.send("globex", "notes", "c=admitted");
        sim.start(&["acme"]);
        let logged = sim.log("globex").len();
        cut_when(sim, "the takeover", &|sim| sim.log("globex")[logged..].contains("takes the ledger over"));
        rejoins(sim);
        sim.reads("globex", "notes", &format!("{} {}:c=admitted", notes(), GAP + 2));
        trades_again(sim, "0:a=first", GAP + 1);
    });
}

#[test]
fn a_transaction_that_the_lost_node_left_open_blocks_no_private_topic() {
    scenario(|sim| {
        sim.two_companies();
        backed_up(sim);
        let producer = sim.producer("globex", Some("clerk"));
        let producer = sim.send_with(producer, "notes", "x=open");
        let _open = sim.send_with(producer, "replies", "x=open");
        sim.back_up("globex");
        goes_alone(sim);
        sim.eventually("the new note can be read", |sim| {
            let read = sim.read("globex", "notes").unwrap_or_default();
            holds(read.ends_with("b=alone") && !read.contains("open"), read)
        });
        sim.start(&["acme"]);
        rejoins(sim);
        sim.send("globex", "replies", "y=rejoined");
        sim.eventually("the new reply can be read", |sim| {
            let read = sim.read("acme", "replies").unwrap_or_default();
            holds(read.ends_with("y=rejoined") && !read.contains("open"), read)
        });
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_member_rejoins_a_hidden_core_that_has_been_restored_too() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::AsMember);
        backed_up(sim);
        sim.back_up("acme");
        goes_alone(sim);
        sim.lose_disk("acme");
        sim.recover("acme", "--backup acme.backup");
        sim.wait_until_rejoined("globex");
        // The core may have lost a revocation that only globex's lost node knew, so globex confirms too.
        ["acme", "globex"].iter().for_each(|name| drop(sim.waybill(name, "restore --confirm")));
        sim.reads("globex", "notes", &notes());
        sim.send("globex", "replies", "z=rejoined");
        sim.reads("acme", "globex.replies", &format!("0:a=first {}:z=rejoined", GAP + 1));
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_core_without_a_quorum_counts_as_off_and_an_absent_reader_is_waited_for() {
    scenario(|sim| {
        sim.core(&["acme", "notary", "observer", "witness"]);
        sim.join("globex", Joining::BehindFirewall);
        sim.configure("globex", "default.ordering", "owner");
        sim.kill_and_restart(&["globex"]);
        backed_up(sim);
        sim.grant("globex", "witness", "replies");
        sim.waybill("witness", "partner accept globex");
        sim.reads("witness", "globex.replies", "0:a=first");
        ["observer", "witness"].iter().for_each(|name| sim.stop(name));
        assert_has(&sim.restore_alone("globex"), &["has not admitted the successor yet"]);
        sim.send("globex", "notes", "b=alone");

        sim.start(&["observer"]);
        sim.shows("globex", "/readyz", "use --without witness");
        sim.start(&["witness"]);
        rejoins(sim);
        sim.reads("globex", "notes", &notes());
        trades_again(sim, "0:a=first", GAP + 1);
    });
}
