//! This module keeps parity data for the files of a [table](crate::table).
//!
//! With it, a flipped bit or a lost sector can be repaired without any other copy. A table never changes a file that it
//! has written, except `current`. Each file gets a companion in `parity/` that holds its length, the checksum of every
//! page, and the XOR of each group of pages. Neighbouring pages are in different groups, and one damaged page per group
//! can be repaired.
//!
//! Parity is not synced. A parity file that fails its own checksum is written again by the next check.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::files::{checked, with_checksum};
use crate::hint::Hint;

const DIR: &str = "parity";
const PAGE_BYTES: usize = 4096;
/// How many pages share one page of parity. With 32, parity takes about 3 % of a large file's size.
const PAGES_PER_GROUP: usize = 32;
/// How many files get their parity after one flush. An archive of an earlier release has none at first.
const NEW_FILES_MAX: usize = 32;

/// A file of a table, and where its parity is.
#[derive(Clone, Debug)]
pub struct Protected {
    file: PathBuf,
    parity: PathBuf,
    /// Whether the file contains rows. The other files are small, and say which files make up the table.
    pub(crate) has_rows: bool,
}

/// The result of checking a file. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// No damage was found.
    Intact,
    /// The file was damaged, and has been restored to its original content.
    Repaired,
    /// It is damaged beyond what parity can repair.
    Damaged,
}

/// The files of the table in `dir`, the newest first.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<Protected>> {
    let protected = |file: String, parity: String, has_rows| Protected {
        file: dir.join(file),
        parity: dir.join(DIR).join(parity),
        has_rows,
    };
    let mut all = Vec::new();
    if let Some(version) = numbers(dir, "v")?.last() {
        // Named after the version, so that an outdated parity is never taken for that of the present file.
        all.push(protected("current".into(), format!("current-{version}"), false));
        all.push(protected(format!("v{version}"), format!("version-{version}"), false));
    }
    let tables = numbers(&dir.join("tables"), "")?.into_iter().rev();
    all.extend(tables.map(|number| protected(format!("tables/{number}"), format!("table-{number}"), true)));
    Ok(all)
}

/// Writes parity for new files, and removes the parity of files that are gone. The table must not be writing at the
/// same time.
pub(crate) fn update(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir.join(DIR))?;
    let mut unused =
        fs::read_dir(dir.join(DIR))?.map(|entry| Ok(entry?.path())).collect::<io::Result<BTreeSet<_>>>()?;
    let mut new = list(dir)?;
    new.retain(|protected| !unused.remove(&protected.parity));
    unused.iter().try_for_each(fs::remove_file)?;
    new.iter().take(NEW_FILES_MAX).try_for_each(|protected| protected.check(true).map(drop))
}

fn numbers(dir: &Path, prefix: &str) -> io::Result<BTreeSet<u64>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    Ok(entries.iter().filter_map(|entry| entry.file_name().to_str()?.strip_prefix(prefix)?.parse().ok()).collect())
}

impl Protected {
    /// Compares the file with its parity, and repairs it if possible. If `adopts` is true, parity is written for a file
    /// that has none.
    pub(crate) fn check(&self, adopts: bool) -> io::Result<Condition> {
        let file = match File::options().read(true).write(true).open(&self.file) {
            // The file is gone because a merge has replaced it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Condition::Intact),
            file => file?,
        };
        let stored =
            crate::files::read_if_present(&self.parity).or_log("a file of the archive counts as one without parity");
        let Some(expected) = stored.flatten().and_then(|bytes| Parity::decode(checked(&bytes)?)) else {
            if adopts {
                fs::write(&self.parity, with_checksum(&Parity::of(&file, file.metadata()?.len() as usize).encode()))?;
            }
            return Ok(Condition::Intact);
        };
        let found = Parity::of(&file, expected.file_bytes);
        let mut condition = Condition::Intact;
        for (index, sum) in expected.sums.iter().enumerate().filter(|(index, sum)| found.sums[*index] != **sum) {
            let mut page = read_page(&file, index, expected.file_bytes);
            xor(&mut page, &found.groups[index % found.groups.len()]);
            xor(&mut page, &expected.groups[index % found.groups.len()]);
            if crc32c::crc32c(&page) == *sum {
                file.write_all_at(&page, (index * PAGE_BYTES) as u64)?;
                file.sync_data()?;
                condition = condition.max(Condition::Repaired);
            } else {
                condition = Condition::Damaged;
            }
        }
        if condition != Condition::Intact {
            tracing::error!(file = %self.file.display(), ?condition, "a file of the archive has changed on the disk");
        }
        Ok(condition)
    }
}

