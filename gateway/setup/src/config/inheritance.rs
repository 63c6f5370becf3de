//! Passes settings from a node to another node of the same organisation that it has invited.
//!
//! The new node, the guest, inherits every setting except addresses, paths, keys, sources and sinks. A small file that
//! a setting needs, such as a trust store, is sent along with it. The guest decides which settings it accepts and where
//! it stores the files, so an inviter cannot make it run a command, or read or write an arbitrary path.

use super::keys::KEY_COMMAND;
use super::logins::KEYS_TOKEN;
use super::moving::{NamedPath, Purpose};
use super::values::{Mistakes, REPEATED, Values, address};
use super::{ClientListener, Example, KEY, KEYSTORE, TOKEN_FILE, listeners, pair};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use waybill_identity::key_file;
use waybill_node::listener::Address;
use waybill_types::codec_struct;

/// Settings that concern one node's own machine, and are not inherited. Settings that name the node's state or a folder
/// are excluded too, without being listed here.
const OWN: [&str; 12] = [
    KEY_COMMAND,
    "key.timeout.ms",
    "follow.genesis",
    "peer.listener",
    "peer.proxy.enable",
    "connector.listener",
    "connector.node",
    "http.listener",
    KEYSTORE,
    KEY,
    KEYS_TOKEN,
    TOKEN_FILE,
];
/// Settings that are not inherited, and for which the guest creates no replacement. The operator is told about them.
const MISSED: [&str; 4] = [KEY_COMMAND, KEYS_TOKEN, "audit.log.dir", "receipt.archive.path"];
/// The HTTP listeners for clients. Like Kafka's, each node opens its own.
const ENDPOINTS: [&str; 3] = ["web.listener", "s3.listener", "schema.listener"];

/// The settings and files that the inviter sends to the guest.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("Heritage({:?})", settings.keys())]
pub struct Heritage {
    settings: BTreeMap<String, String>,
    /// The content of the file that a setting names.
    files: BTreeMap<String, Bytes>,
    /// Whether the inviter's listeners have a certificate that its operator has provided.
    has_keystore: bool,
    /// Whether the inviter's HTTP port requires a token.
    has_token: bool,
    /// The settings in [`MISSED`] that the inviter has set.
    left_out: Vec<String>,
}
codec_struct!(Heritage { settings, files, has_keystore, has_token, left_out });

/// The part of a `Heritage` that the guest accepts.
#[derive(Default)]
pub struct Inherited {
    /// The settings that the guest takes unchanged.
    pub settings: BTreeMap<String, String>,
    /// The settings that name a file, each with the file's content.
    pub files: Vec<(NamedPath, Bytes)>,
    /// The inviter's Kafka listeners.
    pub listeners: Vec<ClientListener>,
    /// The inviter's HTTP listeners for clients, each with the name of its setting.
    pub endpoints: Vec<(&'static str, Address)>,
    /// Whether the inviter's listeners have a certificate that its operator has provided.
    pub has_keystore: bool,
    /// Whether the inviter's HTTP port requires a token.
    pub has_token: bool,
    /// The inviter's settings that are not inherited, but that the operator may want to set here too.
    pub left_out: Vec<String>,
    /// The settings that this release does not know.
    pub unknown: Vec<String>,
}

impl Heritage {
    /// Reads a node's configuration file, the environment, and the files that they name.
    pub fn of(file: &Path) -> Result<Self, Mistakes> {
        Self::read(&Values::load(file)?)
    }

    fn read(values: &Values) -> Result<Self, Mistakes> {
        let has = |setting| values.text(setting).is_some_and(|text| !text.is_empty());
        let mut heritage = Heritage { has_keystore: has(KEYSTORE), has_token: has(TOKEN_FILE), ..Heritage::default() };
        heritage.left_out = MISSED.into_iter().filter(|setting| has(setting)).map(String::from).collect();
        let described = Example::NODE.settings().into_iter().map(|setting| setting.name);
        for setting in described.chain(values.lines().into_keys()).collect::<BTreeSet<_>>() {
            let Some(value) = values.text(&setting).filter(|value| is_inherited(&setting, value)) else { continue };
            if let Some(named) = NamedPath::of(&setting, &value) {
                let path = values.file().parent().unwrap_or(Path::new("")).join(named.path);
                let failed = |error| Mistakes::one(values.file(), None, format!("{}: {error}", path.display()));
                heritage.files.insert(setting.clone(), key_file::read(&path).map_err(failed)?.into());
            }
            heritage.settings.insert(setting, value);
        }
        Ok(heritage)
    }

