//! Checks the manual's links, its index and its length.

use std::path::{Path, PathBuf};

use super::{read, repository};

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let others = [
        "README.md",
        "SECURITY.md",
        ".github/CONTRIBUTING.md",
        ".github/command-routes.md",
        ".github/design-decisions.md",
        ".github/partner-effects.md",
        "consensus/pbft/README.md",
        "gateway/sim/README.md",
        "compat-tests/README.md",
    ];
    let mut broken = Vec::new();
    for page in pages(&repository().join("docs")).into_iter().chain(others.map(|it| repository().join(it))) {
        let text = read(&page);
        let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://")) {
            let (file, heading) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !file.exists() || !heading.is_empty() && !read(file).lines().filter_map(anchor).any(|it| it == heading) {
                broken.push(format!("{}: {target}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_index_has_every_page() {
    let docs = repository().join("docs");
    let index = read("docs/README.md");
    let mut missing = pages(&docs);
    missing.retain(|page| !index.contains(&format!("]({})", page.strip_prefix(&docs).unwrap().display())));
    assert_eq!(missing, [docs.join("README.md")]);
}

fn pages(path: &Path) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|entry| pages(&entry.unwrap().path())).collect(),
        Err(_) => Vec::from_iter(path.extension().is_some_and(|it| it == "md").then(|| path.to_owned())),
    }
}

/// What GitHub calls the heading in this line.
fn anchor(line: &str) -> Option<String> {
    let heading = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    Some(heading.chars().filter(|it| it.is_alphanumeric() || "-_".contains(*it)).collect())
}
