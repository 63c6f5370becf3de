//! Tests the receipts' test vectors as certificates.
//!
//! A forged receipt cannot be exported as a certificate, so it is inserted into the page of a valid one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use ring::digest::{SHA256, digest};
use ring::signature::Ed25519KeyPair;
use serde_json::Value;
use tempfile::TempDir;
use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{binary, command, release};

use super::browsers::{GOOD, REFUSED, REPLACED, open, verdict};
use super::{PYTHON_VERIFIER, edits};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/receipt/vectors");

/// A network's vectors, and a directory with its genesis file, which its founders have signed.
pub struct Signed {
    vectors: PathBuf,
    directory: TempDir,
}

impl Signed {
    /// Of a network in which each root's seed is its organisation's name.
    pub fn of(network: &str) -> Self {
        let signed = Signed { vectors: Path::new(FOLDER).join(network), directory: TempDir::new().unwrap() };
        let mut genesis: Value =
            serde_json::from_slice(&fs::read(signed.vectors.join("genesis.json")).unwrap()).unwrap();
        // The first frame of a binary receipt begins with the network's id.
        let network = signed.receipt(&signed.names("valid.")[0])[19 + 4..][..32].to_vec();
        let consent = digest(&SHA256, &[&b"waybill-consent-v1\0"[..], &network].concat());
        for founder in genesis["organisations"].as_array().unwrap().clone() {
            let name = founder["id"].as_str().unwrap();
            let root = Ed25519KeyPair::from_seed_unchecked(format!("{name:\0<32}").as_bytes()).unwrap();
            genesis["signatures"][name] = hex(root.sign(consent.as_ref()).as_ref()).into();
        }
        fs::write(signed.path("genesis.json"), genesis.to_string()).unwrap();
        signed
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn receipt(&self, name: &str) -> Vec<u8> {
        fs::read(self.vectors.join(format!("{name}.receipt"))).unwrap()
    }

    /// It is also left in the file `page.html`.
    pub fn certificate(&self, name: &str) -> String {
        self.convert(name, &self.path("genesis.json")).expect_success(name);
        fs::read_to_string(self.path("page.html")).unwrap()
    }

    fn convert(&self, name: &str, genesis: &Path) -> Finished {
        let mut convert = binary::command(&["receipt", "certificate", "-o", "page.html", "--genesis"]);
        convert.arg(genesis).arg(self.vectors.join(format!("{name}.receipt")));
        command::run(convert.current_dir(&self.directory), b"", LIMIT)
    }

    /// The binary vectors that begin with this.
    fn names(&self, start: &str) -> Vec<String> {
        let files = fs::read_dir(&self.vectors).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let names = files.filter_map(|file| Some(file.strip_suffix(".receipt")?.to_owned()));
        let names: Vec<_> = names.filter(|name| name.starts_with(start) && !name.ends_with(".v1")).collect();
        assert!(!names.is_empty(), "no vector begins with {start}");
        names
    }
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn from_hex(digits: &str) -> Vec<u8> {
    (0..digits.len()).step_by(2).map(|start| u8::from_str_radix(&digits[start..start + 2], 16).unwrap()).collect()
}

/// The script accepts every valid vector in the command's words, and refuses those that forge content, a receiver's
/// signature or a key.
pub fn check_in(browser: &Browser, checker: &Path) {
    let older = Signed::of("roots");
    let newer = Signed::of("two-signatures");
    let single = Signed::of("record-roots");
    let mut said = String::new();
    for signed in [&older, &newer, &single] {
        for name in signed.names("valid.") {
            signed.certificate(&name);
            open(browser, &signed.path("page.html"));
            let shown = verdict(browser);
            assert!(shown.contains("are genuine") && !shown.contains(REPLACED), "{name}: {shown}");
            assert!(
                !shown.contains(GOOD) || signed.vectors != older.vectors,
                "{name} has no receiver's signature for content"
            );
            said += &shown;
        }
    }
    for text in [
        "under older rules, and only for offsets",
        "as it was first sent",
        "do not prove that all of exactly this arrived",
        "of which this file discloses nothing",
    ] {
        assert!(said.contains(text), "{text}");
    }

    for (signed, valid, forged, reason) in [
        (&older, "valid.records.v3", "content.another-", "its content is not what acme signed"),
        (&older, "valid.records.v3", "content.without-its-key", "its content is not what acme signed"),
        (&older, "valid.certified-key.v2", "key.invented-in-a-step", "a root has certified"),
        (&older, "valid.certified-key.v2", "key.invented-root", "a root has certified"),
        (&newer, "valid.first-history.v3", "commitment.", "for this content"),
        (&single, "valid.one-record.v4", "records.", "records"),
        (
            &single,
            "valid.one-record.v4",
            "records.only-the-sender",
            "does not show that globex signed for these records",
        ),
        (&single, "valid.one-record.v4", "malformed.", "unknown tag 2"),
    ] {
        let page = signed.certificate(valid);
        for name in signed.names(forged) {
            fs::write(signed.path("forged.html"), edits::with_block(&page, "receipt", &signed.receipt(&name))).unwrap();
            open(browser, checker);
            browser.choose("Drop a certificate", signed.path("forged.html").to_str().unwrap());
            let shown = verdict(browser);
            assert!(
                shown.contains(REFUSED) && shown.contains(reason) && !shown.contains("Fingerprint"),
                "{name}: {shown}"
            );
        }
    }
}

#[test]
fn a_receipt_that_no_browser_could_check_makes_no_certificate() {
    let signed = Signed::of("roots");
    for (name, genesis, reason) in [
        ("valid.records.v3", signed.vectors.join("genesis.json"), "the root of acme has not signed this genesis file"),
        ("content.another-salt.v3", signed.path("genesis.json"), "proves nothing"),
    ] {
        let refused = signed.convert(name, &genesis);
        assert!(refused.status.code() == Some(1) && refused.stderr.contains(reason), "{refused:?}");
    }
    let older = Signed::of("old-rules");
    assert!(older.convert("valid.own-key.v2", &older.path("genesis.json")).stderr.contains("from rules 0.3 on"));
    assert!(!signed.path("page.html").exists() && !older.path("page.html").exists());
}

#[test]
#[ignore = "needs Chromium, Python, git and the repository's history; slow: builds earlier releases"]
fn every_verifier_takes_a_certificate_from_0_4() {
    let signed = Signed::of("two-signatures");
    fs::write(signed.path("order.receipt"), signed.receipt("valid.first-history.v3")).unwrap();
    let run = |program: &Path, words: &[&str]| {
        let mut started = Command::new(program);
        command::run(started.args(words).current_dir(signed.path("")), b"", LIMIT).expect_success(words[1])
    };
    run(
        &release::FOURTH.binary(),
        &["receipt", "certificate", "order.receipt", "--genesis", "genesis.json", "-o", "old.html"],
    );

    let verified = run(binary::waybill(), &["receipt", "verify", "old.html", "--genesis", "genesis.json"]);
    assert!(verified.stderr.contains("PAGE NOT CHECKED"), "{verified:?}");
    run(Path::new("python3"), &["-S", "-B", PYTHON_VERIFIER, "old.html", "--genesis", "genesis.json"]);
    run(binary::waybill(), &["receipt", "checker", "-o", "checker.html"]);
    let browser = Browser::start();
    open(&browser, &signed.path("checker.html"));
    browser.choose("Drop a certificate", signed.path("old.html").to_str().unwrap());
    browser.wait_for(GOOD);
    browser.wait_for("globex received");
}

#[test]
#[ignore = "needs Node.js"]
fn the_checkers_own_tests_pass() {
    command::require(&["node", "--version"], "Node.js");
    for (network, vector, tests) in
        [("two-signatures", "valid.signed-for.v3", "."), ("record-roots", "valid.one-record.v4", "no changed byte")]
    {
        let signed = Signed::of(network);
        signed.certificate(vector);
        let mut node = Command::new("node");
        node.args([
            "--test",
            "--test-name-pattern",
            tests,
            concat!(env!("CARGO_MANIFEST_DIR"), "/certificate/*.test.mjs"),
        ]);
        command::run(node.env("CERTIFICATE", signed.path("page.html")), b"", LIMIT).expect_success(vector);
    }
}
