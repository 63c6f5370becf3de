//! Tests the receipt archive in a folder and in a bucket, as a clerk would use it.

use std::fs;
use std::process::Command;
use std::sync::atomic::Ordering;

use waybill_compat_tests::clock::WrongClock;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{create_topic, delete_topic, try_delete_records};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, binary, command, disk, http, turn};
use waybill_test_servers::s3::{BUCKET, S3};

use super::authority::Authority;
use super::{content, files, has_signed, indexed, send, verified};

const TWO: [(&str, &str); 2] = [("acme", "acme"), ("globex", "globex")];
const AT_ONCE: (&str, &str) = ("file.delete.delay.ms", "0");
const OF_FILES: (&str, &str) = ("waybill.content", "files");
const DAY_S: i64 = 86_400;

#[test]
fn a_clerk_finds_an_order_and_a_file_after_the_partner_has_deleted_them_and_removed_us() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    let archive = globex.path("share/receipts");
    let config = globex.path("node/node.toml");
    let table = "[receipt.archive]\npath = '../share/receipts'\ncontent = true\ninterval.ms = 200\n";
    let mounted = fs::read_to_string(&config).unwrap() + table;
    fs::write(&config, format!("{mounted}mount = '../share'")).unwrap();
    globex.node().reload();
    assert!(
        alerts::expect(&globex.http(), "receipt-archive-paused", Some("globex"))
            .to_string()
            .contains("nothing is mounted")
    );

    let sealed = ("waybill.sealing", "key-on-pull");
    for (topic, settings) in [("orders", &[AT_ONCE][..]), ("salaries", &[sealed]), ("drawings", &[OF_FILES, AT_ONCE])] {
        acme.says(&format!("access grant globex {topic}"));
        create_topic(&acme.kafka(), topic, 1, settings).unwrap();
    }
    send(&acme.kafka(), "orders", &[("4711", "40 bolts"), ("=1+1", "2 nuts")]);
    send(&acme.kafka(), "salaries", &[("sealed key", "sealed value")]);
    ["orders", "salaries"].iter().for_each(|topic| has_signed(&globex.http(), topic, 0, "received globex"));
    let plan = content(2 << 20);
    for (name, bytes) in [("plan.pdf", &plan[..]), ("empty", b""), ("secret", b"a private matter")] {
        fs::write(acme.path(name), bytes).unwrap();
        acme.says(&format!("file send drawings {name} --wait"));
    }
    acme.says("file rm drawings plan.pdf secret");
    acme.says("file rm drawings secret --erase --reason asked");
    eventually("the erased file is destroyed", LIMIT, || {
        disk::found(&globex.path("node"), &[b"a private matter".into()]).is_empty().then_some(())
    });
    acme.revoke("globex", &globex, "orders");
    ["orders", "drawings"].iter().for_each(|topic| _ = delete_topic(&acme.kafka(), topic).unwrap());
    acme.says("remove globex");
    globex.shows("REMOVED");

    assert!(!globex.path("share").exists());
    fs::write(&config, mounted).unwrap();
    globex.node().reload();
    let order = indexed(&archive, ",acme,4711,");
    let manifests = indexed(&archive, ",acme,plan.pdf,");
    indexed(&archive, "salaries");
    eventually("the deleted payloads go", LIMIT, || {
        http::metric(&globex.http(), "removed_payloads_total").filter(|it| *it >= 5.0)
    });

    // From here on there are only the files.
    let genesis = archive.join("genesis.json");
    let copy = globex.path("copy");
    let said = verified(&order, &genesis);
    assert!(said.contains("40 bolts") && said.contains(r#""level":"received""#), "{said}");
    assert!(fs::read_to_string(order.with_extension("csv")).unwrap().contains(",acme,'=1+1,"));
    let kept = files(&archive, "file");
    assert_eq!(Vec::from_iter(kept.iter().map(|file| fs::read(file).unwrap().len())), [plan.len(), 0]);
    fs::copy(&kept[0], &copy).unwrap();
    let verify = format!("receipt verify {} --genesis {} --file copy", manifests.display(), genesis.display());
    assert!(globex.says(&verify).contains("copy is the file that was sent as \"plan.pdf\""));
    let hidden = ["sealed key", "sealed value", "a private matter"].map(Vec::from);
    assert!(disk::found(&archive, &hidden).is_empty());

    let readme = fs::read_to_string(archive.join("README.txt")).unwrap();
    let search = readme.lines().find(|line| line.contains("for f in")).unwrap();
    let path = format!("{}:{}", binary::waybill().parent().unwrap().display(), std::env::var("PATH").unwrap());
    let found =
        command::run(Command::new("sh").args(["-c", search]).env("PATH", path).current_dir(&archive), b"", LIMIT);
    assert!(found.text().lines().any(|name| order.ends_with(name)), "{found:?}");
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_bucket_that_is_down_keeps_payloads_up_to_the_budget_and_then_gets_them() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let s3 = S3::start();
    let archive = s3.root().join(BUCKET).join("receipts");
    organisations.configure("acme", "default.ordering = 'owner'");
    organisations.configure("globex", "super.users = 'User:ANONYMOUS'");
    let table = format!("[receipt.archive]\npath = 's3://{BUCKET}/receipts'\ncontent = true\ninterval.ms = 200");
    organisations.configure("globex", &table);
    let variables = s3.variables();
    let variables = variables.each_ref().map(|(name, value)| (*name, value.as_str()));
    let acme = organisations.spawn("acme");
    let globex = organisations.spawn_with("globex", &variables);
    [&acme, &globex].into_iter().for_each(Process::wait_until_ready);
    let kafka = organisations.kafka("acme");
    let node = organisations.http("globex");
    create_topic(&kafka, "orders", 1, &[AT_ONCE]).unwrap();
    let film = content((8 << 20) + 1);
    fs::write(organisations.path().join("film"), &film).unwrap();
    organisations.waybill(&["file", "send", "films", "film", "--wait", "--bootstrap-server", &kafka]);
    eventually("the file is archived", LIMIT, || {
        files(&archive, "file").pop().filter(|it| fs::read(it).unwrap() == film)
    });

    s3.go_away();
    assert!(alerts::expect(&node, "receipt-archive-paused", Some("globex")).to_string().contains("does not answer"));
    organisations.waybill(&["partner", "limit", "acme", "--bytes", "8400KiB", "--node", &node]);
    send(&kafka, "orders", &[("4711", &"x".repeat(400_000))]);
    has_signed(&node, "orders", 0, "received globex");
    try_delete_records(&kafka, "orders", 1, LIMIT).unwrap();
    send(&kafka, "orders", &[("4712", "beyond the budget")]);
    alerts::expect(&node, "over-budget", Some("acme"));
    globex.kill();

    s3.come_back();
    let _globex = organisations.spawn_with("globex", &variables);
    let genesis = archive.join("genesis.json");
    assert!(verified(&indexed(&archive, ",4711,"), &genesis).contains(&"x".repeat(400_000)));
    assert!(verified(&indexed(&archive, ",4712,"), &genesis).contains("beyond the budget"));
}

#[test]
#[ignore = "needs openssl"]
fn each_day_gets_a_time_stamp_and_an_authority_that_is_down_delays_only_that() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let s3 = S3::start();
    let authority = Authority::new(&organisations.path().join("authority"));
    let archives = [organisations.path().join("receipts"), s3.root().join(BUCKET).join("receipts")];
    organisations.configure("acme", "default.ordering = 'owner'");
    for (name, path) in [("acme", "../receipts".to_owned()), ("globex", format!("s3://{BUCKET}/receipts"))] {
        let table =
            format!("[receipt.archive]\npath = '{path}'\ninterval.ms = 200\ntimestamp.url = '{}'", authority.url());
        organisations.configure(name, &table);
    }
    let variables = s3.variables();
    let variables = variables.each_ref().map(|(name, value)| (*name, value.as_str()));
    authority.serving(|| {
        authority.is_down.store(true, Ordering::Relaxed);
        let nodes = TWO.map(|(name, _)| organisations.spawn_with(name, &variables));
        nodes.iter().for_each(Process::wait_until_ready);
        send(&organisations.kafka("acme"), "orders", &[("4711", "no content is asked for")]);
        let receipts = archives.each_ref().map(|archive| indexed(archive, "\n0,0,"));
        nodes.into_iter().for_each(Process::kill);

        let tomorrow = WrongClock::ahead_by(DAY_S, &organisations.path().join("clock.so"));
        let acme = organisations.spawn_with("acme", &tomorrow.environment());
        acme.wait_until_ready();
        alerts::expect(&organisations.http("acme"), "time-stamp-delayed", Some("acme"));
        send(&organisations.kafka("acme"), "orders", &[("4712", "on the next day")]);
        assert_ne!(indexed(&archives[0], "\n1,1,").parent(), receipts[0].parent());
        // A bucket refuses a wrong clock, so there the day is moved instead.
        fs::rename(receipts[1].parent().unwrap(), archives[1].join("2020-02-29-node2")).unwrap();
        let _globex = organisations.spawn_with("globex", &variables);
        alerts::expect(&organisations.http("globex"), "time-stamp-delayed", Some("globex"));
        assert!(archives.iter().all(|archive| files(archive, "tsr").is_empty()));
        authority.is_down.store(false, Ordering::Relaxed);
        for archive in &archives {
            let checksums = eventually("a time stamp", LIMIT, || files(archive, "tsr").pop()).with_extension("sha256");
            assert!(authority.verifies(&checksums));
            let mut check = Command::new("sha256sum");
            let checked = command::run(check.arg("-c").arg(&checksums).current_dir(archive), b"", LIMIT);
            let listed = checked.expect_success("sha256sum").text().lines().count();
            assert_eq!(listed, disk::files(&checksums.with_extension("")).len() + 1);
            assert!(disk::found(archive, &[b"no content is asked for".into(), b",4711,".into()]).is_empty());
            fs::write(&checksums, fs::read_to_string(&checksums).unwrap() + "\n").unwrap();
            assert!(!authority.verifies(&checksums));
        }
    });
}
