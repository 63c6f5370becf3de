//! Tests the ways in which a file goes away: it is replaced, deleted, abandoned or erased, or it expires.

use super::*;
use crate::shares::{ACCEPT, Worker, acquired};
use waybill_broker::files::{Condition, Erased};
use waybill_types::files::DropReason;

fn dropped(topic: &FileTopic, file: i64) -> Option<DropReason> {
    reader(topic).entry_at(file).unwrap().unwrap().dropped
}

#[test]
fn replaced_and_deleted_files_keep_their_manifests_until_their_name_is_erased() {
    let [at_acme, at_globex] = topic("files-ends", &[("file.delete.delay.ms", "0")]);
    let [old, new, other] = [("a", MIB + 1), ("a", 2), ("b", 3)].map(|(name, size)| put(&at_acme, name, size));
    assert_eq!(read(&at_acme, "a", 0..9), Ok(content(2)));
    eventually("the old version goes", || dropped(&at_acme, old.id()) == Some(DropReason::Replaced));
    assert!(matches!(delivery(&old), Delivery::Checked(_)));
    assert!(matches!(run(at_globex.delete("a", &Condition::None)), Err(FileError::Denied(_))));
    assert_eq!([(); 2].map(|()| run(at_acme.delete("a", &Condition::None))), [Ok(()), Err(FileError::NoFile)]);
    eventually("globex has lost it", || names(&at_globex) == ["b"]);
    assert_eq!(consumed("files-ends").len(), 1);
    assert_eq!(run(at_globex.latest("a")).unwrap().manifest, new.manifest);

    let upload = run(at_acme.begin(named("a"))).unwrap();
    assert_eq!(run(at_acme.erase("a", "asked for")), Ok(Erased { versions: 3, unknown: 0 }));
    let live = entries(&at_acme).into_iter().filter(|entry| reader(&at_acme).is_live(entry));
    assert_eq!(Vec::from_iter(live.map(|entry| entry.file())), [Some(other.id()); 2]);
    assert_eq!(run(upload.complete(&[], Commit::default())).err(), Some(FileError::NoUpload));
    assert_eq!(run(at_acme.latest("a")).err(), Some(FileError::NoFile));
}

#[test]
fn workers_of_a_share_group_get_a_file_each_and_nothing_of_chunks_and_deleted_files() {
    let name = "files-shared";
    let [at_acme, at_globex] = topic(name, &[("file.delete.delay.ms", "0")]);
    ["a", "deleted", "b"].into_iter().for_each(|name| _ = put(&at_acme, name, 2 * MIB));
    run(at_acme.delete("deleted", &Condition::None)).unwrap();
    eventually("globex has the files", || names(&at_globex) == ["a", "b"] && consumed(name).len() == 2);
    let mut workers = ["one", "other"].map(|id| Worker::join(globex(), id, name));
    let taken = workers.each_mut().map(|worker| worker.fetch_whole(1));
    for ((worker, taken), file) in workers.iter_mut().zip(taken).zip(["a", "b"]) {
        let [(offsets, 1)] = &acquired(&taken)[..] else { panic!("{taken:?}") };
        let manifest = batch::Canonical::from_stored(taken.records.unwrap()).unwrap().as_single().unwrap();
        assert_eq!((manifest.0, offsets.start()), (file.into(), offsets.end()));
        assert_eq!(worker.acknowledge(&[(offsets.clone(), ACCEPT)]), 0);
    }
    assert_eq!(workers[0].position(name), (reader(&at_acme).high_watermark(), 0));
}

#[test]
fn an_idle_upload_goes_by_itself() {
    let [at_acme, _] = topic("files-idle", &[("waybill.upload.timeout.ms", "1000")]);
    let upload = run(at_acme.begin(named("a"))).unwrap();
    eventually("it is abandoned", || dropped(&at_acme, upload.id) == Some(DropReason::Abandoned));
    assert_eq!(run(at_acme.upload(upload.id)).err(), Some(FileError::NoUpload));
}

#[test]
fn retention_takes_whole_files_and_no_upload() {
    let [at_acme, _] = topic("files-retained", &[("retention.bytes", "1")]);
    put(&at_acme, "first", 5);
    let upload = run(at_acme.begin(named("slow"))).unwrap();
    ["second", "third"].into_iter().for_each(|name| _ = put(&at_acme, name, 5));
    eventually("the old files go", || names(&at_acme) == ["third"] && reader(&at_acme).log_start_offset() == upload.id);
    let mut writer = run(upload.resume()).unwrap();
    run(writer.write(content(7))).unwrap();
    run(writer.commit(Commit::default())).unwrap();
    eventually("the third goes", || names(&at_acme) == ["slow"]);
    assert_eq!(read(&at_acme, "slow", 0..9), Ok(content(7)));
}
