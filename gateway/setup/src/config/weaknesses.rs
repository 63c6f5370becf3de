//! Finds what is unsafe for production in a working node's configuration. `waybill config check` and `waybill status`
//! print the list.

use super::moving::{Purpose, named_paths};
use super::schemas::{TOKEN, USER_INFO};
use super::{ClientListener, KEY, KEYSTORE, NodeConfig, ProcessConfig, TOKEN_FILE, names_key_file, setting_in};
use crate::credentials::NodeKeys;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use waybill_auth::is_loopback;
use waybill_broker::settings::{Review, Weakness};
use waybill_consensus::wall_ms;
use waybill_identity::key_file;
use waybill_ledger::genesis::Agreement;
use waybill_node::backup::{BACKUP_AGE_MS_MAX, LastBackup};
use waybill_node::listener::Address;
use waybill_storage::files::Readers;
use waybill_storage::text_file;
use waybill_types::calendar::utc;

/// The files in a node's directory with the administrator's password: for librdkafka and Waybill's commands, and for
/// Java.
pub const ADMINISTRATOR_FILES: [&str; 2] = ["admin.properties", "admin-java.properties"];

const SECURE: &str = "run `waybill secure`, and restart the node";

impl Review for NodeConfig {
    fn weaknesses(&self) -> Vec<Weakness> {
        let mut found = Vec::new();
        for listener @ ClientListener { protocol, bind, .. } in &self.listeners {
            if !self.needs_login(listener) {
                let text = format!("{} can use {protocol}://{bind} without a login", whoever_reaches(bind));
                found.push(weakness("anonymous-clients", text, SECURE));
            } else if !protocol.uses_tls() && !is_loopback(&bind.host) {
                let text = format!("{protocol}://{bind} carries logins and records without TLS");
                found.push(weakness("no-tls", text, SECURE));
            }
        }
        if self.permissions.super_users.iter().any(|user| user == "User:ANONYMOUS") {
            found.push(weakness("anonymous-super-user", "clients without a login are super users".into(), SECURE));
        }
        if self.permissions.allow_without_acl {
            let text = "every user may use the topics and groups that have no ACL".into();
            found.push(weakness("open-without-acl", text, "set allow.everyone.if.no.acl.found = false"));
        }
        let endpoints =
            [("s3", &self.s3.listener, self.s3.uses_tls), ("schema", &self.schemas.listener, self.schemas.uses_tls)];
        for (name, listener, uses_tls) in endpoints {
            if let Some(address) = listener.as_ref().filter(|address| !uses_tls && !is_loopback(&address.host)) {
                let text = format!("{name}.listener serves {address} without TLS");
                found.push(weakness("no-tls", text, &format!("set {name}.tls.enable = true")));
            }
        }
        found.extend(self.out_of_reach());
        found.extend(self.process.weaknesses());
        found
    }
}

impl NodeConfig {
    /// Returns a weakness if this node accepts only local clients although its organisation has nodes on several
    /// machines. Clients must reach every node, since any of them may coordinate their group.
    pub fn out_of_reach(&self) -> Option<Weakness> {
        if !self.listeners.iter().all(|listener| is_loopback(&listener.advertised.host)) {
            return None;
        }
        let agreement = Agreement::load(&self.process.genesis).ok()?;
        let (org, _) = NodeKeys::owner(&self.process.keys).ok()?;
        let nodes = agreement.roster().nodes_of(&org);
        let mut hosts = nodes.iter().filter_map(|node| super::host_of(&node.peer_address));
        let first = hosts.next()?;
        hosts.any(|host| host != first && !(is_loopback(host) && is_loopback(first))).then(|| {
            let text = format!(
                "{org} has nodes on several machines, and this one accepts only clients of its own: consumer groups and \
                 transactions fail"
            );
            weakness("out-of-reach", text, SECURE)
        })
    }
}

impl ProcessConfig {
    /// The directory of the organisation's root, unless that is offline.
    pub fn online_root(&self) -> Option<&Path> {
        self.root.as_deref().filter(|root| key_file::keys_in(root).is_ok_and(|keys| !keys.is_empty()))
    }
}

