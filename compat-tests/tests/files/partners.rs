//! Tests files between partners that write to one topic, are offline, or have lost their access.
//!
//! Acme's connector is a separate process.

use std::fs;

use serde_json::Value;
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{set_read_acl, set_write_acl};
use waybill_compat_tests::{alerts, disk, http, turn};

const STORAGE: &str = "acme-storage";

struct Trade(Organisations);

impl Trade {
    fn file(&self, at: &str, line: &str) -> Finished {
        let line = format!("file {line} --bootstrap-server {}", self.0.kafka(at));
        self.0.try_waybill(&Vec::from_iter(line.split_whitespace()))
    }

    /// Sends two chunks that have the mark.
    fn send(&self, at: &str, topic: &str, name: &str, mark: &str, options: &str) -> Finished {
        fs::write(self.0.path().join("sent"), [mark, mark].join(&"\0".repeat(1 << 20))).unwrap();
        self.file(at, &format!("send {topic} sent --name {name} {options}"))
    }

    fn mark_of(&self, at: &str, topic: &str, name: &str) -> String {
        let got = self.file(at, &format!("get {topic} {name} -o -")).expect_success("get");
        got.text().split('\0').next().unwrap().to_owned()
    }

    /// Waits until each of these nodes stores a mark, or none does.
    fn await_stored(&self, nodes: &[&str], mark: &str, is_stored: bool) {
        let has = |node: &str| {
            ["outbox", "inbox"]
                .iter()
                .any(|store| !disk::found(&self.0.data(node).join(store), &[mark.into()]).is_empty())
        };
        eventually(&format!("{mark} is stored: {is_stored}"), LIMIT, || {
            nodes.iter().all(|node| has(node) == is_stored).then_some(())
        });
    }

    /// How many replaced versions acme has dropped.
    fn replaced(&self) -> u32 {
        let pages = ["acme", STORAGE].map(|node| http::get(&self.0.http(node), "/metrics").unwrap().1).concat();
        let counts =
            pages.lines().filter_map(|line| line.strip_prefix("waybill_files_dropped_total{reason=\"replaced\"} "));
        counts.map(|count| count.parse::<u32>().unwrap()).sum()
    }
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_name_stays_its_senders_and_an_erasure_reaches_every_version_at_every_partner() {
    let _turn = turn::take();
    let nodes = [&ORGANISATIONS.map(|name| (name, name))[..], &[(STORAGE, "acme")]].concat();
    let trade = Trade(Organisations::with_connectors(&nodes, &[STORAGE]));
    trade.0.configure("acme", "super.users = 'User:ANONYMOUS'");
    let mut nodes = trade.0.start();
    let acme = trade.0.kafka("acme");
    let settings = [("waybill.content", "files"), ("file.delete.delay.ms", "0")];
    for topic in ["plans", "_inbox"] {
        create_topic(&acme, topic, 1, &settings).unwrap();
    }

    // Globex may only write to the inbox, so it cannot know that a name is taken.
    set_write_acl(&acme, "Org:globex", "_inbox", true);
    eventually("globex may write", LIMIT, || {
        trade.send("globex", "acme._inbox", "mine", "OWN-MARK", "--wait").status.success().then_some(())
    });
    trade.send("acme", "_inbox", "taken", "KEPT-MARK", "").expect_success("send");
    let late = trade.send("globex", "acme._inbox", "taken", "LATE-MARK", "--wait");
    assert!(!late.status.success() && late.stderr.contains("name"), "{}", late.stderr);
    alerts::expect(&trade.0.http("globex"), "file-refused", None);
    for line in ["rm acme._inbox taken", "ls acme._inbox"] {
        assert!(!trade.file("globex", line).status.success(), "{line}");
    }
    assert_eq!(["taken", "mine"].map(|name| trade.mark_of("acme", "_inbox", name)), ["KEPT-MARK", "OWN-MARK"]);
    trade.file("globex", "rm acme._inbox mine --erase --reason mistake").expect_success("an erasure");
    eventually("both confirm it", LIMIT, || {
        let listed: Value =
            serde_json::from_str(&http::get(&trade.0.http("acme"), "/v1/erasures/_inbox?format=json")?.1).ok()?;
        (listed[0]["copies"].as_array()?.iter().filter(|it| it["copies"] == "destroyed").count() == 2).then_some(())
    });
    trade.await_stored(&[STORAGE, "globex"], "OWN-MARK", false);

    // A replaced version waits for a reader that is away, and not where there is none.
    take(&mut nodes, "globex").kill();
    for (topic, name, mark) in
        [("plans", "NAME-MARK", "OLD-MARK"), ("plans", "NAME-MARK", "NEW-MARK"), ("_inbox", "taken", "x")]
    {
        trade.send("acme", topic, name, mark, "").expect_success("send");
    }
    eventually("one version is dropped", LIMIT, || (trade.replaced() == 1).then_some(()));
    nodes.push(trade.0.spawn("globex"));
    trade.await_stored(&["globex"], "OLD-MARK", true);
    eventually("the other follows", LIMIT, || (trade.replaced() == 2).then_some(()));
    assert_eq!(trade.mark_of("globex", "plans", "NAME-MARK"), "NEW-MARK");

    // A former reader that runs no replica hears only of the erasures.
    set_read_acl(&acme, "Org:globex", "_drafts", true);
    trade.send("acme", "_drafts", "a", "DRAFT-MARK", "--wait --config waybill.ordering=owner").expect_success("send");
    trade.await_stored(&["globex"], "DRAFT-MARK", true);
    set_read_acl(&acme, "Org:globex", "_drafts", false);
    eventually("globex has lost its access", LIMIT, || {
        (!trade.file("globex", "ls acme._drafts").status.success()).then_some(())
    });
    for line in ["rm _drafts a", "rm _drafts a --erase --reason asked", "rm plans NAME-MARK --erase --reason asked"] {
        trade.file("acme", line).expect_success(line);
    }
    for mark in ["DRAFT-MARK", "OLD-MARK", "NEW-MARK", "NAME-MARK"] {
        trade.await_stored(&[STORAGE, "globex"], mark, false);
    }
    trade.await_stored(&[STORAGE], "taken", true);
}
