//! Finds the files that belong to a receipt in the receipt archive that it lies in. They can be in any day's folder.

use crate::cli::CliError;
use std::path::{Path, PathBuf};
use std::{fs, io};
use waybill_receipts::statement::GENESIS_FILE;

/// Lists the files with a wanted name in the archive that has `receipt`. A receipt outside an archive has none.
pub(super) fn files_beside(receipt: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>, CliError> {
    let receipt = std::path::absolute(receipt).map_err(|error| CliError::file(receipt, error))?;
    let Some(archive) = receipt.ancestors().nth(2).filter(|folder| folder.join(GENESIS_FILE).is_file()) else {
        return Ok(Vec::new());
    };
    // A day's folder begins with its year. Others, such as `lost+found`, may well be closed to us.
    let days = entries(archive, |name| name.starts_with(|first: char| first.is_ascii_digit()))?;
    let mut found = Vec::new();
    for day in days.iter().filter(|day| day.is_dir()) {
        found.extend(entries(day, &is_wanted)?);
    }
    found.sort();
    Ok(found)
}

fn entries(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>, CliError> {
    let list = || -> io::Result<_> {
        let mut wanted = Vec::new();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            wanted.extend(entry.file_name().to_str().is_some_and(&is_wanted).then(|| entry.path()));
        }
        Ok(wanted)
    };
    list().map_err(|error| CliError::file(folder, error))
}