impl Review for ProcessConfig {
    fn weaknesses(&self) -> Vec<Weakness> {
        let mut found = Vec::new();
        if self.http.token_file.is_none() {
            let port = &self.http.listener;
            let readers =
                if is_loopback(&port.host) { "" } else { ", and other machines can read its receipts and audits" };
            let text = format!("any user of this machine can act for the organisation at {port}{readers}");
            let remedy = if self.file.ends_with("connector.toml") { "set http.token.file" } else { SECURE };
            found.push(weakness("open-http-port", text, remedy));
        }
        if let Some(root) = self.online_root() {
            let text =
                format!("the root key is on this machine, in {}. No backup can be read without it", root.display());
            found.push(weakness("root-online", text, "move that directory to another medium, and keep a second copy"));
        }
        found.extend(self.missing_backup());
        found.extend(self.weak_evidence());
        for file in self.files_with_secrets().into_iter().filter(|file| is_readable_by_all(file)) {
            let text = format!("{} has a secret, and every user of this machine can read it", file.display());
            found.push(weakness("readable-secret", text, "take the permissions of others away, with `chmod o=`"));
        }
        found
    }
}

impl ProcessConfig {
    fn weak_evidence(&self) -> Option<Weakness> {
        let Some(archive) = &self.folders.receipt_archive else {
            let text =
                "evidence.retention removes the proof of deliveries, and this node has no receipt archive".into();
            let remedy = "set receipt.archive.path, unless another of your nodes has an archive";
            return self.evidence_retention.map(|_| weakness(Weakness::UNARCHIVED_EVIDENCE, text, remedy));
        };
        archive.time_stamps.as_ref().filter(|it| it.authorities.is_empty()).map(|_| {
            let text = "the archive's time stamps are not checked, and may lack the certificates to verify them".into();
            weakness("unchecked-time-stamps", text, "put the authority's chain into receipt.archive.timestamp.ca.file")
        })
    }

    fn missing_backup(&self) -> Option<Weakness> {
        // A gateway without a connector has no payloads: its connector is backed up.
        let agreement = Agreement::load(&self.genesis).ok()?;
        let (_, id) = NodeKeys::owner(&self.keys).ok()?;
        agreement.roster().node(id)?.connector_address.as_ref()?;
        let text = match LastBackup::open(&self.data_dir).get() {
            Some(last) if wall_ms().saturating_sub(last.time_ms) < BACKUP_AGE_MS_MAX => return None,
            Some(last) => format!("the last backup is from {}", utc(last.time_ms)),
            None => "there is no backup".into(),
        };
        Some(weakness(
            "no-backup",
            text,
            "take one daily. `waybill install --backup DEST` sets that up, and secures the node",
        ))
    }

    /// Lists the files that hold secrets, whether or not they exist.
    pub fn files_with_secrets(&self) -> Vec<PathBuf> {
        let dir = self.file.parent().unwrap_or(Path::new(""));
        let text = text_file::read(&self.file).unwrap_or_default();
        let value = |setting: &str| setting_in(&text, setting).unwrap_or_default();
        let has_secret = |setting: &str| match setting {
            KEYSTORE => value(KEY).is_empty(),
            _ => names_key_file(setting) || setting.ends_with("credentials.file") || setting == TOKEN_FILE,
        };
        let named = named_paths(&text).into_iter().filter(|it| it.purpose == Purpose::File && has_secret(&it.setting));
        let mut files: Vec<_> = named.map(|named| dir.join(named.path)).collect();
        files.extend(ADMINISTRATOR_FILES.map(|name| dir.join(name)));
        files.extend(self.root.iter().chain([&self.keys]).flat_map(|dir| key_file::keys_in(dir).unwrap_or_default()));
        if readers_of(&text) == Readers::Owner {
            files.push(self.file.clone());
        }
        files
    }
}

