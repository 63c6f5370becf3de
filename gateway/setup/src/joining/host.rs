//! This module is the inviter's side of an invitation, which answers a guest and proposes the network change that
//! admits it.

use super::genesis::Current;
use super::wire::{self, GUEST_BYTES_MAX};
use crate::config::Heritage;
use crate::credentials::{CredentialsError, Root};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};
use tokio_rustls::server::TlsStream;
use waybill_broker::broker::Broker;
use waybill_identity::Identity;
use waybill_identity::invitation::{ALPN, Answer, Application, Greeting, Hello, Invitation, Session, Welcome};
use waybill_identity::proposal::{Admission, Filed, ProposalStatus};
use waybill_ledger::roster::{ChangeError, Roster};
use waybill_node::joining::{Issued, Usage};
use waybill_tasks::{Tasks, blocking};
use waybill_transport::{Route, TcpStream, dial};
use waybill_types::address::to_dial;
use waybill_types::calendar::utc;
use waybill_types::{Digest, NetworkChange, NodeEntry, NodeId, OrgId, PublicKey};

/// The time limit for a whole conversation with a guest.
const TALK_TIMEOUT: Duration = Duration::from_secs(45);
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(8);
/// How long an answer waits for a signed change to come into force.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Host {
    pub broker: Arc<Broker>,
    pub identity: Arc<Identity>,
    pub current: Arc<Current>,
    /// Where the organisation's root is, unless it is offline.
    pub root: Option<PathBuf>,
    /// The configuration file that the organisation's further nodes inherit. It is `None` in a separate connector
    /// process.
    pub config_file: Option<PathBuf>,
}

/// An application that fits its invitation.
struct Fitting {
    node: NodeEntry,
    change: NetworkChange,
    admission: Option<Admission>,
}

impl Host {
    pub fn serve(self, tasks: &Tasks) {
        let port = self.broker.ledgers.consensus.port().clone();
        let host = Arc::new(self);
        tasks.restarting("replacements", host.clone(), Self::run_replacements);
        let talk = move |stream| {
            let host = host.clone();
            async move { host.talk(stream).await }
        };
        match wire::server_config() {
            Ok(tls) => port.serve_strangers(ALPN, tasks, TALK_TIMEOUT, tls, talk),
            Err(error) => tracing::error!(%error, "this node does not accept requests to join"),
        }
    }

    async fn talk(&self, mut stream: TlsStream<TcpStream>) -> io::Result<()> {
        let ledgers = &self.broker.ledgers;
        let session = Session::of(stream.get_ref().1).map_err(io::Error::other)?;
        let hello: Hello = wire::receive(&mut stream, GUEST_BYTES_MAX).await?;
        if !hello.has_code(&session) {
            return wire::send(&mut stream, &Greeting::Intercepted).await;
        }
        let Some(issued) = self.broker.invitations.find(&hello.invitation) else {
            return wire::send(&mut stream, &Greeting::Unknown).await;
        };
        let has_key = |key: &PublicKey| hello.is_from(key, &session);
        let answer = self.status(&issued, has_key).await;
        let may_apply = matches!(answer, Answer::Open { .. });
        let heritage = self.heritage(&issued, &answer).await;
        let welcome = Welcome::new(
            &self.identity,
            ledgers.consensus.network(),
            &session,
            ledgers.now_ms(),
            issued.invitation.clone(),
            answer,
        );
        wire::send(&mut stream, &Greeting::Known(Box::new(welcome))).await?;
        if !may_apply {
            return send_heritage(&mut stream, heritage).await;
        }
        let application = wire::receive(&mut stream, GUEST_BYTES_MAX).await?;
        let (Ok(answer) | Err(answer)) = self.take(&issued, application, has_key, session.token()).await;
        wire::send(&mut stream, &answer).await?;
        send_heritage(&mut stream, self.heritage(&issued, &answer).await).await
    }

    /// Returns our settings, but only for a guest that has been admitted as a node of our own organisation, because
    /// they contain secrets.
    async fn heritage(&self, issued: &Issued, answer: &Answer) -> Option<Heritage> {
        let is_ours = issued.invitation.org == self.broker.ledgers.org && matches!(answer, Answer::Admitted { .. });
        let file = self.config_file.clone().filter(|_| is_ours)?;
        let read = blocking(move || Heritage::of(&file)).await;
        read.inspect_err(|mistakes| tracing::error!(%mistakes, "a further node cannot inherit the settings")).ok()
    }

    /// Returns the first answer to a guest that has the code, which depends on whether the code is open, expired,
    /// withdrawn or used.
    async fn status(&self, issued: &Issued, has_key: impl Fn(&PublicKey) -> bool) -> Answer {
        let inviter = &self.broker.ledgers.org;
        let expires_ms = issued.invitation.expires_ms;
        let refusal = match issued.usage {
            Usage::Withdrawn => format!("{inviter} has withdrawn this code, or replaced it with a newer one"),
            Usage::Unused if !issued.is_open(self.broker.ledgers.access_ms()) => {
                format!("this code expired at {}: ask {inviter} for a new one", utc(expires_ms))
            }
            Usage::Used { key, at_ms, .. } if !has_key(&key) => format!(
                "this code was used at {}. If that was you, repeat the command with the same --dir. If not, tell {inviter} at once",
                utc(at_ms)
            ),
            Usage::Used { node, key, change, .. } => {
                return self.outcome(&issued.invitation.org, node, key, change).await;
            }
            Usage::Unused => {
                return self.with_agreement(&issued.invitation.org, |agreement| Answer::Open { agreement }).await;
            }
        };
        Answer::Refused(refusal)
    }

