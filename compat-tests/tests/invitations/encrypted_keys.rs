//! Tests keys that are encrypted under a secret that `age` decrypts.
//!
//! The tests go from an unencrypted directory through joins, approvals and a renewal to a restore, and also cover a
//! separate connector.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use waybill_compat_tests::companies::{KEY_COMMAND, Machine};
use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all, texts};
use waybill_compat_tests::organisations::{Organisations, free_port};
use waybill_compat_tests::s3::Key;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;
use waybill_compat_tests::{binary, command};

use crate::failures::separate_connector::{NODES, STORAGE};

const OF_NODE: &str = KEY_COMMAND.0;
const OF_ROOT: &str = "WAYBILL_ROOT_KEY_COMMAND";
const SEALED: (&str, &str) = ("waybill.sealing", "key-on-pull");
const WEBHOOK_SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n";

#[test]
#[ignore = "needs age"]
fn every_command_works_with_encrypted_keys_and_leaves_none_in_the_clear() {
    // Acme has run with plain keys of every kind.
    let mut acme = Machine::default();
    let s3 = format!("127.0.0.1:{}", free_port());
    acme.says(&format!("init acme {}", acme.flags(true)));
    let made = rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
    fs::write(acme.path("node/keystore.pem"), made.signing_key.serialize_pem() + &made.cert.pem()).unwrap();
    fs::write(acme.path("node/erp.secret"), WEBHOOK_SECRET).unwrap();
    let more = format!(
        "ssl.keystore.location = 'keystore.pem'\nweb.listener = '127.0.0.1:{}'\ns3.listener = '{s3}'\ns3.tls.enable = false\n\
         [webhooks.erp]\nurl = 'http://127.0.0.1:{}/'\nsecret.file = 'erp.secret'\n",
        free_port(),
        free_port()
    );
    let config = acme.path("node/node.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + &more).unwrap();
    acme.start();
    create_topic(&acme.kafka(), "lab", 1, &[SEALED]).expect("a new topic");
    produce_texts(&acme.kafka(), "lab", &["before"]);
    acme.kill();
    let plain: Vec<_> = listed(&acme, "plain").iter().map(|key| fs::read(acme.path(key)).unwrap()).collect();
    assert_eq!(plain.len(), 7, "three of the node, two of the root, the key store and the webhook's");

    let (command, secret) = age(&acme.path("a safe"));
    for (wrong, reason) in
        [("false", "has failed"), ("echo null", "not a valid secret"), ("openssl rand -hex 32", "each time")]
    {
        let refused = encrypt(&acme, "node", wrong);
        assert!(refused.stderr.contains(reason) && listed(&acme, "encrypted").is_empty(), "{refused:?}");
    }
    encrypt(&acme, "node", &command).expect_success("encrypting");
    assert!(!acme.says("config check node/node.toml").contains("not encrypted"));
    acme.start();
    produce_texts(&acme.kafka(), "lab", &["after"]);
    // The key that opens access keys is made on first use.
    wire::set_password(&acme.kafka(), "ann", Some("secret of ann"));
    let access_key = Key::create(&acme.kafka(), "ann");
    assert_eq!((listed(&acme, "encrypted").len(), listed(&acme, "plain").len()), (8, 0));

    // Globex's keys are never plain. Acme's node signs for it with the encrypted root.
    let mut globex = Machine::default();
    globex.variables = vec![(OF_NODE, age(&globex.path("safe")).0)];
    globex.says(&format!("join {} {}", acme.invite("globex"), globex.flags(false)));
    globex.variables.clear();
    globex.start();
    acme.trade("globex", &globex, "orders");
    assert_eq!((listed(&globex, "encrypted").len(), listed(&globex, "plain").len()), (5, 0));

    // The root goes offline, under a secret of its own.
    fs::rename(acme.path("node/root"), acme.path("root")).unwrap();
    let (root_command, root_secret) = age(&acme.path("another safe"));
    acme.variables = vec![(OF_NODE, command.clone())];
    encrypt(&acme, "root", &root_command).expect_success("changing the root's secret");
    acme.variables.clear();
    let initech = Machine::default();
    let joining = initech.spawn(&format!("join {} {}", acme.invite("initech"), initech.flags(false)));
    acme.shows("waybill approve initech ");
    acme.refuses("approve initech --root root", "root.pk8: it is encrypted under another secret");
    acme.variables = vec![(OF_ROOT, root_command.clone())];
    acme.says("approve initech --root root");
    joining.ends(0, "Joined");

    // A new key for the certificate.
    let renew = format!("node init --org acme --id 1 --keys node/keys --address {} --new-tls-key", acme.address());
    acme.refuses(&renew, "it is encrypted: set key.command or WAYBILL_KEY_COMMAND");
    acme.refuses("node init --org acme --id 1 --keys node/keys/next", "a new key must be encrypted");
    acme.variables.push((OF_NODE, command.clone()));
    acme.says(&renew);
    acme.says("org admit request.json --root root -o node/keys");
    acme.variables.clear();
    // The node does not ask again.
    fs::rename(acme.path("a safe"), acme.path("closed")).unwrap();
    acme.reload("the certificate was reloaded of=\"links\"");
    acme.says(&format!("backup backup --node {}", acme.http()));
    acme.kill();
    expect_nowhere(&acme.path(""), &[plain, vec![secret, root_secret]].concat());

    // systemd starts a node again unless it ends with 78.
    for (words, code) in [("node --config node/node.toml", 1), ("config check node/node.toml", 78)] {
        let failed = acme.run(words);
        assert!(failed.stderr.contains("the key command `age` has failed (exit status: 1): age: error:"), "{failed:?}");
        assert_eq!(failed.status.code(), Some(code));
    }

    // The root is enough to restore, although the node's secret is lost with it.
    fs::remove_dir_all(acme.path("node")).unwrap();
    let restore = "restore backup --root root --dir node --without initech";
    acme.variables = vec![(OF_ROOT, root_command)];
    acme.refuses(restore, "A command from a backup is never run");
    acme.variables.push((OF_NODE, age(&acme.path("new safe")).0));
    acme.says(restore);
    acme.variables.clear();
    acme.start();
    assert_eq!((listed(&acme, "encrypted").len(), listed(&acme, "plain").len()), (6, 0));
    assert_eq!(texts(&read_all(&acme.kafka(), "lab", &[0], 2)), ["before", "after"]);
    eventually("the access key works", LIMIT, || access_key.status_at(&s3).filter(|status| *status == 200));

    acme.kill();
    acme.says("keys decrypt");
    assert_eq!(fs::read_to_string(acme.path("node/files/webhooks.erp.secret.file")).unwrap(), WEBHOOK_SECRET);
    fs::remove_dir_all(acme.path("new safe")).unwrap();
    acme.says("config check node/node.toml");
}

#[test]
#[ignore = "needs age"]
fn a_separate_connector_keeps_its_keys_encrypted() {
    let organisations = Organisations::with_connectors(&NODES, &[STORAGE]);
    let (command, _) = age(&organisations.path().join("safe"));
    organisations.configure(STORAGE, &format!("key.command = {command:?}"));
    let checked = organisations.waybill(&["config", "check", "--connector", "acme-storage/connector.toml"]);
    assert!(checked.stderr.contains("these keys are not encrypted: acme-storage/keys/signing.pk8"), "{checked:?}");
    organisations.waybill(&["keys", "encrypt", STORAGE]);
    let _nodes = organisations.start();
    create_topic(&organisations.kafka("acme"), "lab", 1, &[SEALED]).expect("a new topic");
    produce_texts(&organisations.kafka("acme"), "lab", &["result"]);
    assert_eq!(texts(&read_all(&organisations.kafka("globex"), "lab", &[0], 1)), ["result"]);
    let keys = ["sealing.key", "signing.pk8", "tls.key.der"].map(|key| format!("encrypted  {STORAGE}/keys/{key}\n"));
    assert_eq!(organisations.waybill(&["keys", "list", STORAGE]).text(), keys.concat());
}

#[test]
fn a_folder_that_cannot_be_listed_fails_the_list_of_keys_and_leaves_the_warning_about_plain_ones() {
    let acme = Machine::default();
    acme.says(&format!("init acme {}", acme.flags(true)));
    fs::DirBuilder::new().mode(0o300).create(acme.path("node/keys/closed")).unwrap();
    let run = |words: &str| {
        let mut command = acme.command_of("setpriv".as_ref(), "");
        // Root would list the folder in spite of its mode.
        command.args(rustix::process::geteuid().is_root().then_some("--bounding-set=-dac_override,-dac_read_search"));
        command.arg(binary::waybill()).args(words.split(' '));
        command::run(command.envs([KEY_COMMAND]), b"", LIMIT)
    };
    let [listed, checked] = ["keys list node", "config check node/node.toml"].map(run);
    fs::remove_dir(acme.path("node/keys/closed")).unwrap();
    assert!(!listed.status.success() && listed.stderr.contains("closed: Permission denied"), "{listed:?}");
    assert!(checked.stderr.contains("these keys are not encrypted"), "{checked:?}");
}

/// Makes an identity and a secret in a new folder, as the manual does. Returns the command that prints the secret, and
/// that secret.
fn age(folder: &Path) -> (String, Vec<u8>) {
    command::require(&["age", "--version"], "age");
    fs::create_dir(folder).unwrap();
    let script = "age-keygen -o identity; openssl rand -base64 32 | age -e -i identity -o secret.age; age -d -i identity secret.age";
    let made =
        command::run(Command::new("sh").args(["-ec", script]).current_dir(folder), b"", LIMIT).expect_success("age");
    (format!("age -d -i '{0}/identity' '{0}/secret.age'", folder.display()), made.stdout.trim_ascii().to_vec())
}

fn encrypt(machine: &Machine, path: &str, command: &str) -> command::Finished {
    command::run(machine.command(&format!("keys encrypt {path} --command")).arg(command), b"", LIMIT)
}

/// The files of the machine's node that are `plain`, or `encrypted`.
fn listed(machine: &Machine, state: &str) -> Vec<String> {
    machine
        .says("keys list node")
        .lines()
        .filter_map(|line| Some(line.strip_prefix(state)?.trim().to_owned()))
        .collect()
}

/// No file below a folder has any of these, be it data, a log or a backup.
fn expect_nowhere(folder: &Path, secrets: &[Vec<u8>]) {
    let mut waiting: Vec<PathBuf> = vec![folder.into()];
    while let Some(path) = waiting.pop() {
        if path.is_dir() {
            waiting.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        // Segments are allocated ahead, and mostly empty.
        let bytes = fs::read(&path).unwrap();
        let used: Vec<_> = bytes.chunks(4096).filter(|block| **block != [0; 4096]).collect();
        // The standard library searches text far faster than a debug build compares windows. Binary keys are cut at the
        // same bytes in both, apart from their ends.
        let content = String::from_utf8_lossy(&used.concat()).into_owned();
        let is_there =
            |secret: &Vec<u8>| content.contains(String::from_utf8_lossy(secret).trim_matches(['\u{fffd}', '\n']));
        assert!(!secrets.iter().any(is_there), "{} has a key in the clear", path.display());
    }
}
