//! These tests build a company's PKI with `openssl`. Each case is checked by both `openssl verify -crl_check_all` and
//! the node.

use super::super::trust::{self, ClientAuth, Settings, Trust};
use super::*;
use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

const CONFIG: &str = "
[ca]
default_ca = own
[own]
database = index
default_md = sha256
[req]
distinguished_name = empty
[empty]
[authority]
basicConstraints = critical,CA:TRUE
keyUsage = keyCertSign,cRLSign
[pinned]
basicConstraints = critical,CA:TRUE
[no_lists]
basicConstraints = critical,CA:TRUE
keyUsage = keyCertSign
[client]
basicConstraints = CA:FALSE
[client_of_one]
crlDistributionPoints = URI:http://pki.example/one
[client_of_relative]
crlDistributionPoints = relative_point
[relative_point]
relativename = relative_name
[relative_name]
CN = one
[client_of_some_reasons]
crlDistributionPoints = reasons_point
[reasons_point]
fullname = URI:http://pki.example/one
reasons = keyCompromise
[usual]
authorityKeyIdentifier = keyid
[by_serial]
authorityKeyIdentifier = issuer:always
[critical]
1.2.3.4 = critical,ASN1:NULL
[delta]
2.5.29.27 = critical,ASN1:INTEGER:1
[one]
issuingDistributionPoint = critical,fullname:URI:http://pki.example/one
[two]
issuingDistributionPoint = critical,fullname:URI:http://pki.example/two
[relative]
issuingDistributionPoint = critical,@relative_point
[users]
issuingDistributionPoint = critical,onlyuser:TRUE
[authorities]
issuingDistributionPoint = critical,onlyCA:TRUE
[reasons]
issuingDistributionPoint = critical,onlysomereasons:keyCompromise
[indirect]
issuingDistributionPoint = critical,indirectCRL:TRUE
";

/// A file, its subject, its issuer, and its section of [`CONFIG`] with further options.
const CERTIFICATES: &[(&str, &str, &str, &str)] = &[
    ("root", "Root", "", "authority"),
    ("old", "Issuing", "root", "authority"),
    ("new", "Issuing", "root", "authority"),
    ("old-again", "Issuing", "root", "authority -key old.key"),
    ("old-sha1", "Issuing", "root", "authority -key old.key -sha1"),
    ("shouting", "ISSUING", "root", "authority -key old.key"),
    ("branch", "Branch", "root", "authority"),
    ("office", "Office", "branch", "authority"),
    ("brief", "Brief", "root", "authority -days 1"),
    ("mute", "Mute", "root", "no_lists"),
    ("brief-root", "Root", "", "authority -key root.key -days 1"),
    ("root-again", "Root", "", "authority -key root.key"),
    ("pinned", "Pinned", "root", "pinned"),
    ("new-root", "Root", "", "authority"),
    ("link", "Root", "root", "authority -key new-root.key"),
    ("rsa", "Rsa", "root", "authority -newkey rsa:2048"),
    ("of-root", "a", "root", "client"),
    ("of-new-root", "a", "new-root", "client"),
    ("of-old", "a", "old", "client"),
    ("of-new", "a", "new", "client"),
    ("leaver", "a", "new", "client"),
    ("of-branch", "a", "branch", "client"),
    ("of-office", "a", "office", "client"),
    ("of-brief", "a", "brief", "client"),
    ("of-pinned", "a", "pinned", "client"),
    ("of-mute", "a", "mute", "client"),
    ("of-rsa", "a", "rsa", "client"),
    ("of-one", "a", "old", "client_of_one"),
    ("of-relative", "a", "old", "client_of_relative"),
    ("of-reasons", "a", "old", "client_of_some_reasons"),
];

const EARLIER: &str = "-crlexts usual -crl_lastupdate 20200101000000Z";
const OVERDUE: &str = "-crlexts usual -crl_lastupdate 20220101000000Z -crl_nextupdate 20220201000000Z";

