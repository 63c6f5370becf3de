//! `waybill receipt genesis` writes the genesis file that is handed on with receipts, and says whom it names.

use super::saved;
use crate::cli::output::{self, remark};
use crate::cli::{CliError, DirArgument, Output};
use serde_json::json;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use waybill_ledger::genesis::{Agreement, Genesis};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Arguments {
    /// The genesis file to start from, such as that of an older receipt archive. By default, that of your node.
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    genesis: Option<PathBuf>,
    #[command(flatten)]
    dir: DirArgument,
    /// The file to write.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

pub(super) fn run(Arguments { genesis, dir, output }: &Arguments, out: &Output) -> Result<(), CliError> {
    let whole = Agreement::load(&dir.genesis(genesis.as_deref())?)?;
    let handed_on = whole.for_receipts(whole.changes())?;
    let text = handed_on.to_json();
    check_replaceable(output, &text)?;
    let written = output::create(output, output::FOR_ALL).and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| CliError::Unwritable(output.clone(), error))?;
    saved(&format!("genesis of the network {}", whole.genesis.name), text.len() as u64, output, out)?;

    let founders = Vec::from_iter(handed_on.genesis.organisations.iter().map(|org| org.id.as_str()));
    let newcomers = Vec::from_iter(handed_on.newcomers().into_iter().map(|org| org.as_str()));
    let others = match newcomers.is_empty() {
        true => String::new(),
        false => format!(" For receipts from before rules 0.3, it also names: {}.", newcomers.join(", ")),
    };
    let names = format!("It names the founders: {}.{others} It names nobody else.", founders.join(", "));
    if output::is_stdout(output) {
        remark(&names);
        return Ok(());
    }
    out.fields(json!({ "founders": founders, "others": newcomers }));
    out.say(names)
}

/// Refuses to replace another genesis file. A node needs all the changes in its own to find the others, and an
/// archive's is covered by checksums.
fn check_replaceable(output: &Path, text: &str) -> Result<(), CliError> {
    let is_genesis = !output::is_stdout(output) && output.is_file() && Genesis::load(output).is_ok();
    if is_genesis && !fs::read(output).is_ok_and(|found| found == text.as_bytes()) {
        return Err(CliError::file(
            output,
            "it is a genesis file that a node or an archive may need: name a new file with -o",
        ));
    }
    Ok(())
}
