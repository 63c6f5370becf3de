//! `waybill secure` changes a node's directory so that every client needs TLS and a login.
//!
//! It can be repeated, and then changes only what its options ask for. The configuration is written last, so an
//! interrupted run leaves the node as it was.

use super::administrator::{ClientProperties, Login, MECHANISM};
use super::ports::{FreePorts, client_host, default_host, listener_for};
use super::{NodeDir, Secrecy, SetupError, failed};
use crate::config::{
    self, ClientListener, ISSUER, KEY, KEYSTORE, Mistakes, NamedPath, NodeConfig, Prepared, TOKEN_FILE, TlsConfig,
    named_paths, setting_in, with_settings,
};
use crate::credentials::listeners::ListenerAuthority;
use crate::credentials::{NodeKeys, generate_secret};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use waybill_auth::tls::TlsFiles;
use waybill_auth::{NO_LOGIN, is_anonymous, is_loopback, keystore};
use waybill_ledger::genesis::Agreement;
use waybill_node::listener::{Address, SecurityProtocol};
use waybill_storage::text_file;

const KAFKA_PORT: u16 = 9093;
const WEB_PORT: u16 = 9097;
const ADMINISTRATOR: &str = "admin";
const ANONYMOUS: &str = "User:ANONYMOUS";
const DENY_BY_DEFAULT: &str = "allow.everyone.if.no.acl.found";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
/// The path of the CA's certificate for clients, relative to the configuration.
pub(super) const CA_FILE: &str = "tls/ca.pem";
pub(super) const ISSUER_FILE: &str = "tls/issuer.pem";
pub(super) const TOKEN_NAME: &str = "http.token";
/// A mask that keeps the permissions of owner and group, and removes those of other users.
const PRIVATE: u32 = 0o770;

/// What the operator has said about TLS and the administrator.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Securing {
    /// The name under which your clients reach this node. By default that in its address, or else the machine's.
    #[arg(long, value_name = "NAME", value_parser = client_host)]
    pub host: Option<String>,
    /// The port for Kafka clients. By default 9093, or 9193 if that is taken, and so on.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// The port of the web page with a sign-in. By default 9097, or 9197 if that is taken, and so on.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub web_port: Option<u16>,
    /// A PEM file with a certificate for that name from your own CA, its chain and its key. It stays where it is, and
    /// is reloaded when it changes. Without one, Waybill makes a CA and renews the certificate itself.
    #[arg(long, value_name = "FILE")]
    pub keystore: Option<PathBuf>,
    /// A PEM file with the key, if that is not in --keystore.
    #[arg(long, value_name = "FILE", requires = "keystore", conflicts_with_all = ["issuer", "new_ca"])]
    pub key: Option<PathBuf>,
    /// The certificate of the CA that has issued --keystore, unless clients trust it anyway.
    #[arg(long, value_name = "FILE", requires = "keystore", conflicts_with_all = ["issuer", "new_ca"])]
    pub ca: Option<PathBuf>,
    /// Take the CA of another node of yours, from a copy of its tls/issuer.pem. The administrator keeps their password.
    /// A node that has joined a secured one has that CA already.
    #[arg(long, value_name = "FILE", conflicts_with = "keystore")]
    pub issuer: Option<PathBuf>,
    /// Replace the CA that Waybill has made, because its key is known to others. Clients then need the new tls/ca.pem.
    #[arg(long, conflicts_with_all = ["keystore", "issuer"])]
    pub new_ca: bool,
    /// The administrator, who becomes a super user. By default `admin`, unless the node has a super user with a name.
    #[arg(long, value_name = "USER", value_parser = user_name)]
    pub admin: Option<String>,
    /// A file with the administrator's password: for a new one, who would otherwise get a random one, or for commands
    /// on this machine. It replaces the password of an existing administrator only with --new-password.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Give the administrator another password, on all your nodes. It is random, unless there is a --password-file.
    #[arg(long)]
    pub new_password: bool,
}

