//! These tests check that a journal's id is unique, and stays the same for as long as the journal exists.

use super::*;

#[test]
fn a_journal_keeps_its_id_over_restarts_and_another_has_another() {
    let ours = TempDir::new().unwrap();
    let theirs = TempDir::new().unwrap();
    let made = open(ours.path()).unwrap().0.id();
    assert_eq!(open(ours.path()).unwrap().0.id(), made);
    assert_eq!(Journal::id_in(ours.path()).unwrap(), Some(made));
    assert_ne!(open(theirs.path()).unwrap().0.id(), made);
}

#[test]
fn a_journal_without_its_segments_is_another_one() {
    let dir = TempDir::new().unwrap();
    let made = open(dir.path()).unwrap().0.id();
    for path in segment_files(dir.path()) {
        fs::remove_file(path).unwrap();
    }
    assert_eq!(Journal::id_in(dir.path()).unwrap(), None);
    assert_ne!(open(dir.path()).unwrap().0.id(), made);
    assert_eq!(Journal::id_in(&dir.path().join("nowhere")).unwrap(), None);
}

#[test]
fn an_id_that_is_none_is_an_error_and_nothing_is_made_in_its_place() {
    let dir = TempDir::new().unwrap();
    drop(open(dir.path()).unwrap());
    fs::write(dir.path().join("id"), "0123").unwrap();
    assert!(open(dir.path()).unwrap_err().to_string().contains("invalid journal id"));
    assert_eq!(fs::read(dir.path().join("id")).unwrap(), b"0123");
}