    /// What has become of a guest's application. If another change has overtaken it, the guest may apply again.
    async fn outcome(&self, guest: &OrgId, node: NodeId, key: PublicKey, change: Digest) -> Answer {
        let proposals = &self.broker.proposals;
        let ledgers = &self.broker.ledgers;
        // Read the proposals before the roster, or a change that comes into force between the two reads would seem to
        // have vanished.
        let all = proposals.all();
        let roster = ledgers.system().roster().clone();
        let its = all.into_iter().filter(|filed| roster.to_sign(&filed.proposal.change) == change);
        let filed =
            its.filter(|filed| filed.proposal.sponsor == ledgers.node).max_by_key(|filed| filed.proposal.made_ms);
        if roster.member(node).is_some_and(|member| member.key == key) {
            let certificate = filed.as_ref().and_then(|filed| filed.proposal.certificate.clone()).map(|it| it.0);
            if certificate.is_none() && filed.is_some_and(|filed| filed.proposal.admission.is_some()) {
                return Answer::Later("the certificate has not arrived from the node at which the root signed".into());
            }
            return self.with_agreement(guest, |agreement| Answer::Admitted { agreement, certificate }).await;
        }
        match filed {
            _ if roster.owner(node).is_some() => Answer::Refused(format!(
                "node {node} has left the network, or its number was taken meanwhile: ask for a new code, and use an empty --dir"
            )),
            Some(Filed { status: ProposalStatus::Declined(by), .. }) => {
                let by: Vec<_> = by.iter().map(ToString::to_string).collect();
                Answer::Refused(format!("{} declined", by.join(" and ")))
            }
            Some(filed) => {
                let pending = proposals.explain(filed);
                Answer::Waiting { change: Box::new(pending.filed.proposal.change), waits_for: pending.waits_for }
            }
            None => self.with_agreement(guest, |agreement| Answer::Open { agreement }).await,
        }
    }

    async fn with_agreement(&self, guest: &OrgId, answer: impl FnOnce(String) -> Answer) -> Answer {
        if !self.broker.health.has_joined() {
            return Answer::Later("the inviter's node is still starting, or cannot reach the core".into());
        }
        let ledgers = &self.broker.ledgers;
        let hides_members = self.broker.ledgers.system().hides_members();
        if self.broker.settings.hides_members && !hides_members && *guest != ledgers.org {
            return Answer::Later("the core has yet to decide that members do not see each other".into());
        }
        if ledgers.consensus.is_hidden() && *guest != ledgers.org {
            return Answer::Refused("the network hides its members, so only its core invites".into());
        }
        match self.current.shown_to(guest).await {
            Ok(agreement) => answer(agreement.to_json()),
            Err(reason) => Answer::Later(format!("the inviter's node cannot read its ledger: {reason}")),
        }
    }

    /// Checks an application, marks the code as used, and proposes the guest. Nothing is changed until the checks have
    /// passed.
    async fn take(
        &self,
        issued: &Issued,
        application: Application,
        has_key: impl Fn(&PublicKey) -> bool,
        token: Digest,
    ) -> Result<Answer, Answer> {
        let Broker { ledgers, invitations, proposals, .. } = &*self.broker;
        let (Application::Organisation { listens, .. } | Application::Node { listens, .. }) = application;
        let key = match &application {
            Application::Organisation { change, .. } => change.part.nodes.first().map(|node| node.key),
            Application::Node { node, .. } => Some(node.key),
        };
        // Check this first, since the other refusals could reveal whose key it is.
        if key.is_some_and(|key| !has_key(&key)) {
            return Err(Answer::Refused("the node's key is not yours".into()));
        }
        let dismissed = self.dismissed_with(issued, &application).await?;
        let roster = ledgers.system().roster().clone();
        let Fitting { node, change, admission } = self.fit(&roster, &issued.invitation, application, dismissed)?;
        let at_ms = match issued.usage {
            Usage::Used { key, .. } if key != node.key => return Err(Answer::Refused("this code is used".into())),
            Usage::Used { at_ms, .. } => at_ms,
            Usage::Unused | Usage::Withdrawn => ledgers.now_ms(),
        };
        if let Some(address) = to_dial(&node.peer_address, admission.is_some()).filter(|_| listens) {
            let route = ledgers.consensus.port().route(admission.is_some());
            check_address(address, route, token).await.map_err(Answer::Unreachable)?;
        }
        let signed = roster.to_sign(&change);
        let usage = Usage::Used { node: node.id, key: node.key, at_ms, change: signed };
        invitations.take(issued, usage).map_err(|error| Answer::Later(error.to_string()))?;
        let id = proposals.propose(change, admission).map_err(|error| Answer::Later(error.to_string()))?;
        if invitations.find(&issued.invitation.key).is_none_or(|now| now.usage != usage) {
            // The code was withdrawn just before the proposal existed, so the withdrawal could not cancel it.
            proposals.decline(&id).map_err(|error| Answer::Later(error.to_string()))?;
        }
        if issued.is_signed {
            self.sign(&id, roster).await;
        }
        proposals.settled(&id, Instant::now() + SETTLE_TIMEOUT).await;
        Ok(self.outcome(&node.org, node.id, node.key, signed).await)
    }