/// A file, its signer, what it revokes, and options. Without `-crlexts` and reasons, a list is of version 1.
const LISTS: &[(&str, &str, &[&str], &str)] = &[
    ("root", "root", &[], "-crlexts usual"),
    ("root-branch", "root", &["branch"], "-crlexts usual"),
    ("root-pinned", "root", &["pinned"], "-crlexts usual"),
    ("pinned", "pinned", &[], "-crlexts usual"),
    ("root-old", "root", &["old"], "-crlexts usual"),
    ("root-weak", "root", &["brief", "old-sha1"], "-crlexts usual"),
    ("root-sha1", "root", &["brief"], "-crlexts usual -md sha1"),
    ("root-itself", "root", &["root"], "-crlexts usual"),
    ("root-overdue", "root", &[], OVERDUE),
    ("root-users", "root", &[], "-crlexts users"),
    ("root-authorities", "root", &[], "-crlexts authorities"),
    ("new-root", "new-root", &[], "-crlexts usual"),
    ("old", "old", &[], "-crlexts usual"),
    ("old-revoking", "old", &["of-old", "of-one"], "-crlexts usual"),
    ("old-earlier", "old", &[], EARLIER),
    ("old-earlier-revoking", "old", &["of-old"], EARLIER),
    ("old-overdue", "old", &[], OVERDUE),
    ("old-overdue-revoking", "old", &["of-old"], OVERDUE),
    ("old-future", "old", &[], "-crlexts usual -crl_lastupdate 20980101000000Z"),
    ("old-day", "old", &[], "-crlexts usual -crl_lastupdate 20220131000000Z -crl_nextupdate 20220201000000Z"),
    ("old-week", "old", &[], "-crlexts usual -crl_lastupdate 20220125000000Z -crl_nextupdate 20220201000000Z"),
    ("old-hold", "old", &["of-old -crl_hold holdInstructionReject"], "-crlexts usual"),
    ("old-lifted", "old", &["of-old -crl_reason removeFromCRL"], "-crlexts usual"),
    ("old-v1", "old", &[], ""),
    ("old-v1-revoking", "old", &["of-old"], ""),
    ("old-by-serial", "old", &[], "-crlexts by_serial"),
    ("old-critical", "old", &[], "-crlexts critical"),
    ("old-delta", "old", &[], "-crlexts delta"),
    ("old-one", "old", &[], "-crlexts one"),
    ("old-one-revoking", "old", &["of-one"], "-crlexts one"),
    ("old-two", "old", &[], "-crlexts two"),
    ("old-relative", "old", &[], "-crlexts relative"),
    ("old-users", "old", &[], "-crlexts users"),
    ("old-authorities", "old", &[], "-crlexts authorities"),
    ("old-reasons", "old", &[], "-crlexts reasons"),
    ("old-indirect", "old", &[], "-crlexts indirect"),
    ("shouting", "shouting", &["of-old"], "-crlexts usual"),
    ("new", "new", &["leaver"], "-crlexts usual"),
    ("new-v1", "new", &[], ""),
    ("new-by-serial", "new", &[], "-crlexts by_serial"),
    ("branch", "branch", &[], "-crlexts usual"),
    ("office", "office", &[], "-crlexts usual"),
    ("brief", "brief", &[], "-crlexts usual"),
    ("mute", "mute", &[], "-crlexts usual"),
    ("rsa", "rsa", &[], "-crlexts usual -md sha512"),
];

const ADMITTED: &str = "admitted";
const REVOKED: &str = "the certificate is revoked";

