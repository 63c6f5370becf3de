//! These tests cover the audit log in isolation. The tests in `gateway/tests/kafka_api/audit` cover what requests write
//! to it.

use super::folding::LINES_PER_CALLER_MAX;
use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::net::UnixDatagram;
use tempfile::TempDir;

struct Log {
    audit: Arc<Audit>,
    dir: TempDir,
}

impl Log {
    fn with(settings: Settings) -> Self {
        let dir = TempDir::new().unwrap();
        Log { audit: open(settings, dir.path()), dir }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("audit/audit.log")
    }

    /// Without those about the log itself.
    fn lines(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.path()).unwrap();
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        lines.filter(|line| line["event"] != "log").collect()
    }

    fn deny(&self, user: &str, name: &str) {
        self.audit.fold(&Entry { name, ..Entry::new(&who(user), Event::Denied) }, None);
    }

    fn begin(&self, change: Change) -> ChangeInProgress {
        ChangeInProgress::new(self.audit.clone(), who("alice"), change)
    }
}

fn open(settings: Settings, dir: &Path) -> Arc<Audit> {
    Audit::open(settings, dir, OrgId::new("acme").unwrap(), NodeId(1)).unwrap()
}

fn who(user: &str) -> Who {
    let address = "::ffff:10.0.0.7".parse().unwrap();
    Who { user: Some(user.into()), address, door: Door::Kafka, request: "CreateTopics".into(), client: "admin".into() }
}

#[test]
fn a_line_has_the_documented_form() {
    let log = Log::with(Settings::default());
    let change = Change::new("topic", "create", "orders").with("partitions", 3).with("nothing", None::<u32>);
    log.begin(change).end_with(None);
    let text = fs::read_to_string(log.path()).unwrap();
    let (time, rest) = text.lines().nth(1).unwrap().strip_prefix(r#"{"time":""#).unwrap().split_once('"').unwrap();
    assert!(waybill_types::calendar::parse_utc(time).is_some(), "{time}");
    let expected = concat!(
        r#","organisation":"acme","node":1,"event":"change","user":"User:alice","address":"10.0.0.7","via":"kafka","#,
        r#""request":"CreateTopics","client":"admin","resource":"topic","action":"create","name":"orders","#,
        r#""details":{"partitions":3},"outcome":"done"}"#
    );
    assert_eq!(rest, expected);
}

#[test]
fn a_change_leaves_a_line_however_it_ends_and_only_failures_are_folded() {
    let log = Log::with(Settings::default());
    for _ in 0..2 {
        let change = Change::new("topic", "delete", "orders");
        assert_eq!(log.begin(change.clone()).end(Ok::<_, String>(7)), Ok(7));
        assert!(log.begin(change.clone()).end(Err::<(), _>("it is gone".to_owned())).is_err());
        drop(log.begin(change));
    }
    let outcomes: Vec<_> = log.lines().iter().map(|line| line["outcome"].clone()).collect();
    assert_eq!(outcomes, ["done", "failed", "unknown", "done", "unknown"]);
}

#[test]
fn repeats_are_counted_for_an_interval_and_once_for_each_request() {
    let log = Log::with(Settings::default());
    (0..3).for_each(|_| log.deny("alice", "orders"));
    let noted = Noted::default();
    (0..5).for_each(|_| {
        log.audit.fold(&Entry { name: "orders", ..Entry::new(&who("alice"), Event::Denied) }, Some(&noted))
    });
    log.deny("bob", "orders");
    log.audit.write_repeats();
    log.deny("alice", "orders");
    log.deny("bob", "orders");
    log.audit.write_repeats();
    log.audit.write_repeats();
    log.deny("alice", "orders");
    let seen: Vec<_> = log.lines().iter().map(|line| json!([line["user"], line["repeats"]])).collect();
    let alice = |repeats: Option<u64>| json!(["User:alice", repeats]);
    let bob = json!(["User:bob", null]);
    assert_eq!(seen, [alice(None), bob.clone(), alice(Some(3)), bob, alice(Some(1)), alice(None)]);
}

#[test]
fn a_flood_of_denials_is_counted_and_hides_nobody_else() {
    let log = Log::with(Settings::default());
    (0..10_000).for_each(|index| log.deny("mallory", &index.to_string()));
    log.deny("bob", "orders");
    log.audit.write_repeats();
    let lines = log.lines();
    let [.., first_vague, bob, counted] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!(lines.len(), LINES_PER_CALLER_MAX + 3);
    assert_eq!((&first_vague["user"], &first_vague["name"]), (&json!("User:mallory"), &Value::Null));
    assert_eq!(bob["name"], "orders");
    assert_eq!(counted["repeats"], 10_000 - LINES_PER_CALLER_MAX - 1);
}

#[test]
fn failed_logins_from_many_hosts_take_bounded_room() {
    let log = Log::with(Settings::default());
    for host in 0..5_000_u32 {
        let who = Who { address: std::net::Ipv4Addr::from_bits(host).into(), ..who("alice") };
        log.audit.fold(&Entry { outcome: Some(Outcome::Failed), ..Entry::new(&who, Event::Login) }, None);
    }
    log.audit.write_repeats();
    let lines = log.lines();
    assert_eq!((lines.len(), &lines[1_001]["repeats"]), (1_002, &json!(3_999)));
}

#[tokio::test]
async fn full_files_are_put_aside_and_the_oldest_go() {
    let log = Log::with(Settings { segment_bytes: 1_000, retention_bytes: 3_000, ..Settings::default() });
    let dir = log.dir.path().join("audit");
    fs::write(dir.join("audit-notes.txt"), "not ours").unwrap();
    (0..100).for_each(|index| log.begin(Change::new("topic", "create", index.to_string())).end_with(None));
    log.audit.close().await;
    let mut files: Vec<_> = fs::read_dir(&dir).unwrap().map(|file| file.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|it| it == "log"));
    files.sort();
    let texts: Vec<_> = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    assert!(texts.len() == 4 && texts.iter().all(|text| text.len() <= 1_000), "{files:?}");
    let lines: Vec<Value> = texts.concat().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let names: Vec<u32> = lines.iter().filter_map(|line| line["name"].as_str()?.parse().ok()).collect();
    assert_eq!(names, (names[0]..100).collect::<Vec<_>>());
    assert_eq!(lines.last().unwrap()["action"], "stop");
    assert!(dir.join("audit-notes.txt").exists());
}

