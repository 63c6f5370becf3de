//! This module is the guest's side of an invitation, which turns a code into a node's directory.
//!
//! The guest's only state is its keys, so it may be interrupted at any point and started again.

use super::wire::{self, INVITER_BYTES_MAX};
use crate::config::Heritage;
use crate::credentials::{CredentialsError, IF_THE_ROOT_IS_LOST, NodeKeys, Request, Root};
use crate::directory::{Beginning, Further, Listening, NodeDir, Ports, SetupError};
use std::convert::Infallible;
use std::time::Duration;
use std::{env, io};
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;
use waybill_consensus::wall_ms;
use waybill_identity::invitation::{
    ALPN, Answer, Application, Code, Greeting, Hello, Invitation, Pin, Session, Welcome, Words,
};
use waybill_identity::proposal;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::roster::Roster;
use waybill_node::health::CLOCK_OFFSET_MS_MAX;
use waybill_protocol::text::plain;
use waybill_storage::files;
use waybill_transport::{DialError, Route, TcpListener, TcpStream, dial};
use waybill_types::address::{split_address, to_dial};
use waybill_types::network::Role;
use waybill_types::{Digest, NetworkId, NodeEntry, OrgId, OrganisationNodes};

const DIAL_TIMEOUT: Duration = Duration::from_secs(15);
const TALK_TIMEOUT: Duration = Duration::from_secs(60);
/// The first and the longest pause between two connections to the inviter.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));

/// How many times a further node of an organisation asks for the inviter's settings. It must give up eventually,
/// because an inviter of release 0.3 sends none, and closes the connection as if it had broken.
const HERITAGE_ATTEMPTS: u32 = 3;

/// Why a guest has not joined.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// There is no connection to the inviter.
    #[error("the inviter's node cannot be reached: {0}")]
    Dial(#[from] DialError),
    /// The connection has failed, or does not lead to a node.
    #[error(
        "the handshake with {0} failed ({1}). The node is still starting, or that is not a Waybill node, or a firewall or proxy \
         in between interferes with TLS. Repeating the command does no harm"
    )]
    Talk(String, io::Error),
    /// The other end is not the node that the code pins.
    #[error(
        "the server at {0} is not the node that made this code. A proxy that inspects TLS does that: have it pass this \
         address through. It has learned nothing, and the code is still good"
    )]
    Intercepted(String),
    /// The node does not know the code.
    #[error(
        "the node at {0} does not know this code: it expired weeks ago, or was issued by another node. Ask for a new one"
    )]
    Unknown(String),
    /// The clocks differ.
    #[error(
        "this machine's clock is {seconds} s {relation} the inviter's: set the one that is wrong, and repeat the command"
    )]
    Clock {
        /// The difference between the clocks, in seconds.
        seconds: u64,
        /// `behind` or `ahead of`.
        relation: &'static str,
    },
    /// The inviter cannot reach the guest's address.
    #[error(
        "the inviter cannot reach this node: {0}. Repeat the command with an --address that leads here, or without one to only \
         dial out. If the port is opened later, add --no-address-check"
    )]
    Unreachable(String),
    /// The inviter, or the network, says no.
    #[error("{0}")]
    Refused(String),
    /// The directory cannot be set up.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// Keys cannot be made or used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

/// A step of joining that is reported to the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The inviter has proved that it is the node that made the code.
    Invited(Invitation, Words),
    /// The change has been proposed. The organisations that must approve it see these words.
    Proposed(Words),
    /// The guest is waiting, for the reason in this text.
    Waiting(String),
}

/// A node that has joined.
pub struct Joined {
    /// The network's signed genesis, with its changes.
    pub agreement: Agreement,
    /// The node's entry in the network.
    pub node: NodeEntry,
    /// Where it listens.
    pub ports: Ports,
    /// What the node has inherited, if it is a further node of its organisation and the inviter has sent its settings.
    pub further: Option<Further>,
}

/// What the inviter has sent on one connection.
struct Talked {
    network: NetworkId,
    answer: Answer,
    heritage: Option<Heritage>,
}

/// One attempt to join.
pub struct Guest {
    /// The invitation code, which has the inviter's address and pins its node.
    pub code: Code,
    /// Where the node is made.
    pub dir: NodeDir,
    /// The new node's address and ports.
    pub listening: Listening,
    /// The host name under which clients reach a further node, if it differs from the host in the node's address.
    pub host: Option<String>,
    /// Whether the inviter should first check that it can reach the node's address.
    pub checks_address: bool,
}

