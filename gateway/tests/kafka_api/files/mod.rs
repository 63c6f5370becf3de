//! Tests topics of files at the layer below commands and S3, by calling acme's and globex's nodes directly.

mod contracts;
mod ends;
mod transfers;

use crate::network::{globex, network};
use crate::requests::{eventually, records_from};
use bytes::Bytes;
use futures_util::TryStreamExt;
use std::ops::Range;
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_broker::files::{Commit, Delivery, Description, File, FileError, FileTopic, Listing};
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_protocol::batch;
use waybill_test_wire::Client;

const MIB: usize = 1 << 20;

fn run<T>(work: impl Future<Output = T>) -> T {
    network().runtime.block_on(work)
}

fn brokers() -> [&'static Arc<Broker>; 2] {
    [&network().brokers[0], &network().brokers[1]]
}

/// A new topic of acme's, at acme and at globex.
fn topic(name: &str, settings: &[(&str, &str)]) -> [FileTopic; 2] {
    let settings: Vec<_> = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    assert_eq!(run(brokers()[0].files.create(None, name, &settings)), Ok(true));
    brokers().map(|broker| {
        eventually("the topic is known", || run(broker.files.open(None, name)).is_ok());
        run(broker.files.open(None, name)).unwrap()
    })
}

/// No two chunks of it are the same.
fn content(size: usize) -> Bytes {
    Bytes::from(Vec::from_iter(0..251).repeat(size / 251 + 1)).slice(..size)
}

fn named(name: &str) -> Description {
    Description { name: name.into(), ..Description::default() }
}

async fn put_with(topic: &FileTopic, name: &str, bytes: Bytes, commit: Commit) -> Result<File, FileError> {
    let mut writer = topic.put(named(name)).await?;
    writer.write(bytes).await?;
    writer.commit(commit).await
}

fn put(topic: &FileTopic, name: &str, size: usize) -> File {
    run(put_with(topic, name, content(size), Commit::default())).unwrap()
}

fn read(topic: &FileTopic, name: &str, range: Range<u64>) -> Result<Bytes, FileError> {
    run(async { Ok(topic.get(name).await?.read(range).try_collect::<Vec<_>>().await?.concat().into()) })
}

fn names(topic: &FileTopic) -> Vec<String> {
    let page = run(topic.list(Listing { limit: 1000, ..Listing::default() })).unwrap();
    page.files.iter().map(|file| file.name.to_string()).collect()
}

fn delivery(file: &File) -> Delivery {
    file.deliveries().unwrap()[&brokers()[1].ledgers.org]
}

fn await_check(file: &File) {
    eventually("globex signs for the file", || matches!(delivery(file), Delivery::Checked(_)));
}

fn reader(topic: &FileTopic) -> Reader {
    brokers()[0].ledgers.consensus.replica(topic.ledger()).unwrap().reader.clone()
}

fn entries(topic: &FileTopic) -> Vec<Arc<BatchEntry>> {
    reader(topic).pages(..).next_page().unwrap()
}

/// How many chunks acme has served.
fn served_chunks(topic: &FileTopic) -> usize {
    let chunks = entries(topic).into_iter().filter(|entry| entry.chunk().is_some());
    chunks.filter(|chunk| !reader(topic).retrieves(chunk.base_offset).unwrap().is_empty()).count()
}

/// The keys and values that a consumer at globex gets.
fn consumed(topic: &str) -> Vec<(Bytes, Bytes)> {
    let batches = batch::split(records_from(&mut Client::connect(globex()), topic, 0)).map(Result::unwrap);
    batches.filter(|batch| !batch.is_empty()).map(|batch| batch.as_single().unwrap()).collect()
}
