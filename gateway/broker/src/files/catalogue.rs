//! The catalogue records which file each name stands for.
//!
//! It is kept only in memory and rebuilt from the manifests at each start, so that no disk holds a name that sealing
//! should hide or erasure should remove. The result does not depend on the order in which names become known.

use crate::spelling;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use waybill_ledger::manifest::Manifest;
use waybill_types::files::DropReason;
use waybill_types::{Offset, OrgId};

/// The maximum number of files in a topic, counting replaced versions that have not been dropped yet.
pub const FILES_MAX: usize = 2_000_000;

/// How many dropped versions the catalogue remembers. A search reads the manifests of all of them.
const DROPPED_MAX: usize = 10_000;

/// A file in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The file's name within its topic.
    pub name: Arc<str>,
    /// The offset of its manifest.
    pub offset: Offset,
    /// The file's size in bytes.
    pub size: u64,
    /// S3's ETag, without quotes.
    pub etag: Box<str>,
    /// The organisation that sent it.
    pub sender: OrgId,
    /// When it was completed, in milliseconds since 1970.
    pub time_ms: u64,
}

/// Which names to list, as in S3.
#[derive(Clone, Copy, Debug, Default)]
pub struct Listing<'a> {
    /// Only names that begin with this prefix are listed.
    pub prefix: &'a str,
    /// Names that contain this delimiter after the prefix are grouped into folders. An empty delimiter turns the
    /// grouping off.
    pub delimiter: &'a str,
    /// Only the names and folders that sort after this, by their bytes.
    pub after: &'a str,
    /// The maximum number of files and folders on the page, counted together.
    pub limit: usize,
}

/// One page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The files, sorted by name.
    pub files: Vec<Listed>,
    /// The folders, sorted by name. Each ends with the delimiter.
    pub folders: Vec<String>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
}

/// A file whose manifest is on the ledger, and that is not dropped.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub file: Offset,
    pub manifest: Offset,
    pub sender: OrgId,
    pub time_ms: u64,
    /// The total size of all the file's batches.
    pub stored_bytes: u64,
    /// `None` until the manifest is read.
    pub named: Option<Named>,
}

#[derive(Clone, Debug)]
pub(super) struct Named {
    pub name: Arc<str>,
    pub etag: Box<str>,
    pub size: u64,
}

/// The versions of one name.
#[derive(Debug, Default)]
pub(super) struct History<'a> {
    pub current: Option<&'a Version>,
    pub replaced: Vec<&'a Version>,
    /// The versions whose senders were not allowed to replace the version before them.
    pub refused: Vec<&'a Version>,
}

#[derive(Debug)]
pub(super) struct Catalogue {
    owner: OrgId,
    /// The versions, keyed by their first offsets. They are boxed, because a B-tree that grows only at its end leaves
    /// its nodes half empty.
    versions: BTreeMap<Offset, Box<Version>>,
    /// Maps a name and the offset of a manifest to the first offset of that version.
    names: BTreeMap<(Arc<str>, Offset), Offset>,
    /// The names with more than one version.
    pub repeated: BTreeSet<Arc<str>>,
    /// The time and the sender of the newest dropped versions, by their manifests' offsets. Their names are not kept,
    /// so that an erasure has nothing to remove here.
    pub dropped: BTreeMap<Offset, (u64, OrgId)>,
}