impl Guest {
    /// Joins the network, waiting for as long as the approvals take. `tell` is called for each step, possibly more than
    /// once.
    pub async fn join(&self, tell: &mut dyn FnMut(Progress)) -> Result<Joined, JoinError> {
        self.dir.check_unfinished()?;
        self.listening.choose()?;
        let mut pause = PAUSES.0;
        let mut is_waiting = false;
        let mut admissions = 0;
        loop {
            let talked = timeout(TALK_TIMEOUT, self.talk(tell)).await;
            match talked.unwrap_or_else(|_| Err(self.failed(io::ErrorKind::TimedOut.into()))) {
                Ok(None) => continue,
                Ok(Some(Talked { network, answer, heritage })) => match answer {
                    Answer::Admitted { agreement, certificate } => {
                        admissions += 1;
                        if certificate.is_some() && heritage.is_none() && admissions < HERITAGE_ATTEMPTS {
                            continue;
                        }
                        return self.finish(self.read(network, &agreement)?, certificate.as_deref(), heritage);
                    }
                    Answer::Waiting { change, waits_for } => {
                        self.own_among(&change.part.nodes, Some(&change.part))?;
                        tell(Progress::Proposed(proposal::words(network, &change)));
                        tell(Progress::Waiting(format!("waiting for {}", plain(&waits_for))));
                        is_waiting = true;
                    }
                    Answer::Open { .. } => {}
                    // Delete the keys, so that new ones get another number. That is safe, because `check_unfinished`
                    // has made sure that no node has run with them.
                    Answer::NumberTaken => files::remove_dir(&self.dir.keys())
                        .map_err(|source| CredentialsError::File { path: self.dir.keys(), source })?,
                    Answer::Later(reason) => tell(Progress::Waiting(format!("waiting: {}", plain(&reason)))),
                    Answer::Unreachable(reason) => return Err(JoinError::Unreachable(plain(&reason))),
                    Answer::Refused(reason) => return Err(JoinError::Refused(plain(&reason))),
                },
                // Approvals may take days, and the inviter's node may restart meanwhile.
                Err(error @ (JoinError::Dial(_) | JoinError::Talk(..))) if is_waiting => {
                    tell(Progress::Waiting(format!("still trying: {error}")));
                }
                Err(error) => return Err(error),
            }
            sleep(pause).await;
            pause = PAUSES.1.min(pause + pause / 8);
        }
    }

    /// Holds one conversation with the inviter. Returns `None` if it has only just created the keys, because the guest
    /// proves that it owns them when it opens the next connection.
    async fn talk(&self, tell: &mut dyn FnMut(Progress)) -> Result<Option<Talked>, JoinError> {
        let keys = NodeKeys::find(&self.dir.keys())?;
        let (mut stream, session, welcome) = self.greet(keys.as_ref()).await?;
        let Welcome { network, now_ms, invitation, answer, .. } = welcome;
        check_clock(now_ms)?;
        if !matches!(answer, Answer::Refused(_)) {
            tell(Progress::Invited(invitation.clone(), invitation.words(&self.code.pin)));
        }
        let Answer::Open { agreement } = answer else { return Ok(Some(self.conclude(stream, network, answer).await)) };
        let agreement = self.read(network, &agreement)?;
        let application = self.application(&agreement, &invitation)?;
        let (Application::Organisation { listens, .. } | Application::Node { listens, .. }) = application;
        if keys.is_none() {
            return Ok(None);
        }
        let listener = match self.listening.peer_listener().filter(|_| listens) {
            Some(address) => Some(listen(&address).await.map_err(|error| {
                SetupError::Ports(format!(
                    "cannot listen on {address}: {error}. Choose another port in --address, or --listen"
                ))
            })?),
            None => None,
        };
        wire::send(&mut stream, &application).await.map_err(|error| self.failed(error))?;
        let answer = tokio::select! {
            answer = wire::receive(&mut stream, INVITER_BYTES_MAX) => answer.map_err(|error| self.failed(error))?,
            never = show_token(listener, session.token()) => match never {},
        };
        Ok(Some(self.conclude(stream, network, answer).await))
    }