struct Parity {
    file_bytes: usize,
    sums: Vec<u32>,
    groups: Vec<[u8; PAGE_BYTES]>,
}

impl Parity {
    fn of(file: &File, file_bytes: usize) -> Self {
        let pages = file_bytes.div_ceil(PAGE_BYTES);
        let group_count = pages.div_ceil(PAGES_PER_GROUP);
        let mut parity = Parity { file_bytes, sums: Vec::new(), groups: vec![[0; PAGE_BYTES]; group_count] };
        for index in 0..pages {
            let page = read_page(file, index, file_bytes);
            parity.sums.push(crc32c::crc32c(&page));
            xor(&mut parity.groups[index % group_count], &page);
        }
        parity
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = (self.file_bytes as u64).to_be_bytes().to_vec();
        bytes.extend(self.sums.iter().flat_map(|sum| sum.to_be_bytes()));
        bytes.extend_from_slice(self.groups.as_flattened());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk()?;
        let file_bytes = u64::from_be_bytes(*length) as usize;
        let pages = file_bytes.div_ceil(PAGE_BYTES);
        let (sums, groups) = rest.split_at_checked(4 * pages)?;
        let sums = sums.as_chunks().0.iter().copied().map(u32::from_be_bytes).collect();
        let groups = groups.as_chunks().0.to_vec();
        (groups.len() == pages.div_ceil(PAGES_PER_GROUP)).then_some(Parity { file_bytes, sums, groups })
    }
}

/// A page that the disk cannot read counts as zeros, so it is repaired like any other.
fn read_page(file: &File, index: usize, file_bytes: usize) -> Vec<u8> {
    let mut page = vec![0; PAGE_BYTES.min(file_bytes - index * PAGE_BYTES)];
    if file.read_exact_at(&mut page, (index * PAGE_BYTES) as u64).is_err() {
        page.fill(0);
    }
    page
}

fn xor(into: &mut [u8], other: &[u8]) {
    into.iter_mut().zip(other).for_each(|(byte, other)| *byte ^= other);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::Archive;

    const ROWS: u32 = 5_000;

    fn archive() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::open(dir.path()).unwrap();
        archive.write((0..ROWS).map(|number| (number.to_be_bytes().to_vec(), Some(vec![number as u8; 100]))));
        archive.flush().unwrap();
        dir
    }

    #[test]
    fn a_flipped_bit_anywhere_in_any_file_is_repaired() {
        let dir = archive();
        let files = list(dir.path()).unwrap();
        assert!(files.len() >= 3, "{files:?}");
        for Protected { file, .. } in files {
            let intact = fs::read(&file).unwrap();
            for at in (0..intact.len()).step_by(intact.len() / 7).chain([intact.len() - 1]) {
                let mut damaged = intact.clone();
                damaged[at] ^= 4;
                fs::write(&file, damaged).unwrap();
                let archive = Archive::open(dir.path()).unwrap();
                archive.repair().unwrap();
                assert!(fs::read(&file).unwrap() == intact, "{file:?} at {at}");
                assert_eq!(archive.scan(&[]).map(Result::unwrap).count(), ROWS as usize);
            }
        }
    }

    #[test]
    fn the_rows_around_damage_beyond_repair_are_saved() {
        let dir = archive();
        let table = File::options().write(true).open(list(dir.path()).unwrap().pop().unwrap().file).unwrap();
        table.write_all_at(&[0x5a; 50_000], 200_000).unwrap();
        let archive = Archive::open(dir.path()).unwrap();
        assert_eq!(archive.repair().unwrap(), Condition::Damaged);

        let mut saved = BTreeSet::new();
        let holes = archive.readable_rows(&mut |key, _| _ = saved.insert(key.to_vec()));
        let lost =
            Vec::from_iter((0..ROWS).map(|number| number.to_be_bytes().to_vec()).filter(|key| !saved.contains(key)));
        assert!((1..700).contains(&lost.len()), "{} rows are lost", lost.len());
        assert!(lost.iter().all(|key| holes.iter().any(|hole| hole.contains(key))));
    }
}
