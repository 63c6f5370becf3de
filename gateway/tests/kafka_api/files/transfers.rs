//! Tests writing and reading files.

use super::*;
use crate::network::acme;
use crate::requests::{batch, config, creatable, create_request, produce};
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use waybill_broker::exchange::publish::Batch;
use waybill_broker::files::Condition;
use waybill_ledger::manifest::Manifest;
use waybill_types::Digest;

#[test]
fn files_of_every_size_arrive_whole_and_consumers_get_one_record_for_each() {
    for (name, setting) in
        [("files-plain", ("waybill.ordering", "owner")), ("files-sealed", ("waybill.sealing", "key-on-receipt"))]
    {
        let [at_acme, at_globex] = topic(name, &[setting]);
        let sizes = [0, 1, MIB, MIB + 1, 9 * MIB + 5];
        let files = sizes.map(|size| put(&at_acme, &size.to_string(), size));
        for (file, size) in files.iter().zip(sizes) {
            await_check(file);
            assert_eq!(file.manifest.sha256.0, ring::digest::digest(&ring::digest::SHA256, &content(size)).as_ref());
            for range in [0..usize::MAX, 1..1, MIB - 1..MIB + 1, MIB..MIB + 7] {
                let expected = content(size).slice(range.start.min(size)..range.end.min(size));
                assert!(read(&at_globex, &size.to_string(), range.start as u64..range.end as u64) == Ok(expected));
            }
            assert_eq!(file.entry.send.size_bytes, files[0].entry.send.size_bytes, "the ledger shows no name's length");
        }
        let record =
            |file: &File| (file.manifest.name.clone().into(), serde_json::to_vec(&*file.manifest).unwrap().into());
        assert_eq!(consumed(name), files.each_ref().map(record));
    }
}

#[test]
fn a_topic_of_files_takes_no_records_no_compaction_and_no_second_partition() {
    topic("files-only", &[]);
    let mut client = Client::connect(acme());
    assert_eq!(produce(&mut client, "files-only", batch(&["a"])).error_code, ResponseError::InvalidRecord.code());
    let of_files = || config("waybill.content", "files");
    let wide = creatable("files-wide").with_num_partitions(2).with_configs(vec![of_files()]);
    let compacted = creatable("files-compacted").with_configs(vec![of_files(), config("cleanup.policy", "compact")]);
    let created = client.ask(7, &create_request(vec![wide, compacted])).topics;
    let expected = [ResponseError::InvalidPartitions.code(), ResponseError::InvalidConfig.code()];
    assert_eq!(Vec::from_iter(created.iter().map(|topic| topic.error_code)), expected);
}

#[test]
fn parts_come_in_any_order_and_the_last_of_a_number_counts() {
    let [at_acme, at_globex] = topic("files-parts", &[]);
    let whole = content(MIB + 300);
    let file = run(async {
        let upload = at_acme.begin(named("a")).await?;
        for (number, range) in [(7, 100..MIB + 300), (2, 5..9), (9, 0..1), (2, 0..100)] {
            let mut writer = at_acme.upload(upload.id).await?.part()?;
            writer.write(whole.slice(range)).await?;
            writer.finish_part(number, Default::default()).await?;
        }
        assert_eq!(at_acme.get("a").await.err(), Some(FileError::NoFile));
        upload.complete(&Vec::from_iter(upload.parts().await?.into_values().take(2)), Commit::default()).await
    });
    await_check(&file.unwrap());
    assert!(read(&at_globex, "a", 0..u64::MAX) == Ok(whole));
}