/// A node's directory after [`SecuringPlan::run`].
#[derive(Clone, Debug)]
pub struct Secured {
    /// Where clients connect.
    pub server: Address,
    /// Where people sign in.
    pub page: Address,
    /// The administrator's name.
    pub user: String,
    /// The administrator's password, if this run has generated it.
    pub new_password: Option<String>,
    /// Whether commands on this machine get another password, although the administrator's own stays as it is.
    pub replaces_local_password: bool,
    /// The listeners that this run has closed, because they lacked a login or TLS.
    pub closed: Vec<String>,
    /// Whether the organisation has other nodes, which lack the CA that this run has made.
    pub others_lack_ca: bool,
    /// Whether a user needs an ACL for everything.
    pub denies_by_default: bool,
}

/// The changes that secure a node. None of them is written yet.
pub struct SecuringPlan {
    /// Keeps other commands from choosing the same ports until ours are written down.
    _lock: Option<fs::File>,
    dir: NodeDir,
    after: NodeConfig,
    /// The text of `after`.
    text: String,
    /// A new CA for the listeners.
    authority: Option<ListenerAuthority>,
    /// The certificates of the operator's own CA, for clients.
    ca: Option<Vec<u8>>,
    /// Whether the node has issued its own certificates until now.
    had_issuer: bool,
    makes_token: bool,
    /// A password that the node must set when it starts.
    pending: Option<Login>,
    /// The login for the commands on this machine.
    administrator: Option<Login>,
    secured: Secured,
}

impl SecuringPlan {
    /// The configuration that the node will have.
    pub fn config(&self) -> &NodeConfig {
        &self.after
    }

    /// The paths that the new configuration names.
    pub fn paths(&self) -> Vec<NamedPath> {
        named_paths(&self.text)
    }

    /// Checks the files that the node will read when it starts, except those that this plan writes.
    pub fn prepare(&self) -> Result<Prepared, Mistakes> {
        if self.authority.is_none() {
            self.after.keystore()?;
        }
        let mut config = self.after.clone();
        config.process.http.token_file.take_if(|_| self.makes_token);
        config.prepare_without_keystore()
    }

    /// Writes the files.
    pub fn run(self) -> Result<Secured, SetupError> {
        let dir = &self.dir;
        match (&self.authority, &self.after.tls, &self.ca) {
            (Some(authority), ..) => drop(dir.keep_issuer(authority.to_pem().as_bytes())?),
            // Write the CA's certificate again, because a restored node has the CA but not the file for its clients.
            (None, Some(TlsConfig::Issuer(file)), _) => dir.write_ca_of(file)?,
            (None, _, Some(ca)) => dir.write(CA_FILE, ca, Secrecy::Public)?,
            (None, _, None) if self.had_issuer => dir.remove_ca()?,
            (None, _, None) => {}
        }
        if self.makes_token {
            dir.make_token()?;
        }
        if let Some(login) = &self.pending {
            dir.leave_note(login)?;
        }
        if let Some(login) = &self.administrator {
            dir.write_administrator(&dir.client_properties(self.secured.server.clone()), login)?;
        }
        config::rewrite(&dir.config(), &self.text, PRIVATE).map_err(failed(&dir.config()))?;
        dir.hide_secrets(&self.after);
        Ok(self.secured)
    }
}

