//! Checks that the manual says what a partner can do with each ledger entry and each call between nodes.
//!
//! A developer who adds an entry or a call must add its row.

use super::read;

#[test]
fn every_ledger_entry_and_every_call_has_a_row() {
    let page = read(".github/partner-effects.md");
    for (heading, file, name) in [
        ("Entries of a partition", "ledger/types/src/entry.rs", "LedgerEntry"),
        ("Entries of the system ledger", "ledger/types/src/system.rs", "SystemChange"),
        ("Commands of the global ledger", "ledger/src/global/command.rs", "Command"),
        ("Calls between nodes", "consensus/links/src/protocol.rs", "Service"),
        ("Requests to a connector", "connector/src/wire.rs", "Route"),
    ] {
        let section = page.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
        let first_cells = section.lines().filter_map(|row| row.split('|').nth(1));
        let mut listed: Vec<&str> = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();

        let source = read(file);
        let (_, rest) = source.split_once(&format!("enum {name} {{\n")).expect(name);
        let lines = rest.lines().take_while(|line| *line != "}").map(str::trim_start);
        let variants = lines.filter(|line| line.starts_with(char::is_uppercase));
        let mut variants: Vec<&str> = variants.filter_map(|line| line.split(['(', ' ', ',']).next()).collect();

        listed.sort_unstable();
        variants.sort_unstable();
        assert_eq!(listed, variants, "{heading}");
    }
}
