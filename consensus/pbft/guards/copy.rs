//! Makes a copy of the crate in which each guard can be switched off, and records the results in the table.

use crate::run::Found;
use crate::table::{self, Guard};
use std::fs;
use std::path::{Path, PathBuf};

/// The environment variable that gives the copy the number of the guard to switch off.
pub const OFF: &str = "WAYBILL_GUARD_OFF";

const SWITCH: &str = r#"
/// Whether a guard has been taken away for this run.
pub(crate) fn guard_is_off(number: u32) -> bool {
    static OFF: std::sync::OnceLock<Option<u32>> = std::sync::OnceLock::new();
    *OFF.get_or_init(|| std::env::var("WAYBILL_GUARD_OFF").ok()?.parse().ok()) == Some(number)
}
"#;

/// Copies the crate and its dependencies into `into`, with a switch around each guard. Unchanged files are not written
/// again, so that the next build is short.
pub fn make(guards: &[Guard], into: &Path) -> Result<(), String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let manifest = fs::read_to_string(root.join("Cargo.toml")).map_err(|error| format!("Cargo.toml: {error}"))?;
    write(&into.join("Cargo.toml"), only_members(&manifest)?.as_bytes())?;
    write(&into.join("Cargo.lock"), &read(&root.join("Cargo.lock"))?)?;
    // The simulator includes this contract at compile time.
    let contract = "ledger/src/state_machine/tests/by_count.wat";
    write(&into.join(contract), &read(&root.join(contract))?)?;
    for member in ["ledger/types", "ledger/sandbox", "consensus/pbft"] {
        for file in files_below(&root.join(member))? {
            let relative = file.strip_prefix(&root).map_err(|error| error.to_string())?;
            write(&into.join(relative), &read(&file)?)?;
        }
        forget_what_is_gone(&root.join(member), &into.join(member))?;
    }
    let sources = into.join("consensus/pbft/src");
    let mut files: Vec<&str> = guards.iter().map(|guard| guard.file.as_str()).collect();
    files.push("lib.rs");
    files.sort_unstable();
    files.dedup();
    for file in files {
        let mut text = table::switch(guards, file, &table::source(file)?)?;
        if file == "lib.rs" {
            text.push_str(SWITCH);
        }
        write(&sources.join(file), text.as_bytes())?;
    }
    Ok(())
}

/// Removes the files of an earlier copy that no longer exist in the original.
fn forget_what_is_gone(original: &Path, copy: &Path) -> Result<(), String> {
    for file in files_below(copy)? {
        let relative = file.strip_prefix(copy).map_err(|error| error.to_string())?;
        if !original.join(relative).exists() {
            fs::remove_file(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        }
    }
    Ok(())
}

/// Returns the workspace's manifest with its members reduced to `ledger/types` and `consensus/pbft`.
fn only_members(manifest: &str) -> Result<String, String> {
    let mut text = manifest.to_owned();
    for (key, value) in
        [("\nmembers = [", "\nmembers = [\"ledger/types\", \"consensus/pbft\"]"), ("\ndefault-members = [", "")]
    {
        let start = text.find(key).ok_or(format!("the manifest has no {key}"))?;
        let end = start + text[start..].find(']').ok_or("the manifest's list has no end")?;
        text.replace_range(start..=end, value);
    }
    Ok(text)
}

fn files_below(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let problem = |error: std::io::Error| format!("{}: {error}", directory.display());
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(problem)? {
        let path = entry.map_err(problem)?.path();
        if path.is_dir() {
            files.extend(files_below(&path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), String> {
    if fs::read(path).is_ok_and(|known| known == bytes) {
        return Ok(());
    }
    let made = path.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(path, bytes)).map_err(|error| format!("{}: {error}", path.display()))
}

/// Writes into the table what catches each guard: those of the listed tests that failed, or the first failing test if
/// none of them did, and one seed.
pub fn record(guards: &[Guard], results: &[(usize, Found)]) -> Result<(), String> {
    let text = fs::read_to_string(table::FILE).map_err(|error| error.to_string())?;
    let mut entries: Vec<String> = text.split("\n\n").map(str::to_owned).collect();
    for (number, found) in results.iter().filter(|(_, found)| found.is_caught()) {
        let guard = &guards[*number];
        let is_entry = |entry: &&mut String| entry.lines().any(|line| line == guard.name);
        let Some(entry) = entries.iter_mut().find(is_entry) else { continue };
        let named: Vec<&String> = guard.tests.iter().filter(|test| found.names(test)).collect();
        let tests = if named.is_empty() { found.tests.iter().take(1).collect() } else { named };
        let stale = |line: &&str| {
            let line = line.trim_start();
            line.starts_with("test ")
                || line.starts_with("redundant ")
                || (line.starts_with("seed ") && found.seeds_run)
        };
        let mut lines: Vec<String> = entry.lines().filter(|line| !stale(line)).map(str::to_owned).collect();
        lines.extend(tests.into_iter().map(|test| format!("  test {test}")));
        lines.extend(found.seed.iter().map(|seed| format!("  seed {seed}")));
        *entry = lines.join("\n");
    }
    let mut text = entries.join("\n\n");
    if !text.ends_with('\n') {
        text.push('\n');
    }
    fs::write(table::FILE, text).map_err(|error| error.to_string())
}