impl Securing {
    /// Checks all options, and decides on the changes. With `keeps_choices`, anything that the operator has reopened on
    /// an already secured node stays open.
    pub fn plan(&self, dir: &NodeDir, keeps_choices: bool) -> Result<SecuringPlan, SetupError> {
        let _lock = NodeDir::lock_known();
        dir.load()?;
        let file = dir.config();
        let text = text_file::read(&dir.config()).map_err(failed(&dir.config()))?;
        let before = NodeConfig::of_text(&file, &text)?;
        let agreement = Agreement::load(&before.process.genesis)?;
        let (org, id) = NodeKeys::owner(&before.process.keys)?;
        let address = agreement.roster().node(id).map(|node| node.peer_address.as_str()).unwrap_or_default();

        let has_others = agreement.roster().nodes_of(&org).len() > 1;
        let closes = !keeps_choices || before.process.http.token_file.is_none();

        let mut wanted = BTreeMap::new();
        let (server, page, closed) = self.listeners(&before, address, closes, &mut wanted)?;
        let (user, is_new) = self.permissions(&before, &text, closes, &mut wanted);
        let given = self.password_file.as_deref().map(read_password).transpose()?;
        let known = dir.administrator().filter(|known| known.user == user);
        let needs_one = self.new_password || is_new && self.issuer.is_none();
        if needs_one && has_others && given.is_none() && !self.new_password {
            return Err(SetupError::Refused(format!(
                "{org}'s nodes share their users, and {user} may have a password from another. Give it with --password-file. On \
                 the first node that you secure, add --new-password instead"
            )));
        }
        let new_password = (given.is_none() && needs_one).then(generate_secret).transpose()?;
        let makes_ca = self.new_ca || before.tls.is_none() && self.keystore.is_none() && self.issuer.is_none();
        let authority = match &self.issuer {
            Some(file) => Some(ListenerAuthority::load(file).map_err(refused(file))?),
            None => makes_ca.then(ListenerAuthority::make).transpose()?,
        };
        let ca = self.ca.as_deref().map(read_ca).transpose()?;
        self.certificate(&before, &server.host, authority.is_some(), &mut wanted)?;
        if before.process.http.token_file.is_none() {
            wanted.insert(TOKEN_FILE.into(), TOKEN_NAME.into());
        }
        let offered = setting_in(&text, MECHANISMS).filter(|it| !it.trim().is_empty() && !it.contains(MECHANISM));
        if let Some(offered) = offered.filter(|_| given.is_some() || new_password.is_some()) {
            wanted.insert(MECHANISMS.into(), format!("{offered},{MECHANISM}"));
        }
        let text = with_settings(&text, &wanted, |setting| !wanted[setting].is_empty());
        let after = NodeConfig::of_text(&file, &text)?;
        after.check_own_ports()?;

        // Replace the token along with a leaked password or CA key, since anybody who could read those could read the
        // token too.
        let makes_token =
            before.process.http.token_file.is_none() || self.new_password && given.is_none() || self.new_ca;
        let replaces_local_password =
            !needs_one && given.as_ref().zip(known.as_ref()).is_some_and(|(given, known)| *given != known.password);
        let changed = given.or(new_password.clone()).map(|password| Login { user: user.clone(), password });
        let others_lack_ca = makes_ca && has_others;
        let denies_by_default = !after.permissions.allow_without_acl;
        Ok(SecuringPlan {
            _lock,
            dir: dir.clone(),
            had_issuer: matches!(before.tls, Some(TlsConfig::Issuer(_))),
            after,
            text,
            authority,
            ca,
            makes_token,
            pending: changed.clone().filter(|_| needs_one),
            administrator: changed.or(known),
            secured: Secured {
                server,
                page,
                user,
                new_password,
                replaces_local_password,
                closed,
                others_lack_ca,
                denies_by_default,
            },
        })
    }

    /// Returns where clients connect, where people sign in, and which listeners are closed.
    fn listeners(
        &self,
        before: &NodeConfig,
        address: &str,
        closes: bool,
        wanted: &mut BTreeMap<String, String>,
    ) -> Result<(Address, Address, Vec<String>), SetupError> {
        let is_safe =
            |listener: &ClientListener| !closes || listener.protocol.uses_tls() && before.needs_login(listener);
        let (mut kept, closed): (Vec<_>, Vec<_>) = before.listeners.iter().cloned().partition(is_safe);
        let earlier = kept.extract_if(.., |listener| listener.protocol == SecurityProtocol::SaslSsl).next();
        let open = before.listeners.iter().map(|listener| &listener.advertised.host).find(|host| !is_loopback(host));
        let earlier_host = earlier.as_ref().map(|listener| &listener.advertised.host);
        let host = self.host.as_ref().or(earlier_host).or(open).cloned().unwrap_or_else(|| default_host(address));

        // Clients that still use the earlier name must find it in the certificate.
        let names = &before.process.web_hosts;
        if let Some(earlier) = earlier_host.filter(|it| **it != host && !is_loopback(it) && !names.contains(it)) {
            wanted.insert("web.hosts".into(), [&names[..], std::slice::from_ref(earlier)].concat().join(","));
        }

        let mut free = FreePorts::of_machine();
        free.avoid(before);
        // Keep an address that the operator has chosen, unless it is on loopback and clients could not reach the new
        // host through it.
        let mut place = |earlier: Option<&Address>, given: Option<u16>, first: u16, flag: &str| {
            let port = free.take(given.or(earlier.map(|earlier| earlier.port)), first, flag)?;
            let fitting =
                earlier.filter(|earlier| is_loopback(&host) || !is_loopback(&earlier.host) || self.host.is_none());
            Ok::<_, SetupError>(fitting.map_or_else(|| listener_for(&host, port), |it| Address { port, ..it.clone() }))
        };
        let bind = place(earlier.as_ref().map(|listener| &listener.bind), self.port, KAFKA_PORT, "--port")?;
        let web = place(before.web.listener.as_ref(), self.web_port, WEB_PORT, "--web-port")?;
        let port = self.port.or(earlier.as_ref().map(|listener| listener.advertised.port)).unwrap_or(bind.port);
        let server = Address { host: host.clone(), port };
        kept.insert(0, ClientListener { protocol: SecurityProtocol::SaslSsl, bind, advertised: server.clone() });
        wanted.extend(ClientListener::to_settings(&kept));
        wanted.insert("web.listener".into(), web.to_string());
        let closed = closed.iter().map(|listener| format!("{}://{}", listener.protocol, listener.bind));
        Ok((server, Address { host, port: web.port }, closed.collect()))
    }

