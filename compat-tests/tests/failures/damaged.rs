//! Files of single nodes are torn, deleted and altered while the others trade.

use std::fs;
use std::path::PathBuf;

use waybill_compat_tests::librdkafka::{Record, create_topic, produce, read_all, texts};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::turn;

use crate::failures::corruption::{flip, middle_of, tear};
use crate::failures::exchange::under_load;

/// A node's journal, its oldest segment first.
fn journal(organisations: &Organisations, name: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(organisations.data(name).join("journal")).expect("a journal");
    let mut segments: Vec<PathBuf> = files.map(|file| file.expect("a file").path()).collect();
    segments.retain(|path| fs::read(path).is_ok_and(|bytes| bytes.windows(4).any(|window| window == b"WBJR")));
    segments.sort();
    segments
}

#[test]
#[ignore = "slow: each kind of damage in turn, under load"]
fn an_exchange_survives_torn_deleted_and_altered_files_of_its_nodes() {
    let _turn = turn::take();
    let organisations = Organisations::new();
    let mut nodes = organisations.start();
    under_load(&organisations, "orders", 3, |exchange| {
        exchange.during("a journal ends with half a record", || {
            take(&mut nodes, "notary").kill();
            tear(journal(&organisations, "notary").last().expect("a segment"));
            nodes.push(organisations.spawn("notary"));
            nodes[3].wait_until_open();
        });
        exchange.during("what a node has derived is deleted", || {
            take(&mut nodes, "globex").kill();
            fs::remove_dir_all(organisations.data("globex").join("archive")).expect("derived state");
            nodes.push(organisations.spawn("globex"));
            nodes[3].wait_until_open();
        });
        exchange.during("a bit is flipped in the middle of a journal", || {
            take(&mut nodes, "observer").kill();
            let segment = journal(&organisations, "observer").remove(0);
            let middle = middle_of(&segment);
            flip(&segment, middle);
            assert_eq!(organisations.spawn("observer").wait_for_end().code(), Some(1));
            let log = fs::read_to_string(organisations.log("observer")).expect("a log");
            let name = segment.file_name().and_then(|name| name.to_str()).expect("a plain name");
            assert!(log.lines().last().is_some_and(|last| last.contains(name)), "the file is named");
            exchange.goes_on("without the observer");
            flip(&segment, middle);
            nodes.push(organisations.spawn("observer"));
            nodes[3].wait_until_open();
        });
    });
    nodes.into_iter().for_each(|node| node.terminate());
}

#[test]
fn what_an_organisation_has_sent_comes_back_from_who_received_it() {
    let data = Data::new();
    let network = data.start();
    assert!(create_topic(network.kafka("acme"), "orders", 1, &[]).is_ok());
    let words: Vec<String> = (0..300).map(|number| format!("order {number}")).collect();
    let records: Vec<Record> =
        words.iter().map(|word| Record { value: Some(word.clone().into_bytes()), ..Record::default() }).collect();
    produce(network.kafka("acme"), "orders", &[], &records);
    assert_eq!(texts(&read_all(network.kafka("globex"), "orders", &[0], 300)), words);
    network.terminate();

    data.delete("acme", "outbox");
    let network = data.start();
    assert_eq!(texts(&read_all(network.kafka("acme"), "orders", &[0], 300)), words);
    network.terminate();
    // The copies are not needed again.
    data.delete("globex", "inbox");
    let network = data.start();
    assert_eq!(texts(&read_all(network.kafka("acme"), "orders", &[0], 300)), words);
    network.terminate();
}
