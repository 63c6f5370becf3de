//! This module is the catalogue of metrics, with their types and help texts.
//!
//! It is read from `docs/reference/metrics.md`, so that the manual and `# HELP` cannot differ.

use std::collections::BTreeMap;
use std::sync::LazyLock;

const MANUAL: &str = include_str!("../../../../docs/reference/metrics.md");

/// A row of the manual.
#[derive(Clone, Copy, Debug)]
pub(super) struct Metric {
    /// Prometheus' type.
    pub(super) kind: &'static str,
    pub(super) help: &'static str,
}

pub(super) fn find(name: &str) -> Option<Metric> {
    static METRICS: LazyLock<BTreeMap<&str, Metric>> = LazyLock::new(|| rows().collect());
    METRICS.get(name).copied()
}

fn rows() -> impl Iterator<Item = (&'static str, Metric)> {
    MANUAL.lines().filter(|line| line.starts_with("| `waybill_")).filter_map(|line| {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let ["", name, kind, _labels, help, ""] = cells[..] else { return None };
        Some((name.trim_matches('`'), Metric { kind, help }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::path::Path;

    /// Only test builds have it.
    const UNLISTED: &str = "waybill_misdeeds_total";

    /// Collects the string literals that are a metric's name, each with the text before it.
    fn collect(folder: &Path, found: &mut Vec<(String, String)>) {
        for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                collect(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let source = std::fs::read_to_string(&path).unwrap();
                let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
                for (at, _) in source.match_indices("\"waybill_") {
                    let name = source[at + 1..].split(['"', '{', ' ']).next().unwrap();
                    let before = source[..at].trim_end().rsplit([' ', ':', '.', '\n']).next().unwrap();
                    let is_name = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
                    found.extend((is_name && name != UNLISTED).then(|| (name.to_owned(), before.to_owned())));
                }
            }
        }
    }

    /// The folders of all crates, so that the metrics of a new crate are found too.
    fn workspace_members() -> impl Iterator<Item = &'static str> {
        let (_, members) = include_str!("../../../../Cargo.toml").split_once("\nmembers = [").unwrap();
        members.split_once(']').unwrap().0.split('"').skip(1).step_by(2)
    }

    #[test]
    fn the_manual_lists_exactly_the_metrics_in_the_sources() {
        let mut found = Vec::new();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for member in workspace_members().filter(|it| !it.starts_with("compat-tests") && *it != "gateway/sim") {
            collect(&root.join(member).join("src"), &mut found);
        }
        let used: BTreeSet<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
        let listed: BTreeSet<&str> = rows().map(|(name, _)| name).collect();
        assert_eq!(listed.len(), rows().count(), "a metric has two rows");
        let unlisted: Vec<_> = used.difference(&listed).collect();
        let unused: Vec<_> = listed.difference(&used).collect();
        assert!(unlisted.is_empty(), "add a row of four cells to docs/reference/metrics.md for {unlisted:#?}");
        assert!(unused.is_empty(), "docs/reference/metrics.md lists metrics that no source has: {unused:#?}");
        for (name, before) in &found {
            let Metric { kind, help } = find(name).unwrap();
            let kinds = match before.trim_start_matches('(') {
                "counter!(" => &["counter"][..],
                "gauge!(" => &["gauge"],
                "histogram!(" => &["histogram", "summary"],
                _ => &["counter", "gauge", "histogram", "summary"],
            };
            assert!(kinds.contains(&kind), "the type of {name} is one of {kinds:?}, not {kind}");
            assert!(help.ends_with('.') && !help.contains("]("), "the help of {name} must be sentences without links");
        }
    }
}