    /// Checks that a guest asks for exactly what its invitation offers, since the root may sign the change without an
    /// operator seeing it. The change also removes the node `dismissed`.
    fn fit(
        &self,
        roster: &Roster,
        invitation: &Invitation,
        application: Application,
        dismissed: Option<NodeId>,
    ) -> Result<Fitting, Answer> {
        let ledgers = &self.broker.ledgers;
        let org = &invitation.org;
        let misfit = || Answer::Refused("the request to join does not match the invitation".into());
        let fitting = match application {
            Application::Organisation { .. } if roster.part(org).is_some() => {
                return Err(Answer::Refused(format!("the network has an organisation {org} already")));
            }
            Application::Organisation { change, .. } => {
                let ([node], [(signer, _)]) = (&change.part.nodes[..], &change.consents[..]) else {
                    return Err(misfit());
                };
                if (&change.part.org.id, signer, change.role) != (org, org, Some(invitation.role)) {
                    return Err(misfit());
                }
                Fitting { node: node.clone(), change, admission: None }
            }
            Application::Node { node, tls_key, .. } => {
                let ours =
                    roster.part(org).zip(roster.role(org)).filter(|_| *org == ledgers.org && tls_key.len() == 65);
                let (mut part, role) = ours.map(|(part, role)| (part.clone(), role)).ok_or_else(misfit)?;
                // Admit one node at a time: an organisation's changes are numbered, so the second of two pending
                // changes would have to be signed again.
                if let Some(other) = self
                    .broker
                    .proposals
                    .pending()
                    .iter()
                    .find(|it| it.filed.proposal.subject() == org && it.sponsor == *org)
                {
                    return Err(Answer::Later(format!("another change comes first ({})", other.what)));
                }
                part.nodes.retain(|other| Some(other.id) != dismissed);
                part.nodes.push(node.clone());
                part.nodes.sort_by_key(|node| node.id);
                let admission = Some(Admission { node: node.id, tls_key });
                Fitting { node, change: roster.change_with_role(part, role), admission }
            }
        };
        if ledgers.system().hides_members() && roster.owner(fitting.node.id).is_some_and(|owner| owner != org) {
            return Err(Answer::NumberTaken);
        }
        match roster.check_under(ledgers.system().rules(), &fitting.change) {
            Ok(()) | Err(ChangeError::NotApproved { .. }) => Ok(fitting),
            Err(error @ ChangeError::Stale { .. }) => Err(Answer::Later(error.to_string())),
            Err(error) => Err(Answer::Refused(error.to_string())),
        }
    }

    /// Approves the change for our organisation, if its root is online. The root is read from disk each time, so taking
    /// it offline has effect at once.
    pub(super) async fn sign(&self, id: &Digest, roster: Arc<Roster>) {
        let proposals = &self.broker.proposals;
        let pending = proposals.pending().into_iter().find(|pending| pending.filed.id == *id && pending.needs_us);
        let Some((dir, pending)) = self.root.clone().zip(pending) else { return };
        let proposal = pending.filed.proposal;
        let approval =
            blocking(move || Root::load(&dir)?.approve(&roster, &proposal.change, proposal.admission.as_ref()));
        let approved = match approval.await {
            Err(CredentialsError::NoRoot(_)) => return,
            Err(error) => Err(error.to_string()),
            Ok(approval) => proposals.approve(id, approval).map_err(|error| error.to_string()),
        };
        if let Err(error) = approved {
            tracing::warn!(error, change = pending.what, "the root in root.dir has not signed: use `waybill approve`");
        }
    }
}

/// Sends the settings that a further node inherits. They follow the last answer, so guests of release 0.3, which stop
/// reading there, are not disturbed.
async fn send_heritage(stream: &mut TlsStream<TcpStream>, heritage: Option<Heritage>) -> io::Result<()> {
    match heritage {
        Some(heritage) => wire::send(stream, &heritage).await,
        None => Ok(()),
    }
}

/// Checks that the guest answers at its address with the session's token. Nothing is sent to that address.
async fn check_address(address: &str, route: Route, token: Digest) -> Result<(), String> {
    let mut socket = dial(address, route, ADDRESS_TIMEOUT).await.map_err(|error| error.to_string())?;
    let mut found = [0; 32];
    match timeout(ADDRESS_TIMEOUT, socket.read_exact(&mut found)).await {
        Ok(Ok(_)) if found == token.0 => Ok(()),
        _ => Err(format!("something else answers at {address}")),
    }
}