/// The trust store, the lists, what the client sends, and a part of the node's verdict.
const CASES: &[(&str, &str, &str, &str)] = &[
    ("root", "root", "of-root", ADMITTED),
    ("root", "root old", "of-old old", ADMITTED),
    ("root", "root old-revoking", "of-old old", REVOKED),
    ("root rsa", "root rsa", "of-rsa", ADMITTED),
    // A revoked CA, wherever its certificate comes from.
    ("root branch", "root branch", "of-branch", ADMITTED),
    ("root branch", "root-branch branch", "of-branch", "CN=Branch is revoked"),
    ("branch root", "root-branch branch", "of-branch branch root", "CN=Branch is revoked"),
    ("root", "root-branch branch", "of-branch branch", "CN=Branch is revoked"),
    ("root branch office", "root branch office", "of-office", ADMITTED),
    ("root branch office", "root-branch branch office", "of-office", "CN=Branch is revoked"),
    ("root branch", "root-branch branch office", "of-office office", "CN=Branch is revoked"),
    ("root old branch", "root-branch old branch", "of-old", ADMITTED),
    ("root", "root-itself", "of-root", "CN=Root is revoked"),
    // A CA that is renewed with a new key.
    ("root old new", "root old new", "of-old", ADMITTED),
    ("root old new", "root old new", "of-new", ADMITTED),
    ("root new old", "new old root", "of-old", ADMITTED),
    ("root old new", "root old new", "leaver", REVOKED),
    ("root", "root old new", "leaver old new", REVOKED),
    ("root old new", "root old", "of-new", "no list from CN=Issuing"),
    ("root old new", "root-old old new", "of-old", "CN=Issuing is revoked"),
    ("root old new", "root-old old new", "of-new", ADMITTED),
    ("root old new", "root old-by-serial new-by-serial", "of-new", ADMITTED),
    ("root old new", "root old-v1 new-v1", "of-old", ADMITTED),
    ("root old new", "root old-v1 new-v1", "of-new", "signed with another key"),
    // With the same key.
    ("root old-again", "root-old old", "of-old old", ADMITTED),
    ("root old", "root-old old", "of-old old-again", "CN=Issuing is revoked"),
    ("root old old-again", "root-old old", "of-old", "CN=Issuing is revoked"),
    ("root old-again old", "root-old old", "of-old", ADMITTED),
    ("root old-again", "root old-by-serial", "of-old", "no list from CN=Issuing"),
    // A root that is renewed.
    ("root new-root", "root new-root", "of-new-root", ADMITTED),
    ("root new-root", "new-root root", "of-root", ADMITTED),
    ("root", "root new-root", "of-new-root link", ADMITTED),
    ("root pinned", "root pinned", "of-pinned", ADMITTED),
    ("root-again pinned", "root-pinned pinned", "of-pinned", "CN=Pinned is revoked"),
    ("root link", "root", "of-new-root", ADMITTED),
    ("brief-root root", "root", "of-root", ADMITTED),
    ("brief-root", "root", "of-root", "has expired"),
    ("root brief", "root brief", "of-brief", "has expired"),
    // Every CA needs a current list.
    ("root old", "old", "of-old", "no list from CN=Root"),
    ("root old", "root", "of-old", "no list from CN=Issuing"),
    ("root old", "root old-overdue", "of-old", "CN=Issuing in ssl.crl.location is past"),
    ("root old", "root-overdue old", "of-old", "CN=Root in ssl.crl.location is past"),
    ("root old", "root old-future", "of-old", "not valid yet"),
    ("root mute", "root mute", "of-mute", "lacks cRLSign"),
    // Which of several decides.
    ("root old", "root old-earlier old-revoking", "of-old", REVOKED),
    ("root old", "root old-revoking old-earlier", "of-old", REVOKED),
    ("root old", "root old-earlier-revoking old", "of-old", ADMITTED),
    ("root old", "root old-future old-revoking", "of-old", REVOKED),
    ("root old", "root old-overdue old-earlier", "of-old", ADMITTED),
    ("root old", "root old-revoking old", "of-old", REVOKED),
    ("root old", "root old old-revoking", "of-old", ADMITTED),
    ("root old", "root old-critical old-earlier", "of-old", ADMITTED),
    // What a list says.
    ("root old", "root old-v1", "of-old", ADMITTED),
    ("root old", "root old-v1-revoking", "of-old", REVOKED),
    ("root old", "root old-hold", "of-old", REVOKED),
    ("root old", "root old-lifted", "of-old", ADMITTED),
    ("root old", "root old-critical", "of-old", "critical extension"),
    ("root old", "root old-earlier shouting", "of-old", REVOKED),
    // What it covers.
    ("root old", "root old-two old-one", "of-one", ADMITTED),
    ("root old", "root old-two old-one-revoking", "of-one", REVOKED),
    ("root old", "root old-revoking", "of-one", REVOKED),
    ("root old", "root old-two", "of-one", "no list"),
    ("root old", "root old-one", "of-old", "no list"),
    ("root old", "root old-relative", "of-relative", ADMITTED),
    ("root old", "root old-relative", "of-one", "no list"),
    ("root old", "root old", "of-reasons", "no list"),
    ("root old", "root-authorities old-users", "of-old", ADMITTED),
    ("root old", "root old-authorities", "of-old", "no list"),
    ("root", "root-users", "of-root", "no list from CN=Root"),
    ("root old", "root old-reasons", "of-old", "no list"),
    ("root old", "root old-indirect", "of-old", "no list"),
    ("root old", "root old-indirect old-reasons old-earlier", "of-old", ADMITTED),
];