/// Returns who may read a configuration file with this text. Other users' commands need the file to find the node, so
/// it is private only if it contains a secret.
pub fn readers_of(text: &str) -> Readers {
    let has_secret =
        [USER_INFO, TOKEN].iter().any(|setting| setting_in(text, setting).is_some_and(|it| !it.is_empty()));
    if has_secret { Readers::Owner } else { Readers::All }
}

/// Returns whether every user of the machine can read the file. Group permissions are ignored, because they may be how
/// the node's own user reads it.
fn is_readable_by_all(file: &Path) -> bool {
    let others_may = |path: &Path, bit: u32| path.metadata().is_ok_and(|found| found.mode() & bit != 0);
    let Ok(file) = file.canonicalize() else { return false };
    others_may(&file, 0o004) && file.ancestors().skip(1).all(|dir| others_may(dir, 0o001))
}

fn whoever_reaches(address: &Address) -> &'static str {
    if is_loopback(&address.host) { "any user of this machine" } else { "anybody who reaches this machine" }
}

fn weakness(kind: &str, text: String, remedy: &str) -> Weakness {
    Weakness { kind: kind.into(), text, remedy: remedy.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    const SAFE: &str = "listeners = 'SASL_SSL://a.example:9093'\nssl.issuer.location = 'issuer.pem'\nhttp.token.file = 'token'\n\
                        allow.everyone.if.no.acl.found = false\n";

    fn kinds(dir: &Path, text: &str) -> Vec<String> {
        let file = dir.join("node.toml");
        fs::write(&file, text).unwrap();
        NodeConfig::of_text(&file, text).unwrap().weaknesses().into_iter().map(|found| found.kind).collect()
    }

    #[test]
    fn each_way_in_without_a_login_or_without_tls_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let kinds = |text: &str| kinds(dir.path(), text).join(" ");
        assert_eq!(kinds(SAFE), "");
        let of_a_new_node = "anonymous-clients anonymous-super-user open-without-acl open-http-port";
        assert_eq!(kinds("super.users = 'User:ANONYMOUS'"), of_a_new_node);
        assert_eq!(kinds(&SAFE.replace("SASL_SSL", "SASL_PLAINTEXT")), "no-tls");
        assert_eq!(kinds(&SAFE.replace("SASL_SSL://a.example", "SASL_PLAINTEXT://localhost")), "");
        let with_certificates = SAFE.replace("SASL_SSL", "SSL") + "ssl.truststore.location = 'ca'\nssl.client.auth = ";
        assert_eq!(kinds(&format!("{with_certificates}'requested'")), "anonymous-clients");
        assert_eq!(kinds(&format!("{with_certificates}'required'")), "");
        assert_eq!(kinds(&format!("{SAFE}s3.listener = '0.0.0.0:9098'\ns3.tls.enable = false")), "no-tls");
    }

    #[test]
    fn evidence_that_would_be_lost_or_could_not_be_verified_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let kinds = |more: &str| kinds(dir.path(), &format!("{SAFE}evidence.retention = '90d'\n{more}")).join(" ");
        assert_eq!(kinds(""), "unarchived-evidence");
        assert_eq!(kinds("[receipt.archive]\npath = 'r'"), "");
        assert_eq!(kinds("[receipt.archive]\npath = 'r'\ntimestamp.url = 'http://tsa'"), "unchecked-time-stamps");
    }

    #[test]
    fn a_secret_is_exposed_only_if_others_can_reach_and_read_its_file() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let token = dir.path().join("token");
        fs::write(&token, "").unwrap();
        for (of_dir, of_file, is_exposed) in [(0o755, 0o644, true), (0o755, 0o640, false), (0o750, 0o644, false)] {
            fs::set_permissions(dir.path(), Permissions::from_mode(of_dir)).unwrap();
            fs::set_permissions(&token, Permissions::from_mode(of_file)).unwrap();
            assert_eq!(kinds(dir.path(), SAFE) == ["readable-secret"], is_exposed, "{of_dir:o} {of_file:o}");
        }
    }
}
