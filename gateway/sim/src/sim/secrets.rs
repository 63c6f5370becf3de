//! Searches a member's disk, log, pages and traffic for anything that reveals another member.

use super::{Sim, organisation_of};
use crate::system::{disk, trace};
use serde_json::Value;
use std::path::Path;

/// The pages that describe a whole node.
const PAGES: [&str; 23] = [
    "/metrics",
    "/readyz",
    "/v1/access?format=json",
    "/v1/alerts?format=json",
    "/v1/audit?format=json",
    "/v1/cards",
    "/v1/contracts",
    "/v1/detector",
    "/v1/evidence",
    "/v1/hidden-members",
    "/v1/member-limits?format=json",
    "/v1/network",
    "/v1/partner-holds",
    "/v1/partners",
    "/v1/permissions",
    "/v1/rules?format=json",
    "/v1/status",
    "/",
    "/ui/access",
    "/ui/alerts",
    "/ui/holds",
    "/ui/network",
    "/ui/topics",
];

/// Something that a member must not find, with words for it.
pub type Secret = (String, Vec<u8>);

impl Sim {
    /// Has every machine that is added from now on keep what it receives over TLS.
    pub fn record_traffic(&mut self) {
        self.records_traffic = true;
    }

    /// An organisation's name, which is also its machines' address, and its keys in binary and in hexadecimal.
    pub fn identifiers(&mut self, organisation: &str) -> Vec<Secret> {
        let changes: Value = serde_json::from_str(&self.get(organisation, "/v1/network")).expect("JSON");
        let own = changes.as_array().into_iter().flatten().filter(|it| it["organisation"]["id"] == organisation);
        let mut found = vec![(format!("the name {organisation}"), organisation.as_bytes().to_vec())];
        for change in own {
            let nodes = change["nodes"].as_array().into_iter().flatten().map(|node| &node["key"]);
            for key in nodes.chain([&change["organisation"]["root_key"]]) {
                let hex = key.as_str().expect("a key in hexadecimal");
                let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
                found.push((format!("{organisation}'s key {hex}"), (0..hex.len()).step_by(2).map(byte).collect()));
                found.push((format!("{organisation}'s key {hex} as text"), hex.as_bytes().to_vec()));
            }
        }
        assert!(found.len() > 1, "{organisation} does not list its own keys");
        found
    }

    /// Where a running node has any of these: on its disk, in its log, on its pages, or in what it has received over
    /// TLS. `files` are further ones to search.
    pub fn finds(&mut self, name: &str, secrets: &[Secret], files: &[&str]) -> Vec<String> {
        let traffic = self.machine(name).decrypted.lock().clone().expect("its traffic is recorded");
        let mut places =
            vec![("its traffic".to_owned(), traffic), ("its log".into(), trace::log_of(name).into_bytes())];
        for path in PAGES {
            let (status, page) = self.try_get(name, path).expect("the node answers");
            assert_ne!(status, 404, "{path}: {page}");
            places.push((path.to_owned(), page.into_bytes()));
        }
        let root = format!("{}.root", organisation_of(name));
        let below = [name, &root].into_iter().flat_map(|dir| disk::files_below(dir.as_ref()));
        for file in below.chain(files.iter().map(|file| Path::new(file).to_owned())) {
            places.extend(disk::extents(&file).into_iter().map(|(_, bytes)| (file.display().to_string(), bytes)));
        }

        let mut found = Vec::new();
        for (place, bytes) in &places {
            let there = secrets.iter().filter(|(_, secret)| memchr::memmem::find(bytes, secret).is_some());
            found.extend(there.map(|(what, _)| format!("{what} in {place}")));
        }
        found.dedup();
        found
    }
}