#[test]
fn lost_lines_are_told_and_a_removed_file_is_begun_anew() {
    let log = Log::with(Settings::default());
    fs::remove_file(log.path()).unwrap();
    fs::create_dir(log.path()).unwrap();
    ["one", "two"].iter().for_each(|name| log.deny("alice", name));
    fs::remove_dir(log.path()).unwrap();
    ["three", "four"].iter().for_each(|name| log.deny("alice", name));
    let seen: Vec<_> = log.lines().iter().map(|line| json!([line["name"], line["lost"]])).collect();
    assert_eq!(seen, [json!(["three", 2]), json!(["four", null])]);
}

#[test]
fn half_a_line_does_not_swallow_the_next() {
    let log = Log::with(Settings::default());
    fs::write(log.path(), r#"{"time":"20"#).unwrap();
    open(Settings::default(), log.dir.path());
    let text = fs::read_to_string(log.path()).unwrap();
    assert_eq!(serde_json::from_str::<Value>(text.lines().nth(1).unwrap()).unwrap()["action"], "start");
}

#[test]
fn nothing_is_written_while_it_is_off() {
    let log = Log::with(Settings { destination: Destination::Off, level: Level::Requests, ..Settings::default() });
    log.deny("alice", "orders");
    log.begin(Change::new("topic", "create", "orders")).end_with(None);
    assert!(!log.audit.has(Level::Changes) && !log.dir.path().join("audit").exists());
}

#[test]
fn the_longest_line_is_one_entry_of_the_journal() {
    let dir = TempDir::new().unwrap();
    let long = "\u{7f}".repeat(100_000);
    let path = dir.path().join("socket");
    assert!(Journal::open(&path).err().unwrap().to_string().contains("choose file"));
    let server = UnixDatagram::bind(&path).unwrap();
    let who = Who { client: long.clone().into(), request: long.clone().into(), ..who(&long) };
    let details = (0..20).map(|key| (key.to_string(), json!(long))).collect();
    let entry = Entry { name: &long, reason: &long, details: Some(&details), ..Entry::new(&who, Event::Change) };
    let line = Line::of(&entry).to_json(&Stamp { time_ms: 0, organisation: "acme", node: 1, lost: 0 });
    Journal::open(&path).unwrap().send(&line).unwrap();
    let mut datagram = vec![0; 1 << 20];
    let length = server.recv(&mut datagram).unwrap();
    let fields: Vec<_> = str::from_utf8(&datagram[..length]).unwrap().lines().collect();
    assert_eq!((fields.len(), fields[3].strip_prefix("MESSAGE=")), (4, Some(&*line)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn any_text_stays_text(text in "(\\PC|[\\x00-\\x1f\"\\\\\\x7f-\\x9f\u{2028}\u{2029}\u{202e}]){1,40}") {
        let details = [(text.clone(), json!([text]))].into_iter().collect();
        let who = who(&text);
        let entry = Entry { name: &text, details: Some(&details), ..Entry::new(&who, Event::Change) };
        let line = Line::of(&entry).to_json(&Stamp { time_ms: 0, organisation: "acme", node: 1, lost: 0 });
        prop_assert!(!line.chars().any(|it| it.is_control() || "\u{2028}\u{2029}\u{202e}".contains(it)), "{line}");
        let read: Value = serde_json::from_str(&line).unwrap();
        prop_assert_eq!((&read["name"], &read["details"][&text][0]), (&json!(text), &json!(text)));
    }
}