impl Catalogue {
    pub fn new(owner: OrgId) -> Self {
        Catalogue {
            owner,
            versions: BTreeMap::new(),
            names: BTreeMap::new(),
            repeated: BTreeSet::new(),
            dropped: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, version: Version) {
        self.versions.entry(version.file).or_insert_with(|| Box::new(version));
    }

    /// Records a version's name from its manifest, unless the version has been removed in the meantime.
    pub fn name(&mut self, file: Offset, manifest: &Manifest) {
        let Some(version) = self.versions.get_mut(&file) else { return };
        let name: Arc<str> = manifest.name.as_str().into();
        version.named = Some(Named { name: name.clone(), etag: manifest.etag().into(), size: manifest.size });
        self.names.insert((name.clone(), version.manifest), file);
        if self.of_name(&name).nth(1).is_some() {
            self.repeated.insert(name);
        }
    }

    /// Takes a version out of listings. It still counts for retention.
    pub fn unname(&mut self, file: Offset) {
        let Some(version) = self.versions.get_mut(&file) else { return };
        let Some(Named { name, .. }) = version.named.take() else { return };
        self.names.remove(&(name.clone(), version.manifest));
        if self.of_name(&name).nth(1).is_none() {
            self.repeated.remove(&name);
        }
    }

    pub fn remove(&mut self, file: Offset) -> Option<Box<Version>> {
        self.unname(file);
        self.versions.remove(&file)
    }

    /// Remembers a dropped version, since its sender still wants to know what became of it, and to prove that.
    pub fn note_dropped(&mut self, manifest: Offset, time_ms: u64, sender: OrgId, reason: DropReason) {
        if reason != DropReason::Erased {
            self.dropped.insert(manifest, (time_ms, sender));
        }
        if self.dropped.len() > DROPPED_MAX {
            self.dropped.pop_first();
        }
    }

    pub fn get(&self, file: Offset) -> Option<&Version> {
        self.versions.get(&file).map(|version| &**version)
    }

    /// Returns all versions, sorted by their first offsets.
    pub fn versions(&self) -> impl ExactSizeIterator<Item = &Version> {
        self.versions.values().map(|version| &**version)
    }

    /// Returns the versions whose first offsets are lower than this one, from the highest down.
    pub fn versions_before(&self, file: Offset) -> impl Iterator<Item = &Version> {
        self.versions.range(..file).rev().map(|(_, version)| &**version)
    }

    /// Returns the versions that have this name, oldest first.
    pub fn of_name(&self, name: &str) -> impl Iterator<Item = &Version> + use<'_> {
        let name: Arc<str> = name.into();
        self.names.range((name.clone(), 0)..=(name, Offset::MAX)).filter_map(|(_, file)| self.get(*file))
    }

    pub fn history(&self, name: &str) -> History<'_> {
        let mut history = History::default();
        for version in self.of_name(name) {
            match history.current {
                Some(current) if !self.may_change(&version.sender, current) => history.refused.push(version),
                _ => history.replaced.extend(history.current.replace(version)),
            }
        }
        history
    }

    pub fn may_change(&self, org: &OrgId, version: &Version) -> bool {
        *org == version.sender || *org == self.owner
    }

    /// Returns, in their order, the ways in which stored names write a prefix.
    pub fn spellings_of_prefix(&self, prefix: &str) -> Vec<String> {
        let start = spelling::common_start(prefix);
        let mut found = Vec::new();
        let mut names = self.names.range((start.into(), 0)..);
        while let Some(((name, _), _)) = names.next().filter(|((name, _), _)| name.starts_with(start)) {
            if !spelling::begins_with(name, prefix) {
                continue;
            }
            let mut starts = name.char_indices().map(|(end, _)| &name[..end]);
            let spelt = starts.find(|it| spelling::is_same(it, prefix)).unwrap_or(name);
            // A name can have the last character of Unicode after the prefix, so the search must also pass this name.
            let passed = format!("{spelt}{}", char::MAX).max(name.to_string());
            names = self.names.range((Bound::Excluded((passed.into(), Offset::MAX)), Bound::Unbounded));
            found.push(spelt.to_owned());
        }
        found.dedup();
        found
    }

    pub fn list(&self, Listing { prefix, delimiter, after, limit }: Listing) -> Page {
        let behind = |name: &str| self.names.range((Bound::Excluded((name.into(), Offset::MAX)), Bound::Unbounded));
        let mut names = if after < prefix { self.names.range((prefix.into(), 0)..) } else { behind(after) };
        let mut page = Page::default();
        let mut last = after;
        while let Some(((name, _), file)) = names.next()
            && let Some(rest) = name.strip_prefix(prefix)
        {
            let end = rest.find(delimiter).filter(|_| !delimiter.is_empty());
            let folder = end.map(|end| &name[..prefix.len() + end + delimiter.len()]);
            if let Some(folder) = folder {
                names = behind(format!("{folder}{}", char::MAX).as_str().max(name));
            }
            if folder.unwrap_or(name) <= last {
                continue;
            }
            if page.files.len() + page.folders.len() == limit {
                page.next = Some(last.to_owned());
                break;
            }
            last = folder.unwrap_or(name);
            match folder {
                Some(folder) => page.folders.push(folder.to_owned()),
                None if self.repeated.contains(name) => page.files.extend(self.history(name).current.and_then(listed)),
                None => page.files.extend(self.get(*file).and_then(listed)),
            }
        }
        page
    }
}