struct Pki {
    dir: tempfile::TempDir,
    /// When the certificates for one day have expired.
    later: UnixTime,
}

impl Pki {
    /// With those of [`CERTIFICATES`] and [`LISTS`] whose names pass.
    fn new(is_needed: impl Fn(&str) -> bool) -> Self {
        let later = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + 2 * 86_400));
        let pki = Pki { dir: tempfile::tempdir().unwrap(), later };
        fs::write(pki.dir.path().join("config"), CONFIG).unwrap();
        for (file, subject, issuer, options) in CERTIFICATES.iter().filter(|it| is_needed(it.0)) {
            let key = if options.contains("key ") { "" } else { "-newkey ec -pkeyopt ec_paramgen_curve:P-256" };
            let issuer =
                if issuer.is_empty() { String::new() } else { format!("-CA {issuer}.crt -CAkey {issuer}.key") };
            let serial = if *options == "pinned" { ",issuer:always" } else { "" };
            let days = if options.contains("-days") { "" } else { "-days 30" };
            pki.make(&format!(
                "req -x509 -config config -noenc {key} {days} -keyout {file}.key -out {file}.crt -subj /CN={subject} {issuer} \
                 -addext subjectKeyIdentifier=hash -addext authorityKeyIdentifier=keyid:always{serial} -extensions {options}"
            ));
        }
        for (file, signer, revoked, options) in LISTS.iter().filter(|it| is_needed(it.0)) {
            fs::write(pki.dir.path().join("index"), "").unwrap();
            fs::write(pki.dir.path().join("index.attr"), "unique_subject = no").unwrap();
            let ca = format!("ca -config config -cert {signer}.crt -keyfile {signer}.key");
            for entry in *revoked {
                let (certificate, reason) = entry.split_once(' ').unwrap_or((entry, ""));
                pki.make(&format!("{ca} -revoke {certificate}.crt {reason}"));
            }
            let dates = [("-crl_lastupdate", "20210101000000Z"), ("-crl_nextupdate", "20990101000000Z")];
            let dates =
                dates.map(|(name, date)| if options.contains(name) { String::new() } else { format!("{name} {date}") });
            pki.make(&format!("{ca} -gencrl -out {file}.crl {} {options}", dates.join(" ")));
        }
        pki
    }

    fn openssl(&self, words: &str) -> Output {
        let run = Command::new("openssl").args(words.split_whitespace()).current_dir(&self.dir).output();
        run.expect("this test needs the program openssl, of version 3")
    }

    fn make(&self, words: &str) {
        let output = self.openssl(words);
        assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn join(&self, to: &str, names: &str, extension: &str) -> std::path::PathBuf {
        let read = |name| fs::read_to_string(self.dir.path().join(format!("{name}.{extension}"))).unwrap();
        fs::write(self.dir.path().join(to), names.split(' ').map(read).collect::<String>()).unwrap();
        self.dir.path().join(to)
    }

    fn trust(&self, store: &str, lists: &str, tolerates_gaps: bool) -> Result<Trust, String> {
        let authorities = Some(self.join("store", store, "crt"));
        let revocations = Some(self.join("lists", lists, "crl"));
        let settings =
            Settings { on_ssl: ClientAuth::Required, authorities, revocations, tolerates_gaps, ..Settings::default() };
        settings.load().map_err(|(_, reason)| reason)
    }

    fn verdict(&self, trust: &Trust, sent: &str) -> String {
        let sent = keystore::authorities(&self.join("sent", sent, "crt")).unwrap();
        trust.verify(&sent[0], &sent[1..], self.later).map_or_else(|error| trust::reason(&error), |()| ADMITTED.into())
    }
}

