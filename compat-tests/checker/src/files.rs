//! Records what `waybill file` has done to a topic of files, and decides what a reader may get afterwards.
//!
//! A name must end with its last acknowledged version, whole, or with a change whose outcome is unknown.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::Random;
use crate::finding::Kind;
use crate::history::marker;
use crate::topics::Topic;

/// By then a node has given up what an interrupted command left with it.
const SETTLED_AFTER: Duration = Duration::from_secs(60);
/// How many names are in use at a time.
const NAMES: usize = 3;
const CHUNK_BYTES: usize = 1 << 20;

/// One topic of files, and what was done to it.
#[derive(Clone, Debug)]
pub struct Folder {
    /// The topic's name at its owner.
    pub topic: &'static str,
    /// The organisation that owns it, and sends all its files.
    pub owner: &'static str,
    /// The partners that may read it.
    pub readers: Vec<&'static str>,
    /// What it is created with.
    pub settings: Vec<(&'static str, &'static str)>,
    /// One version in so many has three chunks.
    large_every: usize,
    is_sealed: bool,
    names: Vec<Name>,
    versions: usize,
}

/// A change of one name.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// The name's number.
    pub name: usize,
    /// What is done to it.
    pub action: Action,
}

/// What `waybill file` does to a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It sends the version of this number.
    Send(usize),
    /// It deletes the file.
    Delete,
    /// It erases the name and all its versions. The name is not used again.
    Erase,
}

/// Versions are numbers, and `None` is no file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Name {
    acknowledged: Vec<Option<usize>>,
    /// The changes whose commands have failed, each with the time at which it ended.
    unknown: Vec<(Option<usize>, Duration)>,
    /// When the last change began.
    changed_at: Duration,
    is_changing: bool,
    is_retired: bool,
    is_erased: bool,
}

impl Folder {
    /// An empty topic with the sealing and the ordering of `like`. One version in `large_every` has three chunks.
    pub fn new(
        topic: &'static str,
        like: &Topic,
        owner: &'static str,
        readers: Vec<&'static str>,
        large_every: usize,
    ) -> Self {
        let mut settings =
            vec![("waybill.content", "files"), ("waybill.sealing", like.sealing), ("file.delete.delay.ms", "1000")];
        settings.extend(like.is_ordered_by_owner.then_some(("waybill.ordering", "owner")));
        let is_sealed = like.is_sealed();
        Folder { topic, owner, readers, settings, large_every, is_sealed, names: Vec::new(), versions: 0 }
    }

    /// Chooses the next change, and notes that it begins.
    pub fn begin_change(&mut self, random: &mut Random, now: Duration) -> Change {
        while self.names.iter().filter(|name| !name.is_retired).count() < NAMES {
            self.names.push(Name::default());
        }
        let mut in_use = self.names.iter_mut().enumerate().filter(|(_, name)| !name.is_retired);
        let (number, name) = in_use.nth(random.below(NAMES)).expect("so many names are in use");
        let has_file = matches!(name.acknowledged.last(), Some(Some(_)));
        let action = match random.below(7) {
            0 if has_file => Action::Delete,
            1 if has_file => Action::Erase,
            _ => Action::Send(self.versions),
        };
        self.versions += usize::from(matches!(action, Action::Send(_)));
        name.changed_at = now;
        name.is_changing = true;
        name.is_retired = action == Action::Erase;
        Change { name: number, action }
    }

    /// Notes that a command for a change has ended. One that has failed may be repeated.
    pub fn end_change(&mut self, change: Change, is_acknowledged: bool, now: Duration) {
        let name = &mut self.names[change.name];
        let version = if let Action::Send(version) = change.action { Some(version) } else { None };
        if is_acknowledged {
            name.acknowledged.push(version);
        } else {
            name.unknown.push((version, now));
        }
        name.is_changing = false;
        name.is_erased = is_acknowledged && change.action == Action::Erase;
    }

    /// The words after `waybill` that make a change. A version's [content](Self::content) must be at `path`.
    pub fn command(&self, change: Change, path: &str) -> String {
        let topic = self.topic;
        let name = self.name(change.name);
        match change.action {
            Action::Send(_) => format!("file send {topic} {path} --name {name}"),
            Action::Delete => format!("file rm {topic} {name}"),
            Action::Erase => format!("file rm {topic} {name} --erase --reason asked"),
        }
    }

    /// The name of this number. It is a marker, since names are erased and sealed too.
    pub fn name(&self, number: usize) -> String {
        marker(&format!("{}-name", self.topic), number)
    }

    /// Whether a version has several chunks.
    pub fn is_large(&self, version: usize) -> bool {
        version % self.large_every == 1
    }