fn listed(version: &Version) -> Option<Listed> {
    let Named { name, etag, size } = version.named.clone()?;
    Some(Listed {
        name,
        offset: version.manifest,
        size,
        etag,
        sender: version.sender.clone(),
        time_ms: version.time_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use waybill_types::Digest;

    fn add(catalogue: &mut Catalogue, file: Offset, sender: &str, name: &str) {
        let sender = OrgId::new(sender).unwrap();
        let name = name.to_owned();
        let zero = Digest::ZERO;
        catalogue.add(Version { file, manifest: file, sender, time_ms: 0, stored_bytes: 0, named: None });
        catalogue.name(
            file,
            &Manifest {
                name,
                size: Default::default(),
                sha256: zero,
                metadata: Default::default(),
                chunks: Default::default(),
                root: zero,
                layout: Default::default(),
                etag: Default::default(),
                in_place: Default::default(),
            },
        );
    }

    #[test]
    fn each_spelling_of_a_prefix_is_found_once_whatever_follows_it() {
        let mut catalogue = Catalogue::new(OrgId::new("acme").unwrap());
        let names = ["\u{fc}/a", "\u{fc}/\u{10ffff}", "\u{fc}/\u{10ffff}b", "u\u{308}/a", "u/a", "\u{fc}"];
        names.into_iter().zip(0..).for_each(|(name, file)| add(&mut catalogue, file, "acme", name));
        assert_eq!(catalogue.spellings_of_prefix("\u{fc}/"), ["u\u{308}/", "\u{fc}/"]);
    }

    #[test]
    fn only_its_sender_or_the_owner_replaces_a_file_in_whatever_order_names_are_read() {
        let senders = ["acme", "globex", "acme", "hub", "acme"];
        for order in [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [1, 4, 0, 3, 2]] {
            let mut catalogue = Catalogue::new(OrgId::new("hub").unwrap());
            order.into_iter().for_each(|file| add(&mut catalogue, file, senders[file as usize], "a"));
            let History { current, replaced, refused } = catalogue.history("a");
            let files =
                [Vec::from_iter(current), replaced, refused].map(|it| Vec::from_iter(it.iter().map(|it| it.file)));
            assert_eq!(files, [vec![3], vec![0, 2], vec![1, 4]]);
            (1..5).for_each(|file| drop(catalogue.remove(file)));
            assert!(catalogue.repeated.is_empty());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(30), ..ProptestConfig::default() })]
        #[test]
        fn pages_have_each_name_or_its_folder_once_and_in_order(
            names in prop::collection::vec("[a/.\u{10FFFF}]{1,5}", 0..40),
            (prefix, delimiter, limit) in ("[a/]{0,2}", "|/|/a", 1..6usize),
        ) {
            let mut catalogue = Catalogue::new(OrgId::new("acme").unwrap());
            (0..).zip(&names).for_each(|(file, name)| add(&mut catalogue, file, "acme", name));
            let expected = names.iter().filter_map(|name| match name.strip_prefix(&prefix)?.split_once(&delimiter) {
                Some((folder, _)) if !delimiter.is_empty() => Some(format!("{prefix}{folder}{delimiter}")),
                _ => Some(name.clone()),
            });
            let mut listed = Vec::new();
            let mut next = Some(String::new());
            while let Some(after) = next {
                let page = catalogue.list(Listing { prefix: &prefix, delimiter: &delimiter, after: &after, limit });
                for file in &page.files {
                    prop_assert_eq!(names.iter().rposition(|name| **name == *file.name), Some(file.offset as usize));
                }
                let both = BTreeSet::from_iter(page.files.iter().map(|it| it.name.to_string()).chain(page.folders));
                prop_assert!(both.len() == limit || both.len() < limit && page.next.is_none());
                listed.extend(both);
                next = page.next;
            }
            prop_assert_eq!(listed, Vec::from_iter(BTreeSet::from_iter(expected)));
        }
    }
}