    /// Returns the settings that the guest accepts. Settings that must not be inherited are dropped, even if the
    /// inviter has sent them.
    pub fn accept(mut self) -> Result<Inherited, String> {
        let mut take = |setting: &str| self.settings.remove(setting).filter(|text| !text.is_empty());
        let bound = listeners(&take("listeners").unwrap_or_else(|| super::DEFAULT_LISTENERS.into()))?;
        let advertised = take("advertised.listeners").map(|text| listeners(&text)).transpose()?;
        let endpoints =
            ENDPOINTS.into_iter().filter_map(|setting| Some(address(&take(setting)?).map(|at| (setting, at))));
        let mut inherited = Inherited {
            endpoints: endpoints.collect::<Result<_, _>>()?,
            listeners: pair(bound, advertised).map_err(|(setting, what)| format!("{setting} {what}"))?,
            has_keystore: self.has_keystore,
            has_token: self.has_token,
            left_out: self.left_out,
            ..Inherited::default()
        };
        let known: BTreeSet<_> = Example::NODE.settings().into_iter().map(|setting| setting.name).collect();
        for (setting, value) in self.settings.into_iter().filter(|(setting, value)| is_inherited(setting, value)) {
            match NamedPath::of(&setting, value.trim()) {
                _ if !known.contains(&as_in_example(&setting)) => inherited.unknown.push(setting),
                Some(named) => inherited.files.extend(self.files.remove(&setting).map(|content| (named, content))),
                None => drop(inherited.settings.insert(setting, value)),
            }
        }
        Ok(inherited)
    }
}

fn is_inherited(setting: &str, value: &str) -> bool {
    let is_in = |table: &&str| setting.strip_prefix(*table).is_some_and(|rest| rest.starts_with('.'));
    // Decide from the setting's name whether it is a path, so that a crafted value cannot disguise one.
    let is_path = NamedPath::of(setting, "path").map(|named| named.purpose);
    !OWN.contains(&setting)
        && !REPEATED.iter().chain(&["receipt.archive"]).any(is_in)
        && is_path.is_none_or(|purpose| purpose == Purpose::File && NamedPath::of(setting, value).is_some())
}

/// Maps a webhook's setting to its name in the example, whose single webhook stands for all of them.
fn as_in_example(setting: &str) -> String {
    let of_webhook = setting.strip_prefix("webhooks.").and_then(|rest| rest.split_once('.'));
    of_webhook.map_or_else(|| setting.to_owned(), |(_, key)| format!("webhooks.billing.{key}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use waybill_types::Codec;

    #[test]
    fn settings_and_their_small_files_travel_and_the_machines_own_do_not() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("erp.secret"), "whsec_").unwrap();
        let text = "key.command = 'age'\ndata.dir = '/data'\nssl.keystore.location = 'own.pem'\naudit.log.dir = '/logs'\n\
                    listeners = 'SASL_SSL://a.example:9093'\nweb.listener = '0.0.0.0:9097'\nplain.names.of.partners = []\n\
                    webhooks.erp.secret.file = 'erp.secret'\nreceipt.archive.content = true\n[[sink]]\ntopic = 'orders'";
        let environment = |name: &str| (name == "WAYBILL_SUPER_USERS").then(|| "User:olga".to_owned());
        let sent = Heritage::read(&Values::parse(&dir.path().join("node.toml"), text, environment).unwrap()).unwrap();
        let inherited = Heritage::from_bytes(&sent.to_bytes()).unwrap().accept().unwrap();

        let settings: Vec<_> = inherited.settings.iter().map(|(setting, value)| format!("{setting}={value}")).collect();
        assert_eq!(settings, ["plain.names.of.partners=", "super.users=User:olga"]);
        let [(named, content)] = &inherited.files[..] else { panic!("{:?}", inherited.files) };
        assert_eq!((&*named.setting, &content[..]), ("webhooks.erp.secret.file", &b"whsec_"[..]));
        assert_eq!(inherited.listeners[0].advertised.to_string(), "a.example:9093");
        assert_eq!(
            (inherited.endpoints[0].0, inherited.has_keystore, inherited.has_token),
            ("web.listener", true, false)
        );
    }

    #[test]
    fn a_guest_takes_no_command_and_no_path_whatever_the_inviter_sends() {
        for value in ["/etc/shadow", " /etc/shadow", "file:/etc/shadow", " file:../x", "a://../../x"] {
            let settings = Example::NODE.settings().into_iter().filter(|setting| !setting.name.contains("listener"));
            let mut settings: BTreeMap<_, _> = settings.map(|setting| (setting.name, value.to_owned())).collect();
            settings.insert("of.a.later.release".into(), value.into());
            let inherited = Heritage { settings, ..Heritage::default() }.accept().unwrap();
            for (setting, value) in &inherited.settings {
                let ends = [".file", ".location", ".dir", ".path", ".command", "keys", "genesis"];
                assert!(!ends.iter().any(|end| setting.ends_with(end)), "{setting}");
                assert_eq!(NamedPath::of(setting, value.trim()), None);
            }
            assert!(inherited.files.is_empty());
            assert_eq!(inherited.unknown, ["of.a.later.release"]);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_listeners_are_accepted_or_refused_without_a_panic(text in "(SSL|PLAINTEXT|x)?(://)?[a-z0-9.:,\\[\\]]{0,12}") {
            let settings = ["listeners", "web.listener"].map(|setting| (setting.to_owned(), text.clone())).into();
            if let Ok(inherited) = (Heritage { settings, ..Heritage::default() }).accept() {
                prop_assert!(!inherited.listeners.is_empty());
            }
        }
    }
}