    /// Returns the administrator, and whether they become a super user only now.
    fn permissions(
        &self,
        before: &NodeConfig,
        text: &str,
        closes: bool,
        wanted: &mut BTreeMap<String, String>,
    ) -> (String, bool) {
        let mut super_users: Vec<_> =
            before.permissions.super_users.iter().filter(|user| !closes || *user != ANONYMOUS).cloned().collect();
        let named = super_users.iter().filter_map(|user| user_name(user).ok());
        let first = named.min_by_key(|user| user != ADMINISTRATOR);
        let user = self.admin.clone().or(first).unwrap_or_else(|| ADMINISTRATOR.into());
        let principal = format!("User:{user}");
        let is_new = !super_users.contains(&principal);
        super_users.extend(is_new.then_some(principal));
        if super_users != before.permissions.super_users {
            wanted.insert("super.users".into(), super_users.join(";"));
        }
        if closes && setting_in(text, DENY_BY_DEFAULT).is_none() {
            wanted.insert(DENY_BY_DEFAULT.into(), "false".into());
        }
        let anonymous = ["s3.anonymous.enable", "schema.anonymous.enable"].into_iter();
        wanted.extend(
            anonymous.filter(|it| closes && setting_in(text, it).is_some()).map(|it| (it.into(), "false".into())),
        );
        (user, is_new)
    }

    /// Chooses the settings for the listeners' certificate. If the operator provides the certificate, checks that it is
    /// valid for `host`.
    fn certificate(
        &self,
        before: &NodeConfig,
        host: &str,
        has_new_issuer: bool,
        wanted: &mut BTreeMap<String, String>,
    ) -> Result<(), SetupError> {
        let absolute = |path: &PathBuf| std::path::absolute(path).map_err(failed(path));
        let mut set = |values: [&Path; 3]| {
            let values = values.map(|path| path.display().to_string());
            wanted.extend([KEYSTORE, KEY, ISSUER].map(String::from).into_iter().zip(values));
        };
        let none = Path::new("");
        let files = match (&self.keystore, &before.tls) {
            (Some(chain), _) => {
                let chain = absolute(chain)?;
                let key = self.key.as_ref().map(absolute).transpose()?;
                set([&chain, key.as_deref().unwrap_or(none), none]);
                TlsFiles { private_key: key.unwrap_or_else(|| chain.clone()), certificate_chain: chain }
            }
            _ if has_new_issuer => {
                set([none, none, Path::new(ISSUER_FILE)]);
                return Ok(());
            }
            (None, Some(TlsConfig::Files(files))) => files.clone(),
            (None, _) => return Ok(()),
        };
        if files.load().map_err(|error| SetupError::Refused(error.to_string()))?.is_valid_for(host) {
            return Ok(());
        }
        Err(refused(&files.certificate_chain)(format!(
            "the certificate is not for {host}, so clients would refuse it: give one of its names with --host"
        )))
    }
}