#[test]
fn an_upload_goes_on_after_its_last_chunk() {
    let [at_acme, at_globex] = topic("files-resumed", &[]);
    let whole = content(2 * MIB + 9);
    let upload = run(at_acme.begin(named("a"))).unwrap();
    for chunks in 0..2 {
        let mut writer = run(upload.resume()).unwrap();
        assert_eq!(writer.position(), (chunks * MIB) as u64);
        run(writer.write(whole.slice(chunks * MIB..(chunks + 1) * MIB + 3))).unwrap();
        eventually("the chunk is ordered", || entries(&at_acme).len() == chunks + 2);
    }
    let mut writer = run(upload.resume()).unwrap();
    run(writer.write(whole.slice(2 * MIB..))).unwrap();
    await_check(&run(writer.commit(Commit::default())).unwrap());
    assert!(read(&at_globex, "a", 0..u64::MAX) == Ok(whole));
}

#[test]
fn one_of_many_conditional_writes_wins() {
    let [at_acme, _] = topic("files-conditions", &[]);
    let mut condition = Condition::Absent;
    for sizes in [1..9, 11..19] {
        let commit = Commit { condition, ..Commit::default() };
        let mut results = run(join_all(sizes.map(|size| put_with(&at_acme, "lock", content(size), commit.clone()))));
        results.retain(|result| !matches!(result, Err(FileError::ConditionFailed)));
        let [Ok(winner)] = &results[..] else { panic!("{} have not lost", results.len()) };
        assert_eq!(run(at_acme.get("lock")).unwrap().manifest, winner.manifest);
        condition = Condition::Matches(winner.manifest.etag());
    }
    eventually("the losers' uploads are dropped", || reader(&at_acme).uploads().iter().next().is_none());
}

#[test]
fn a_lazy_reader_has_the_names_and_signs_once_it_has_read_all_ranges() {
    let [at_acme, at_globex] = topic("files-lazy", &[("waybill.pull", "lazy")]);
    let [unread, wanted] = ["a", "b"].map(|name| put(&at_acme, name, MIB + 1));
    eventually("the manifests are pulled", || !reader(&at_acme).receives(wanted.entry.base_offset).unwrap().is_empty());
    assert_eq!((names(&at_globex).len(), consumed("files-lazy").len(), served_chunks(&at_acme)), (2, 2, 0));
    [0..1, MIB as u64..u64::MAX]
        .into_iter()
        .for_each(|range| assert_eq!(read(&at_globex, "b", range).unwrap().len(), 1));
    await_check(&wanted);
    eventually("the pulls are on the ledger", || served_chunks(&at_acme) >= 2);
    assert_eq!((delivery(&unread), served_chunks(&at_acme)), (Delivery::Unread, 2));
}

#[test]
fn a_manifest_that_lies_is_refused_and_later_files_go_on() {
    let [at_acme, at_globex] = topic("files-forged", &[]);
    let broker = brokers()[0];
    let honest = put(&at_acme, "honest", 0);
    let partition =
        broker.ledgers.partition(broker.ledgers.system().topic(at_acme.ledger().topic).unwrap(), 0).unwrap();
    let lies: [fn(&mut Manifest); 4] =
        [|it| it.sha256 = Digest::ZERO, |it| it.size = 1, |it| it.chunks = 1, |it| it.root = Digest::ZERO];
    let forged = lies.iter().enumerate().map(|(number, lie)| {
        let mut manifest = Manifest { name: number.to_string(), ..Manifest::clone(&honest.manifest) };
        lie(&mut manifest);
        let canonical = batch::Canonical::single(0, Some(manifest.name.as_bytes()), &manifest.padded()).unwrap();
        let acks = waybill_connector::Acks::One;
        let piece = honest.entry.send.piece.clone();
        let batch = Batch { canonical, acks, txn_number: None, declaration: None, piece, in_place: None };
        run(async {
            let room = broker.exchange.room_for_batch(1).await?;
            broker.exchange.publisher(&partition)?.publish(batch, room)?.executed().await?;
            at_acme.get(&manifest.name).await
        })
    });
    let forged: Vec<_> = forged.map(Result::unwrap).collect();
    await_check(&put(&at_acme, "later", 1));
    eventually("all are refused", || forged.iter().all(|file| delivery(file) == Delivery::Refused));
    assert_eq!(names(&at_globex), ["honest", "later"]);
}