    /// The bytes of a version. Each chunk has its marker, and no two versions have the same size.
    pub fn content(&self, version: usize) -> Vec<u8> {
        let (blocks, gap_bytes) = if self.is_large(version) { (3, CHUNK_BYTES) } else { (2, 3000) };
        let marked = Vec::from_iter((0..blocks).map(|block| format!("{} {block}\n", marker(self.topic, version))));
        marked.join(&"\0".repeat(gap_bytes + version)).into_bytes()
    }

    /// How many versions were acknowledged, and how many commands have failed.
    pub fn counts(&self) -> [(&'static str, usize); 3] {
        [
            ("files sent", self.sent()),
            ("files erased", self.names.iter().filter(|name| name.is_erased).count()),
            ("file commands interrupted", self.names.iter().map(|name| name.unknown.len()).sum()),
        ]
    }

    /// How many versions were acknowledged.
    pub fn sent(&self) -> usize {
        self.names.iter().flat_map(|name| &name.acknowledged).flatten().count()
    }

    /// All names that were ever used, with their histories.
    pub(crate) fn names(&self) -> impl Iterator<Item = (String, &Name)> {
        self.names.iter().enumerate().map(|(number, name)| (self.name(number), name))
    }

    /// The markers that no store may have any more.
    pub(crate) fn erased_markers(&self) -> BTreeSet<String> {
        let mut markers = BTreeSet::new();
        for (text, name) in self.names().filter(|(_, name)| name.is_erased) {
            // An interrupted upload may still have been under way when the name was erased.
            let late = name.unknown.iter().filter(|(_, ended_at)| *ended_at + SETTLED_AFTER > name.changed_at);
            let late = Vec::from_iter(late.map(|(version, _)| version));
            let versions = name.acknowledged.iter().chain(name.unknown.iter().map(|(version, _)| version));
            markers.extend(versions.filter(|it| !late.contains(it)).flatten().map(|it| marker(self.topic, *it)));
            markers.extend(late.is_empty().then_some(text));
        }
        markers
    }

    /// The markers that no store may ever have.
    pub(crate) fn sealed_markers(&self) -> BTreeSet<String> {
        let versions = (0..self.versions).map(|version| marker(self.topic, version));
        self.names().map(|(text, _)| text).chain(versions).filter(|_| self.is_sealed).collect()
    }

    /// The marker that a store must have while it has a name's file of this size. `None` if the file is sealed, if it
    /// is older than `since`, or if a change may have removed it.
    pub(crate) fn marker_of_file(&self, name: &Name, size: usize, since: Duration) -> Option<String> {
        let is_settled = !name.is_changing && name.unknown.is_empty();
        let version = name.last_version().filter(|version| self.content(*version).len() == size)?;
        (is_settled && !self.is_sealed && name.changed_at >= since).then(|| marker(self.topic, version))
    }

    /// What is wrong if a reader gets these bytes under a name, or no file.
    pub(crate) fn judge(&self, name: &Name, got: Option<&[u8]>) -> Option<Kind> {
        let mut allowed = name.unknown.iter().map(|(version, _)| *version).chain([name.last_version()]);
        let Some(got) = got else { return allowed.all(|version| version.is_some()).then_some(Kind::Lost) };
        match (0..self.versions).find(|version| self.content(*version) == got) {
            None => Some(Kind::Incomplete),
            Some(version) if allowed.any(|it| it == Some(version)) => None,
            Some(_) if name.is_erased => Some(Kind::ErasedButServed),
            Some(_) => Some(Kind::StaleKey),
        }
    }
}

impl Name {
    fn last_version(&self) -> Option<usize> {
        self.acknowledged.last().copied().flatten()
    }
}

#[test]
fn a_name_must_have_its_last_acknowledged_version_or_one_whose_outcome_is_unknown() {
    let like = Topic::plain("t", 0, crate::topics::Writer::Once);
    let folder = Folder { versions: 3, ..Folder::new("scans", &like, "acme", Vec::new(), 4) };
    let name =
        Name { acknowledged: vec![Some(0), Some(1)], unknown: vec![(Some(2), Duration::ZERO)], ..Name::default() };
    let [first, second, third] = [0, 1, 2].map(|version| folder.content(version));
    assert_eq!(folder.judge(&name, Some(&second)), None);
    assert_eq!(folder.judge(&name, Some(&third)), None);
    assert_eq!(folder.judge(&name, Some(&first)), Some(Kind::StaleKey));
    assert_eq!(folder.judge(&name, Some(&second[..CHUNK_BYTES])), Some(Kind::Incomplete));
    assert_eq!(folder.judge(&name, None), Some(Kind::Lost));
}