impl NodeDir {
    /// What clients need to reach the node at `server`.
    pub fn client_properties(&self, server: Address) -> ClientProperties {
        ClientProperties { server, ca: self.0.join(CA_FILE).canonicalize().ok() }
    }

    /// Rewrites the administrator's files after the directory has moved, or with a changed password. Does nothing if
    /// there are no such files, or if `changed` is another user's login.
    pub fn update_administrator(&self, changed: Option<Login>) -> Result<(), SetupError> {
        let Some(known) = self.administrator().filter(|known| changed.as_ref().is_none_or(|it| it.user == known.user))
        else {
            return Ok(());
        };
        let listener = self.load()?.listeners.into_iter().find(|it| it.protocol == SecurityProtocol::SaslSsl);
        let client = listener.map(|listener| self.client_properties(listener.advertised));
        client.map_or(Ok(()), |client| self.write_administrator(&client, &changed.unwrap_or(known)))
    }

    /// Keeps the CA of the listeners, and its certificate for clients. Returns the value of the setting.
    pub(super) fn keep_issuer(&self, pem: &[u8]) -> Result<String, SetupError> {
        self.write(ISSUER_FILE, pem, Secrecy::Key)?;
        self.write_ca_of(&self.0.join(ISSUER_FILE))?;
        Ok(ISSUER_FILE.into())
    }

    /// Makes a token for the HTTP port. Returns the value of the setting.
    pub(super) fn make_token(&self) -> Result<String, SetupError> {
        self.write(TOKEN_NAME, format!("{}\n", generate_secret()?).as_bytes(), Secrecy::Private)?;
        Ok(TOKEN_NAME.into())
    }

    fn write_ca_of(&self, issuer: &Path) -> Result<(), SetupError> {
        let authority = ListenerAuthority::load(issuer).map_err(refused(issuer))?;
        self.write(CA_FILE, authority.certificate_pem().as_bytes(), Secrecy::Public)
    }

    fn remove_ca(&self) -> Result<(), SetupError> {
        let path = self.0.join(CA_FILE);
        if path.exists() { fs::remove_file(&path).map_err(failed(&path)) } else { Ok(()) }
    }

    /// Removes other users' permissions from the secret files in the node's directory. Files elsewhere are left alone,
    /// since they may have other readers on purpose. Any file that stays readable is reported as unsafe.
    fn hide_secrets(&self, config: &NodeConfig) {
        let Ok(dir) = self.0.canonicalize() else { return };
        let files = config.process.files_with_secrets().into_iter().filter_map(|file| file.canonicalize().ok());
        for file in files.filter(|file| file.starts_with(&dir)) {
            if let Ok(found) = file.metadata() {
                let _ = fs::set_permissions(&file, fs::Permissions::from_mode(found.permissions().mode() & PRIVATE));
            }
        }
    }
}

fn read_password(file: &Path) -> Result<String, SetupError> {
    let text = text_file::read(file).map_err(failed(file))?;
    let password = text.trim_end_matches(['\r', '\n']);
    if !super::administrator::fits_properties(password) {
        return Err(refused(file)("it must have the password on one line, without a space at either end".into()));
    }
    Ok(password.to_owned())
}

/// Reads only the certificates from a CA's file, so that no key ends up in the copy, which everybody can read.
fn read_ca(file: &Path) -> Result<Vec<u8>, SetupError> {
    let certificates = keystore::authorities(file).map_err(refused(file))?;
    Ok(certificates.iter().map(crate::credentials::listeners::pem).collect::<String>().into_bytes())
}

fn user_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("User:").unwrap_or(text);
    if is_anonymous(name) {
        return Err(NO_LOGIN.into());
    }
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-@".contains(letter);
    match name.len() {
        1..=64 if name.chars().all(is_plain) => Ok(name.to_owned()),
        _ => Err("write 1 to 64 letters, digits and . _ - @".into()),
    }
}

fn refused(file: &Path) -> impl FnOnce(String) -> SetupError + use<> {
    let file = file.display().to_string();
    move |reason| SetupError::Refused(format!("{file}: {reason}"))
}
