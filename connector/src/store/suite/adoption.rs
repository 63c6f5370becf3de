//! These tests check how each kind of store adopts a dismissed node's payloads, against real servers.
//!
//! Node 1 is dismissed. Nodes 2 and 3 adopt, and node 10, whose number begins like 1, goes on running.

use super::azurite::{Azurite, CONTAINER};
use super::disk::{segments, small};
use super::*;
use crate::store::choice::Choice;
use crate::store::object::{BucketAddress, ObjectOptions};
use crate::store::postgres::DatabaseAddress;
use crate::store::{Adopted, Heir, Pending};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::Poll;
use tempfile::TempDir;
use waybill_storage::table::Resources;
use waybill_test_servers::postgres::Postgres;
use waybill_test_servers::s3::{BUCKET, Fault, S3};
use waybill_types::{Digest, NetworkId};

const DISMISSED: NodeId = NodeId(1);
const OURS: NetworkId = NetworkId(Digest([1; 32]));
const OTHER: NetworkId = NetworkId(Digest([2; 32]));

/// A node's store with its disk.
struct Node {
    store: Arc<dyn Store>,
    dir: TempDir,
    choice: Choice,
    number: NodeId,
    /// The ledgers that the store has announced.
    prepared: Mutex<BTreeSet<LedgerId>>,
}

impl Node {
    /// Starts on an empty disk.
    async fn start(choice: &Choice, network: NetworkId, number: u32) -> Self {
        let choice = choice.of_network(&network);
        let dir = tempfile::tempdir().unwrap();
        let number = NodeId(number);
        Node { store: open(&choice, number, dir.path()).await, dir, choice, number, prepared: Mutex::default() }
    }

    async fn restart(self) -> Self {
        let Node { store, dir, choice, number, prepared } = self;
        store.close().await;
        drop(store);
        Node { store: open(&choice, number, dir.path()).await, dir, choice, number, prepared }
    }

    /// Stores payloads so that they survive the loss of the disk. Some are in full segments, and the rest are not.
    async fn fill(&self, numbers: std::ops::Range<u32>) -> Vec<Record> {
        let records = Vec::from_iter(numbers.map(|number| labelled(number, 9000)));
        self.keep(&records).await;
        records
    }

    async fn keep(&self, records: &[Record]) {
        for record in records {
            self.store.keep(record.clone()).await.unwrap();
        }
        if matches!(self.choice, Choice::Bucket(_)) {
            eventually("all full segments are in the bucket", async || segments(self.dir.path()).len() == 1).await;
        }
    }

    async fn adopt(&self) -> Result<Adopted, StoreError> {
        self.store.adopter().unwrap().adopt(DISMISSED, self).await
    }

    async fn sees_leftovers(&self) -> bool {
        self.store.adopter().unwrap().has_leftovers(DISMISSED).await.unwrap()
    }

    async fn has_exactly(&self, records: &[Record]) {
        lists_exactly(&*self.store, records).await;
        assert_eq!(unlabelled(&*self.store).await, 0);
        for record in records {
            assert!(is_kept(&*self.store, record).await, "{:?}", record.salt);
        }
    }
}

impl Heir for Node {
    fn knows(&self, ledger: LedgerId) -> bool {
        ledger.topic == super::ledger(0).topic
    }

    fn prepare(&self, ledgers: BTreeSet<LedgerId>) -> Pending<'_, Result<(), StoreError>> {
        self.prepared.lock().extend(ledgers);
        Box::pin(async { Ok(()) })
    }
}

async fn open(choice: &Choice, number: NodeId, dir: &Path) -> Arc<dyn Store> {
    let resources = Resources::new(1 << 20);
    choice.open("outbox", number, &dir.join("store"), &resources, &small(), &Tasks::default()).await.unwrap()
}

fn bucket(address: BucketAddress, wait_for_bucket: bool) -> Choice {
    let late_write_limit = Duration::from_millis(50);
    Choice::Bucket(ObjectOptions { wait_for_bucket, late_write_limit, ..ObjectOptions::new(address) })
}

fn on_s3(s3: &S3, wait_for_bucket: bool) -> Choice {
    bucket(BucketAddress::new(&format!("s3://{BUCKET}/acme"), &|name| s3.environment(name)).unwrap(), wait_for_bucket)
}

fn on_postgres(postgres: &Postgres) -> Choice {
    Choice::Database(DatabaseAddress::new(&postgres.address(), &|_| None).unwrap())
}