#[test]
fn the_verdict_is_that_of_openssl() {
    let pki = Pki::new(|_| true);
    let mut wrong = Vec::new();
    for (store, lists, sent, expected) in CASES {
        let ours = pki.verdict(&pki.trust(store, lists, false).unwrap(), sent);
        let theirs = pki.openssl(&format!(
            "verify -crl_check_all -attime {} -no-CApath -no-CAstore -CAfile store -CRLfile lists -untrusted sent sent",
            pki.later.as_secs()
        ));
        if theirs.status.success() != (ours == ADMITTED) || !ours.contains(expected) {
            wrong.push(format!(
                "{store} | {lists} | {sent}: {ours}; openssl: {}",
                String::from_utf8_lossy(&theirs.stderr)
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn gaps_are_announced_and_can_be_tolerated() {
    let needed = "root old of-old of-one root-old old-overdue old-overdue-revoking old-earlier old-revoking old-delta";
    let pki = Pki::new(|name| needed.split(' ').any(|it| it == name));
    for (store, lists, tolerates_gaps, verdict, warning) in [
        ("root old", "root old old-overdue", false, ADMITTED, ""),
        ("root old", "old", false, "no list", "no list from CN=Root, so its clients are refused"),
        ("root old", "root old-overdue", false, "is past", "CN=Issuing that is past its next update, so its clients"),
        ("old", "old", false, ADMITTED, "a revocation of CN=Issuing would not be noticed"),
        ("root old", "old", true, ADMITTED, ""),
        ("root old", "old-overdue", true, ADMITTED, "past its next update: fetch"),
        ("root old", "old-earlier old-overdue-revoking", true, REVOKED, ""),
        ("root old", "old old-revoking", true, REVOKED, ""),
        ("root old", "root-old old", true, "CN=Issuing is revoked", ""),
        ("root old", "root", true, "no list from CN=Issuing", ""),
    ] {
        let trust = pki.trust(store, lists, tolerates_gaps).unwrap();
        let found = pki.verdict(&trust, "of-old");
        let warnings = trust.warnings.join("\n");
        assert!(found.contains(verdict), "{store} | {lists}: {found}");
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{store} | {lists}: {warnings}"
        );
    }
    assert!(pki.trust("root old", "root old old-delta", false).unwrap_err().contains("delta"));
}

#[test]
fn an_authority_without_a_usable_list_gets_a_warning() {
    let needed = "root old new leaver mute old-v1 old-critical old-indirect";
    let pki = Pki::new(|name| needed.split(' ').any(|it| it == name));
    for (store, lists, expected) in [
        ("root old", "root old-critical", "critical extension"),
        ("root old", "root old-indirect", "no list from CN=Issuing"),
        ("root new", "root old-v1", "signed with another key"),
        ("root mute", "root mute", "lacks cRLSign"),
    ] {
        for tolerates_gaps in [false, true] {
            let warnings = pki.trust(store, lists, tolerates_gaps).unwrap().warnings.join("\n");
            assert!(warnings.contains(expected), "{store} | {lists}: {warnings}");
        }
    }
    assert!(pki.trust("root old", "root old-indirect old", false).unwrap().warnings.is_empty());
}

#[test]
fn the_notice_of_a_lists_end_grows_with_its_validity() {
    const FEBRUARY_2022: u64 = 1_643_673_600;
    const JANUARY_2099: u64 = 4_070_908_800;
    let pki = Pki::new(|name| ["root", "old", "old-day", "old-week", "old-future"].contains(&name));
    for (lists, expected) in [
        ("root old-day", FEBRUARY_2022 - 72 * 60),
        ("root old-week", FEBRUARY_2022 - 7 * 72 * 60),
        ("root old-day old", JANUARY_2099 - 14 * 86_400),
        ("root old-day old-future", FEBRUARY_2022 - 72 * 60),
    ] {
        assert_eq!(pki.trust("root old", lists, false).unwrap().renewal_unix_s(), Some(expected), "{lists}");
        assert_eq!(pki.trust("root old", lists, true).unwrap().renewal_unix_s(), None, "{lists}");
    }
}

#[test]
fn a_defective_authority_of_the_store_is_announced_or_tolerated_unless_revoked() {
    let pki = Pki::new(|_| true);
    for (store, lists, sent, tolerant_verdict, strict_warning) in [
        ("root brief", "root brief", "of-brief", ADMITTED, "CN=Brief in ssl.truststore.location has expired"),
        ("root brief", "root-weak brief", "of-brief", "CN=Brief is revoked", "has expired"),
        ("root brief", "root-sha1 brief", "of-brief", "unsupported algorithm", "has expired"),
        ("root old-sha1", "root old", "of-old", ADMITTED, "SHA-1"),
        ("root old-sha1", "root-sha1 old", "of-old", ADMITTED, "SHA-1"),
        ("root old-sha1", "root-weak old", "of-old", "CN=Issuing is revoked", "SHA-1"),
        ("root old-sha1", "root old-revoking", "of-old", REVOKED, "SHA-1"),
        ("root old-sha1 old", "root-weak old", "of-old", ADMITTED, ""),
        ("root mute", "root mute", "of-mute", ADMITTED, "lacks cRLSign"),
        ("root", "root mute", "of-mute mute", "lacks cRLSign", ""),
        ("root", "root brief", "of-brief brief", "has expired", ""),
        ("brief-root", "root", "of-root", ADMITTED, "CN=Root in ssl.truststore.location has expired"),
        ("brief-root root", "root", "of-root", ADMITTED, ""),
    ] {
        let verdict = pki.verdict(&pki.trust(store, lists, true).unwrap(), sent);
        assert!(verdict.contains(tolerant_verdict), "{store} | {lists}: {verdict}");
        let authorities = keystore::authorities(&pki.join("store", store, "crt")).unwrap();
        let strict = Revocations::load(&authorities, &pki.join("lists", lists, "crl"), true).unwrap();
        let warnings = strict.warnings(pki.later).join("\n");
        assert!(warnings.contains(strict_warning), "{store} | {lists}: {warnings}");
        assert_eq!(warnings.is_empty(), strict_warning.is_empty(), "{store} | {lists}: {warnings}");
    }
}

#[test]
fn no_damaged_list_admits_a_revoked_client() {
    let pki = Pki::new(|name| ["root", "old", "of-old", "old-v1-revoking"].contains(&name));
    let [store, own] = ["old", "of-old"].map(|name| keystore::authorities(&pki.join("file", name, "crt")).unwrap());
    let file = pki.join("file", "old-v1-revoking", "crl");
    let list = CertificateRevocationListDer::from_pem_file(&file).unwrap().to_vec();
    let verdict = |bytes: &[u8]| {
        fs::write(&file, bytes).unwrap();
        Revocations::load(&store, &file, true).ok().map(|it| it.check(&own[0], &[], pki.later))
    };
    assert_eq!(verdict(&list), Some(Err(Objection::Revoked)));
    for at in 0..list.len() {
        assert_eq!(verdict(&list[..at]), None);
        for bit in [1, 0x20, 0x80] {
            let mut changed = list.clone();
            changed[at] ^= bit;
            assert_ne!(verdict(&changed), Some(Ok(())), "byte {at}");
        }
    }
}

#[test]
fn no_damaged_certificate_causes_a_panic() {
    let names = ["root", "old", "pinned", "of-one", "of-relative", "of-reasons"];
    let pki = Pki::new(|name| names.contains(&name));
    let is_read = |bytes: &[u8]| Certificate::parse(&CertificateDer::from(bytes)).is_ok();
    for certificate in keystore::authorities(&pki.join("file", &names.join(" "), "crt")).unwrap() {
        let bytes = certificate.to_vec();
        assert!(is_read(&bytes));
        for at in 0..bytes.len() {
            assert!(!is_read(&bytes[..at]), "{at} bytes");
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[at] ^= 1u8 << bit;
                is_read(&changed);
            }
        }
    }
}
