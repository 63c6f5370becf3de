//! Tests browsing a partner's records at one of three nodes, with every feature that hides or removes records.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::{
    COMPACTED_AT_ONCE, Record, create_shared_topic, create_topic, group_consumer, keyed, produce_texts,
    produce_together, text,
};
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, operator, transactions, turn, wire};

use super::PASSWORD;
use super::client::{Door, status};

/// Bob, signed in at acme's second node.
struct Reader {
    door: Door,
    cookie: String,
}

impl Reader {
    fn page(&self, query: &str) -> String {
        self.door.get(&format!("/ui/records?topic={query}"), &self.cookie)
    }

    fn reads(&self, query: &str, text: &str) -> String {
        eventually(&format!("{query} shows {text}"), LIMIT, || {
            Some(self.page(query)).filter(|page| page.contains(text))
        })
    }

    /// Waits for exactly these keys and values.
    fn sees(&self, query: &str, expected: &[impl AsRef<str>]) {
        eventually(&format!("the records of {query}"), LIMIT, || {
            let page = self.page(query);
            let shown = page.split("<pre>").skip(1).map(|rest| rest.split('<').next().unwrap());
            shown.eq(expected.iter().map(AsRef::as_ref)).then_some(())
        });
    }
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_user_browses_what_a_consumer_would_get() {
    let _turn = turn::take();
    let organisations = Organisations::with_three_nodes_at_acme();
    let door = Door::add_to(&organisations.config("acme-2"));
    let mut nodes = organisations.start();
    let acme = &organisations.kafka("acme-2");
    wire::set_password(acme, "bob", Some(PASSWORD));
    let bob = Reader { cookie: door.sign_in("bob").0, door };

    a_sealed_batch_comes_a_page_at_a_time(&organisations, &bob);
    removed_and_uncommitted_records_are_left_out(&organisations, &bob);
    a_lazy_topic_is_pulled_only_after_a_warning(&organisations, &bob);
    a_search_covers_all_partitions_and_pulls_only_after_a_warning(&organisations, &bob);
    every_node_knows_the_members_of_a_group(&organisations);

    a_receipt_with_content_outlives_the_grant(&organisations, &bob);

    let agreed = consent(&bob.reads("lazy&from=1", "Pull and show"));
    take(&mut nodes, "globex").kill();
    assert!(bob.page(&agreed).contains("their sender does not serve them now"));

    assert_eq!(http::get(&organisations.http("acme-2"), "/ui/records?topic=sealed").unwrap().0, 403);
    // `Write` lets him see the topic, and as its first ACL takes `Read` away.
    wire::set_write_acl(acme, "User:bob", "sealed", true);
    assert_eq!(status(&bob.page("sealed")), 403);
    let denied = bob.door.get("/ui/find?topic=sealed&text=secret", &bob.cookie);
    assert!(denied.contains("may not Read") && !denied.contains("<pre>"), "{denied}");
    assert_eq!(http::get(&organisations.http("acme-2"), "/ui/find?topic=payments&text=c").unwrap().0, 403);
}

fn a_receipt_with_content_outlives_the_grant(organisations: &Organisations, bob: &Reader) {
    let globex = &organisations.kafka("globex");
    create_shared_topic(globex, "disputed", 1, &[]);
    produce_together(globex, "disputed", &[], &[text("forty bolts"), text("nuts"), text("rivets")]);
    let get = |path: &str| bob.door.get(&format!("{path}?topic=disputed&partition=0&offset=0"), &bob.cookie);
    let alone = || bob.door.get("/ui/receipt/content?topic=disputed&partition=0&offset=0&alone=yes", &bob.cookie);
    eventually("acme has signed for it", LIMIT, || get("/ui/receipt/content").find("forty bolts"));
    eventually("acme has signed for its single records", LIMIT, || alone().find("forty bolts"));

    create_topic(globex, "unproved", 1, &[("waybill.record.proofs", "false")]).expect("a new topic");
    produce_together(globex, "unproved", &[], &[text("forty bolts"), text("nuts")]);
    let page = eventually("the page says why it offers only the batch", LIMIT, || {
        let page = bob.door.get("/ui/receipt?topic=unproved&partition=0&offset=0", &bob.cookie);
        page.contains("because <bdi>the topic has waybill.record.proofs=false").then_some(page)
    });
    assert!(page.contains("discloses up to 1 other record.") && !page.contains("with this record"));

    let revoke = ["access", "revoke", "acme", "disputed", "--node", &organisations.http("globex")];
    organisations.try_waybill(&revoke).expect_success("a revocation");
    eventually("the topic is a former one", LIMIT, || {
        bob.door.get("/ui/receipt?former=1", &bob.cookie).find(">disputed<")
    });
    let page = get("/ui/receipt");
    assert!(page.contains("Download it with this record") && page.contains("discloses up to 2 other records"));
    assert!(get("/ui/receipt/content").contains("rivets"));
    assert!(alone().contains("forty bolts") && !alone().contains("rivets"));
    let unsigned = http::get(&organisations.http("acme-2"), "/ui/receipt/content?topic=disputed&partition=0&offset=0");
    assert!(unsigned.unwrap().1.contains("only to users who have signed in"));
}

fn a_sealed_batch_comes_a_page_at_a_time(organisations: &Organisations, bob: &Reader) {
    let globex = &organisations.kafka("globex");
    let values = Vec::from_iter((0..45).map(|number| format!("secret {number}")));
    create_shared_topic(globex, "sealed", 1, &[("waybill.sealing", "key-on-receipt")]);
    produce_together(
        globex,
        "sealed",
        &[("compression.type", "lz4")],
        &Vec::from_iter(values.iter().zip(1..).map(|(it, second)| Record { timestamp_ms: 1000 * second, ..text(it) })),
    );
    bob.sees("sealed", &values[25..]);
    bob.sees("sealed&before=25", &values[5..25]);
    bob.sees("sealed&from=1970-01-01T00:00:31Z", &values[30..]);
    bob.sees("sealed&from=7", &values[7..27]);
    assert!(bob.page("sealed&from=7").contains("from=27\">Newer"));
    for (query, answer) in
        [("from=999", "no records at"), ("from=-1", "neither an offset"), ("partition=1", "no such partition")]
    {
        assert!(bob.page(&format!("sealed&{query}")).contains(answer), "{query}");
    }
    let log = fs::read_to_string(organisations.data("acme-2").join("audit/audit.log")).unwrap();
    let line: Value = serde_json::from_str(log.lines().rfind(|line| line.contains("browse")).unwrap()).unwrap();
    assert_eq!([&line["user"], &line["name"], &line["event"]], ["User:bob", "sealed", "export"]);
    assert_eq!(line["details"], json!({"partition": 0, "first": 7, "last": 26}));
    assert!(!log.contains("secret"));
}

fn removed_and_uncommitted_records_are_left_out(organisations: &Organisations, bob: &Reader) {
    let globex = &organisations.kafka("globex");
    create_shared_topic(globex, "compacted", 1, &COMPACTED_AT_ONCE);
    produce_together(globex, "compacted", &[], &[keyed("k", Some("old")), keyed("k", Some("new"))]);

    create_shared_topic(globex, "payments", 1, &[]);
    produce_texts(globex, "payments", &["erased"]);
    let producer = transactions::producer(globex, "payer");
    transactions::begin_with(&producer, &["payments"], "aborted");
    transactions::abort(&producer);
    transactions::begin_with(&producer, &["payments"], "committed");
    transactions::commit(&producer);
    transactions::begin_with(&producer, &["payments"], "open");
    bob.sees("payments", &["erased", "committed"]);
    let erase = |topic, offsets| operator::erase(&organisations.http("globex"), topic, 0, offsets);
    erase("payments", "0");
    bob.sees("payments", &["committed"]);
    bob.sees("compacted", &["k", "new"]);

    create_shared_topic(globex, "gap", 1, &[]);
    produce_texts(globex, "gap", &["kept"]);
    produce_texts(globex, "gap", &["erased"; 50]);
    erase("gap", "1-50");
    bob.sees("gap", &["kept"]);
}

fn a_lazy_topic_is_pulled_only_after_a_warning(organisations: &Organisations, bob: &Reader) {
    let globex = &organisations.kafka("globex");
    create_shared_topic(globex, "lazy", 1, &[("waybill.pull", "lazy")]);
    produce_texts(globex, "lazy", &["first"]);
    let agreed = consent(&bob.reads("lazy", "pulls 1 batch"));
    let elsewhere = bob.door.get(&format!("/ui/records?topic={agreed}"), &bob.door.sign_in("bob").0);
    assert!(elsewhere.contains("Pull and show") && !elsewhere.contains("<pre>"), "{elsewhere}");
    let story = || http::get(&organisations.http("globex"), "/v1/audit/lazy").unwrap().1;
    let (cookie, token) = bob.door.sign_in("bob");
    bob.door.post("/ui/groups/reset", &cookie, &format!("group=late&topic=lazy&to=2001-01-01&token={token}"));
    let reset = bob.door.get("/", &cookie);
    assert!(reset.contains("Reset the offsets") || reset.contains("coordinates the groups"), "{reset}");
    assert!(!story().contains("retrieved") && bob.page("lazy").contains("pulls 1 batch"));
    bob.sees(&agreed, &["first"]);
    eventually("the delivery is on the ledger", LIMIT, || story().contains("retrieved").then_some(()));
    bob.sees("lazy", &["first"]);
    produce_texts(globex, "lazy", &["second"]);
    bob.reads(&agreed, "pulls 1 batch");
}

fn a_search_covers_all_partitions_and_pulls_only_after_a_warning(organisations: &Organisations, bob: &Reader) {
    let globex = &organisations.kafka("globex");
    create_shared_topic(globex, "orders", 2, &[("waybill.pull", "lazy")]);
    for partition in 0..2 {
        produce_together(globex, "orders", &[], &vec![Record { partition, ..keyed("<b>4711", Some("<i>bolts")) }; 30]);
    }
    let follow = |page: &str, label: &str, cookie: &str| {
        let before = page.split_once(&format!("\">{label}<")).unwrap_or_else(|| panic!("no {label} in {page}")).0;
        bob.door.get(&before.rsplit_once('"').unwrap().1.replace("&amp;", "&"), cookie)
    };
    let warned = eventually("both batches are known", LIMIT, || {
        Some(bob.door.get("/ui/find?topic=orders&key=%3Cb%3E4711", &bob.cookie)).filter(|it| it.contains("60 offsets"))
    });
    assert!(warned.contains(">Incomplete<") && !warned.contains("<pre>"), "{warned}");
    let elsewhere = follow(&warned, "Pull and search", &bob.door.sign_in("bob").0);
    assert!(elsewhere.contains(">Incomplete<") && !elsewhere.contains("<pre>"), "{elsewhere}");

    let mut page = follow(&warned, "Pull and search", &bob.cookie);
    let mut shown = Vec::new();
    loop {
        assert!(!page.contains("<b>") && !page.contains("<i>"), "{page}");
        shown.push(page.matches("Show receipt").count());
        if !page.contains(">Not finished<") {
            break;
        }
        page = follow(&page, "Search further", &bob.cookie);
    }
    assert!(shown.iter().sum::<usize>() == 60 && shown.iter().all(|count| *count <= 50), "{shown:?}");
    assert!(page.contains(">Complete<") && page.contains("60 matches in 60 records"), "{page}");
    eventually("a match leads to its receipt", LIMIT, || {
        follow(&page, "Show receipt", &bob.cookie).contains("Verified").then_some(())
    });
}

fn every_node_knows_the_members_of_a_group(organisations: &Organisations) {
    let consumer = group_consumer(&organisations.brokers("acme"), "billing", "sealed");
    for node in ACME_NODES {
        eventually("the member shows", LIMIT, || {
            consumer.poll(Duration::ZERO);
            http::get(&organisations.http(node), "/ui/group?name=billing")?.1.contains("1 partition of").then_some(())
        });
    }
}

/// The query behind the warning's button.
fn consent(page: &str) -> String {
    let link = page.split_once("\">Pull and show").unwrap().0;
    link.rsplit_once("?topic=").unwrap().1.replace("&amp;", "&")
}