    /// Reads the settings that follow the admission of a further node. An organisation's first node has the root, and
    /// takes none.
    async fn conclude(&self, mut stream: TlsStream<TcpStream>, network: NetworkId, answer: Answer) -> Talked {
        let is_further = matches!(answer, Answer::Admitted { certificate: Some(_), .. }) && !self.dir.root().exists();
        let heritage = if is_further { wire::receive(&mut stream, INVITER_BYTES_MAX).await.ok() } else { None };
        Talked { network, answer, heritage }
    }

    /// Connects, and makes sure that the other end is the pinned node.
    async fn greet(&self, keys: Option<&NodeKeys>) -> Result<(TlsStream<TcpStream>, Session, Welcome), JoinError> {
        let address = self.inviter();
        let is_internal = NodeEntry::internal(&self.code.address).is_some();
        let socket = dial(address, if is_internal { Route::Direct } else { Route::Environment }, DIAL_TIMEOUT).await?;
        let greeted = async {
            let mut stream = wire::connect(ALPN, split_address(address).map_err(io::Error::other)?.0, socket).await?;
            let session = Session::of(stream.get_ref().1).map_err(io::Error::other)?;
            wire::send(&mut stream, &Hello::new(&self.code, &session, |bytes| Some(keys?.sign(bytes)))).await?;
            Ok((wire::receive(&mut stream, INVITER_BYTES_MAX).await?, stream, session))
        };
        match greeted.await.map_err(|error| self.failed(error))? {
            (Greeting::Known(welcome), stream, session) if welcome.is_pinned_by(&self.code, &session) => {
                Ok((stream, session, *welcome))
            }
            (Greeting::Unknown, ..) => Err(JoinError::Unknown(address.into())),
            (Greeting::Known(_) | Greeting::Intercepted, ..) => Err(JoinError::Intercepted(address.into())),
        }
    }

    /// Builds the application to join, and creates any keys that are missing.
    fn application(&self, agreement: &Agreement, invitation: &Invitation) -> Result<Application, JoinError> {
        let roster = agreement.roster();
        let Invitation { org, role, .. } = invitation;
        let is_further_node = roster.part(org).is_some();
        let role = roster.role(org).unwrap_or(*role);
        if role != Role::Member && !self.has_public_address() {
            let reason = format!("{org}'s role is {role}, so others must reach this node: add --address HOST:PORT");
            return Err(JoinError::Refused(reason));
        }
        if !is_further_node && self.host.is_some() {
            let reason = "--host is for a further node of an organisation. For its first, leave it out, and give it to `waybill secure`";
            return Err(JoinError::Refused(reason.into()));
        }
        if !is_further_node && roster.has_known(org) {
            self.check_former_root(roster, org)?;
        }
        let listens =
            self.checks_address && (self.has_public_address() || is_further_node && self.listening.address.is_some());
        let root = if is_further_node { None } else { Some(self.dir.make_root(org)?) };
        let (_, request) = self.dir.make_node(org, Some(roster), &self.listening)?;
        let node = request.node().clone();
        let Some(root) = root else {
            return Ok(Application::Node { node, tls_key: request.tls_key().clone(), listens });
        };
        let mut change =
            roster.change_with_role(OrganisationNodes { org: root.part().org.clone(), nodes: vec![node] }, role);
        root.consent(roster, &mut change);
        Ok(Application::Organisation { change, listens })
    }

    /// Checks that the directory has the root for which the name of a removed organisation is reserved.
    fn check_former_root(&self, roster: &Roster, org: &OrgId) -> Result<(), JoinError> {
        let dir = self.dir.root();
        let remedy = match Root::load(&dir) {
            Ok(root) if roster.last_root(org) == Some(root.part().org.root_key) => return Ok(()),
            Ok(_) => format!("{} has another one", dir.display()),
            Err(CredentialsError::NoRoot(_)) => format!("copy that to {}", dir.display()),
            Err(error) => return Err(error.into()),
        };
        Err(JoinError::Refused(format!(
            "{org} has been in this network before, and only its root can bring it back: {remedy}. \
             {IF_THE_ROOT_IS_LOST}"
        )))
    }