/// Returns what the dismissed node has left.
async fn leave(choice: &Choice, network: NetworkId, numbers: std::ops::Range<u32>) -> Vec<Record> {
    let dismissed = Node::start(choice, network, DISMISSED.0).await;
    let records = dismissed.fill(numbers).await;
    dismissed.store.close().await;
    records
}

/// Each case runs in a network of its own, so none may touch what the others leave behind.
async fn run_adoption_suite(choice: &Choice) {
    let network = |case| NetworkId(Digest([case; 32]));
    all_is_adopted_once_and_nothing_else(choice, network(11)).await;
    a_node_that_still_writes_is_adopted_again(choice, network(12)).await;
    two_nodes_adopt_at_once(choice, network(13)).await;
    an_adoption_may_be_interrupted_anywhere(choice, network(14)).await;
}

/// Empties a node's part, because a database has the nodes of all networks under the same numbers.
async fn clear(node: Node, records: &[Record]) {
    node.store.remove(records.iter().map(|record| record.commitment).collect()).await.unwrap();
    node.store.close().await;
}

async fn all_is_adopted_once_and_nothing_else(choice: &Choice, network: NetworkId) {
    let running = Node::start(choice, network, 10).await;
    let theirs = running.fill(100..110).await;
    let heir = Node::start(choice, network, 2).await;
    assert!(!heir.sees_leftovers().await);
    let left = leave(choice, network, 0..30).await;
    heir.keep(&left[5..20]).await;

    assert!(heir.sees_leftovers().await);
    assert_eq!(heir.adopt().await, Ok(Adopted { payloads: 15, has_doubtful: false }));
    assert_eq!(*heir.prepared.lock(), BTreeSet::from([0, 1, 2].map(ledger)));
    assert!(!heir.sees_leftovers().await);
    assert_eq!(heir.adopt().await, Ok(Adopted::default()));
    heir.has_exactly(&left).await;
    running.has_exactly(&theirs).await;
    Node::start(choice, network, DISMISSED.0).await.has_exactly(&[]).await;

    // The payloads were safe from the loss of a disk before, and they still are.
    heir.store.close().await;
    let heir = Node::start(choice, network, 2).await;
    heir.has_exactly(&left).await;
    clear(heir, &left).await;
}

async fn a_node_that_still_writes_is_adopted_again(choice: &Choice, network: NetworkId) {
    let dismissed = Node::start(choice, network, DISMISSED.0).await;
    let heir = Node::start(choice, network, 2).await;
    let mut records = dismissed.fill(200..210).await;
    heir.adopt().await.unwrap();
    let (later, _) = tokio::join!(dismissed.fill(210..230), heir.adopt());
    records.extend(later);
    records.extend(dismissed.fill(230..231).await);
    assert!(heir.sees_leftovers().await);
    heir.adopt().await.unwrap();
    assert!(!heir.sees_leftovers().await);
    heir.has_exactly(&records).await;
    clear(heir, &records).await;
}

async fn two_nodes_adopt_at_once(choice: &Choice, network: NetworkId) {
    let left = leave(choice, network, 300..340).await;
    let heirs = [Node::start(choice, network, 2).await, Node::start(choice, network, 3).await];
    let (first, second) = tokio::join!(heirs[0].adopt(), heirs[1].adopt());
    assert!(first.unwrap().payloads + second.unwrap().payloads >= 40);
    assert!(!heirs[0].sees_leftovers().await);
    for record in &left {
        assert!(is_kept(&*heirs[0].store, record).await || is_kept(&*heirs[1].store, record).await);
    }
    for heir in heirs {
        assert_eq!(unlabelled(&*heir.store).await, 0);
        clear(heir, &left).await;
    }
}

async fn an_adoption_may_be_interrupted_anywhere(choice: &Choice, network: NetworkId) {
    let left = leave(choice, network, 400..420).await;
    let mut heir = Node::start(choice, network, 2).await;
    // Each attempt is dropped a little later than the one before it, and the store is opened again.
    for polls in 1.. {
        let mut polls_left = polls;
        let mut adopting = Box::pin(heir.adopt());
        let outcome = poll_fn(|context| match adopting.as_mut().poll(context) {
            Poll::Pending if polls_left == 0 => Poll::Ready(None),
            polled => {
                polls_left -= 1;
                polled.map(Some)
            }
        })
        .await;
        drop(adopting);
        if outcome.is_some_and(|adopted| adopted.is_ok()) {
            assert!(polls > 3, "the adoption was hardly interrupted");
            break;
        }
        heir = heir.restart().await;
    }
    assert!(!heir.sees_leftovers().await);
    heir.has_exactly(&left).await;
    clear(heir, &left).await;
}