    fn finish(
        &self,
        agreement: Agreement,
        certificate: Option<&[u8]>,
        heritage: Option<Heritage>,
    ) -> Result<Joined, JoinError> {
        let (org, _) = NodeKeys::owner(&self.dir.keys())?;
        let part = agreement.roster().part(&org);
        let (keys, node) = self.own_among(agreement.roster().nodes_of(&org), part)?;
        match (certificate, part) {
            (None, Some(part)) => {
                let mut root = Root::load(&self.dir.root())?;
                keys.certify(&root.certify(&Request::of(&keys, node.clone()))?)?;
                root.adopt(part.clone())?;
            }
            (certificate, _) => keys.certify(certificate.unwrap_or_default())?,
        }
        // Use the address that was approved, even if this run of the command was given another.
        let address = Some(node.peer_address.clone()).filter(|address| !address.is_empty());
        let has_proxy = ["HTTPS_PROXY", "https_proxy"].into_iter().filter_map(env::var_os).any(|url| !url.is_empty());
        let _lock = NodeDir::lock_known();
        let listening = Listening { address, ..self.listening.clone() };
        let ports = listening.choose()?;
        let ports = Ports { uses_proxy: has_proxy && node.is_reachable(), ..ports };
        if let Some(heritage) = heritage {
            let unusable = |reason: String| format!("the inviter's settings cannot be used: {}", plain(&reason));
            let inherited = heritage.accept().map_err(|reason| JoinError::Refused(unusable(reason)))?;
            let further = self.dir.finish_further(&agreement, &listening, &ports, self.host.as_deref(), inherited)?;
            return Ok(Joined { agreement, node, ports, further: Some(further) });
        }
        let roster = agreement.roster();
        let network = agreement.genesis.network_id();
        let inviter = roster.members().iter().find(|member| Pin::new(network, &member.key) == self.code.pin);
        // Record the inviter only if it is a member, since the core's grants are accepted anyway.
        let inviter = inviter.map(|member| &member.org).filter(|inviter| **inviter != org && !roster.is_core(inviter));
        self.dir.finish(&agreement, &ports, Beginning::Guest { inviter })?;
        Ok(Joined { agreement, node, ports, further: None })
    }

    /// Finds our node among those that the inviter lists for our organisation. Fails unless the inviter has used our
    /// node's key and our root.
    fn own_among(
        &self,
        nodes: &[NodeEntry],
        part: Option<&OrganisationNodes>,
    ) -> Result<(NodeKeys, NodeEntry), JoinError> {
        let root = Root::load(&self.dir.root()).ok();
        let has_our_root = root.is_none_or(|root| part.is_some_and(|part| part.org == root.part().org));
        let found = NodeKeys::find(&self.dir.keys())?.filter(|_| has_our_root).and_then(|keys| {
            let node = nodes.iter().find(|node| node.key == keys.public_key())?.clone();
            Some((keys, node))
        });
        found.ok_or_else(|| {
            JoinError::Refused(format!("the inviter has proposed other keys than those in {}", self.dir))
        })
    }

    fn read(&self, network: NetworkId, text: &str) -> Result<Agreement, JoinError> {
        let refused =
            |reason: &str| JoinError::Refused(format!("the inviter's genesis cannot be used: {}", plain(reason)));
        let agreement = Agreement::parse(text).map_err(|error| refused(&error.to_string()))?;
        let is_pinned = agreement.genesis.network_id() == network && agreement.missing().is_empty();
        if is_pinned { Ok(agreement) } else { Err(refused("it is not the signed genesis of the network in the code")) }
    }

    fn inviter(&self) -> &str {
        to_dial(&self.code.address, true).unwrap_or_default()
    }

    fn has_public_address(&self) -> bool {
        self.listening.address.as_deref().is_some_and(|address| split_address(address).is_ok())
    }

    fn failed(&self, error: io::Error) -> JoinError {
        JoinError::Talk(self.inviter().into(), error)
    }
}

async fn listen(address: &str) -> io::Result<TcpListener> {
    let (host, port) = split_address(address).map_err(io::Error::other)?;
    TcpListener::bind(host, port).await
}

fn check_clock(inviter_ms: u64) -> Result<(), JoinError> {
    let now_ms = wall_ms();
    let offset_ms = now_ms.abs_diff(inviter_ms);
    let relation = if now_ms < inviter_ms { "behind" } else { "ahead of" };
    let seconds = offset_ms.saturating_add(500) / 1000;
    if offset_ms > CLOCK_OFFSET_MS_MAX { Err(JoinError::Clock { seconds, relation }) } else { Ok(()) }
}

/// Answers every connection with the session's token, by which the inviter checks our address. The token means nothing
/// to anybody else.
async fn show_token(listener: Option<TcpListener>, token: Digest) -> Infallible {
    while let Some(listener) = &listener
        && let Ok((mut socket, _)) = listener.accept().await
    {
        let _ = socket.write_all(&token.0).await;
    }
    std::future::pending().await
}