#[tokio::test]
#[ignore = "slow: opens a store again after each step of an adoption"]
async fn adoption_suite_object() {
    let s3 = S3::start();
    run_adoption_suite(&on_s3(&s3, true)).await;
}

#[tokio::test]
#[ignore = "needs Node.js, and npm with its registry to install Azurite below target (Debian: nodejs npm)"]
async fn adoption_suite_object_on_azure() {
    let azurite = Azurite::start().await;
    let address = BucketAddress::new(&format!("az://{CONTAINER}/acme"), &|name| azurite.environment(name)).unwrap();
    run_adoption_suite(&bucket(address, true)).await;
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn adoption_suite_postgres() {
    let postgres = Postgres::start();
    run_adoption_suite(&on_postgres(&postgres)).await;
}

/// The files of the objects in the dismissed node's part.
fn objects_left(s3: &S3) -> Vec<std::path::PathBuf> {
    s3.objects(&format!("acme/{}/node-1", &OURS.0.to_string()[..16]))
}

/// Leaves payloads in segments alone. Most of their labels are in the segment before theirs. Returns the payloads that
/// the dismissed node has, and one that it has removed.
async fn leave_segments(choice: &Choice) -> (Vec<Record>, Record) {
    let dismissed = Node::start(choice, OURS, DISMISSED.0).await;
    let large = small().segment_bytes as usize * 2 / 3;
    let removed = labelled(1, 900);
    let records = Vec::from_iter((2..6).map(|number| labelled(number, large)));
    dismissed.keep(std::slice::from_ref(&removed)).await;
    dismissed.keep(&records[..2]).await;
    dismissed.store.remove(vec![removed.commitment]).await.unwrap();
    dismissed.keep(&records[2..]).await;
    dismissed.keep(&[record(6, large)]).await;
    dismissed.store.close().await;
    (records, removed)
}

#[tokio::test]
async fn adoption_from_a_bucket_follows_labels_and_removals_across_objects_and_spares_another_network() {
    let s3 = S3::start();
    let choice = on_s3(&s3, false);
    let foreign = leave(&on_s3(&s3, true), OTHER, 50..60).await;
    let (left, removed) = leave_segments(&choice).await;
    assert!(is_below(&[s3.root()], &removed));
    let heir = Node::start(&choice, OURS, 2).await;
    heir.adopt().await.unwrap();
    heir.has_exactly(&left).await;
    assert!(objects_left(&s3).is_empty() && !is_below(&[s3.root(), heir.dir.path()], &removed));
    Node::start(&choice, OTHER, DISMISSED.0).await.has_exactly(&foreign).await;
}

#[tokio::test]
async fn adoption_from_a_bucket_that_is_away_or_read_only_deletes_nothing() {
    let s3 = S3::start();
    let choice = on_s3(&s3, false);
    let (left, _) = leave_segments(&choice).await;
    let objects = objects_left(&s3);
    let heir = Node::start(&choice, OURS, 2).await;
    s3.go_away();
    assert!(heir.store.adopter().unwrap().has_leftovers(DISMISSED).await.is_err());
    assert!(heir.adopt().await.is_err());
    s3.come_back();

    s3.set_fault(Some(Fault::Refuses(&["PUT"])));
    assert!(heir.adopt().await.is_err());
    heir.has_exactly(&left).await;
    assert_eq!(objects_left(&s3), objects, "the payloads are in no other object yet");
    s3.set_fault(None);
    eventually("the adoption is complete", async || heir.adopt().await.is_ok()).await;
    assert!(objects_left(&s3).is_empty());
}

#[tokio::test]
async fn adoption_from_a_bucket_that_another_node_has_half_deleted_only_finishes_that() {
    let s3 = S3::start();
    let choice = on_s3(&s3, false);
    let (left, _) = leave_segments(&choice).await;
    let objects = objects_left(&s3);
    let first = Node::start(&choice, OURS, 2).await;
    s3.set_fault(Some(Fault::Refuses(&["DELETE"])));
    assert!(first.adopt().await.is_err());
    s3.set_fault(None);
    fs::remove_file(&objects[0]).unwrap();

    let second = Node::start(&choice, OURS, 3).await;
    assert_eq!(second.adopt().await, Ok(Adopted::default()));
    assert!(objects_left(&s3).is_empty());
    first.has_exactly(&left).await;
}

#[tokio::test]
async fn adoption_from_a_bucket_names_an_object_that_it_cannot_read_and_takes_the_others() {
    let s3 = S3::start();
    let choice = on_s3(&s3, false);
    let (left, _) = leave_segments(&choice).await;
    let damaged = objects_left(&s3).pop().unwrap();
    let bytes = fs::read(&damaged).unwrap();
    fs::write(&damaged, &bytes[..bytes.len() - 1]).unwrap();
    let heir = Node::start(&choice, OURS, 2).await;
    let error = heir.adopt().await.unwrap_err().to_string();
    assert!(error.contains(damaged.file_name().unwrap().to_str().unwrap()), "{error}");
    assert_eq!(objects_left(&s3), [damaged]);
    heir.has_exactly(&left[..3]).await;
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn adoption_from_a_database_spares_the_rows_of_another_network_under_the_same_number() {
    let postgres = Postgres::start();
    let choice = on_postgres(&postgres);
    let elsewhere = LedgerId::new(TopicId([9; 16]), 0);
    let on_ledger = |number, ledger| {
        let origin = Origin::Ordered { first: 0, last: 0 };
        Record { label: Some(Label { ledger, origin }), ..record(number, 100) }
    };
    // While the number is ours alone, even the payloads of a topic that we do not know are ours.
    let dismissed = Node::start(&choice, OURS, DISMISSED.0).await;
    dismissed.keep(&[on_ledger(1, elsewhere)]).await;
    let heir = Node::start(&choice, OURS, 2).await;
    assert_eq!(heir.adopt().await, Ok(Adopted { payloads: 1, has_doubtful: false }));

    let foreigner = Node::start(&choice, OTHER, DISMISSED.0).await;
    let foreign = [on_ledger(2, elsewhere), record(3, 100)];
    foreigner.keep(&foreign).await;
    let ours = [labelled(4, 100), record(5, 100)];
    dismissed.keep(&ours).await;
    let token = || postgres.run("SELECT salt FROM waybill_payloads WHERE node = 1 AND box = 'fence' AND salt <> ''");
    assert_eq!(token().lines().count(), 2);
    assert_eq!(heir.adopt().await, Ok(Adopted { payloads: 1, has_doubtful: true }));
    assert_eq!(token().lines().count(), 1, "only our own node is shut out");
    let named = vec![ours[1].commitment, record(6, 100).commitment];
    assert_eq!(heir.store.adopter().unwrap().adopt_named(DISMISSED, named, &heir).await, Ok(1));
    for (ours, foreign) in ours.iter().zip(&foreign) {
        assert!(is_kept(&*heir.store, ours).await && is_kept(&*foreigner.store, foreign).await);
    }
    assert_eq!(postgres.number("SELECT count(*) FROM waybill_payloads WHERE node = 1 AND box = 'outbox'"), 2);
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn adoption_from_a_database_waits_until_it_takes_writes_and_leaves_no_dead_row_to_a_destruction() {
    let postgres = Postgres::start_with(|_| vec!["autovacuum=off".into()]);
    postgres.run("CREATE EXTENSION pgstattuple");
    let choice = on_postgres(&postgres);
    let left = leave(&choice, OURS, 0..5).await;
    let heir = Node::start(&choice, OURS, 2).await;
    let absent = vec![record(99, 0).commitment];
    heir.store.destroy(absent.clone()).await.unwrap();
    postgres.run("ALTER SYSTEM SET default_transaction_read_only = on");
    postgres.go_away();
    assert!(heir.store.adopter().unwrap().has_leftovers(DISMISSED).await.is_err());
    postgres.come_back();
    assert!(heir.adopt().await.is_err());

    postgres.run("ALTER SYSTEM RESET default_transaction_read_only");
    postgres.run("SELECT pg_reload_conf()");
    eventually("the adoption is complete", async || heir.adopt().await.is_ok()).await;
    heir.has_exactly(&left).await;
    heir.store.destroy(absent).await.unwrap();
    assert_eq!(postgres.number("SELECT dead_tuple_count FROM pgstattuple('waybill_payloads')"), 0);
}
