//! `waybill invite` issues or withdraws an invitation code. Only the code goes to standard output, so that a script can
//! capture it.

use super::client::{Preferred, Target, ask, send};
use super::node::organisation;
use super::output::remark;
use super::{CliError, NodeArguments, Output, runtime};
use serde_json::json;
use waybill_admin::operations::invitations::{Draft, InvitationCommand, Inviter, ShowInviter};
use waybill_admin::wire::Hex;
use waybill_consensus::wall_ms;
use waybill_identity::Identity;
use waybill_identity::invitation::VALID_MS_MAX;
use waybill_node::joining::Replacement;
use waybill_setup::credentials::{IF_THE_ROOT_IS_LOST, NodeKeys};
use waybill_types::calendar::{parse_utc, utc};
use waybill_types::network::Role;
use waybill_types::{NodeId, OrgId};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The organisation to invite. Your own name invites another node of yours.
    org: String,
    /// Invite it into the core, which sequences the network's ledgers and approves who joins. It then needs an address.
    #[arg(long)]
    core: bool,
    /// Let the code expire sooner than in a week: 2027-01-31T12:00Z, or 2d from now. A date means 00:00 UTC, so it
    /// leaves that day out.
    #[arg(long, value_name = "TIME", value_parser = super::dates::expiry)]
    until: Option<String>,
    /// With your own name: the new node replaces this one, which is dismissed at the join if it is down, and otherwise
    /// once the new node has caught up.
    #[arg(long, value_name = "NODE", conflicts_with = "core")]
    replace: Option<u32>,
    /// Replace a node that is down even if it has the only copy of some batches, or sequences partitions alone.
    #[arg(long, requires = "replace", conflicts_with_all = ["core", "withdraw"])]
    force: bool,
    /// Withdraw the invitation, unless the organisation has joined. With your own name, this also ends a replacement.
    #[arg(long, conflicts_with_all = ["core", "until", "replace"])]
    withdraw: bool,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(arguments: Arguments, out: &Output) -> Result<(), CliError> {
    let Arguments { org, core, until, replace, force, withdraw, node } = arguments;
    let org = organisation(&org)?;
    let runtime = runtime()?;
    if withdraw {
        let command = InvitationCommand::Withdraw { organisation: org.to_string() };
        let answer = runtime.block_on(send(&node.address(Preferred::Trader)?, &command))?;
        return out.say(answer);
    }
    super::dates::remark_on_until(until.as_deref());
    let expires_ms = until.map(expiry).transpose()?;
    let inviting = runtime.block_on(Inviting::begin(&node))?;
    let replacement = replace.map(|old| Replacement { old: NodeId(old), is_forced: force });
    let issuing = inviting.issue(org, if core { Role::Core } else { Role::Member }, expires_ms, replacement);
    let (Draft { code, invitation, words, command: join }, note) = runtime.block_on(issuing)?;
    out.say(&code)?;
    out.fields(json!({
        "code": code.to_string(),
        "organisation": invitation.org.as_str(),
        "expires": utc(invitation.expires_ms),
        "words": words,
    }));
    let is_ours = invitation.org == inviting.inviter.node.0.org;
    let guest = if is_ours { "the new node's machine" } else { invitation.org.as_str() };
    remark(&format!(
        "\nAnyone with this code can join as {}, once, until {}. Send it to {guest}, to run:\n  \
         {join}\nThat prints the same words as here, unless the code was replaced on its way:\n  {words}\n{note}",
        invitation.org,
        utc(invitation.expires_ms),
    ));
    if inviting.identity.is_none() {
        remark("A login cannot sign for the root, so the guest will wait for your `waybill approve`.");
    } else if node.has_root_offline() {
        remark("The root is not on this machine, so the guest will wait for your `waybill approve --root DIR`.");
        if is_ours {
            remark(&format!("{IF_THE_ROOT_IS_LOST}."));
        }
    }
    Ok(())
}

/// A node at which invitations can be issued, with what is needed to draft and sign them.
pub(super) struct Inviting {
    address: Target,
    inviter: Inviter,
    /// The node's keys, unless the operator has logged in.
    identity: Option<Identity>,
}

impl Inviting {
    pub async fn begin(node: &NodeArguments) -> Result<Self, CliError> {
        let (identity, address) = if node.login.is_given() {
            (None, node.address(Preferred::Trader)?)
        } else {
            let (config, address) = node.configured()?;
            let keys = &config.process.keys;
            let (own, id) = NodeKeys::owner(keys)?;
            let identity = Identity::load(keys, own, id)
                .map_err(|error| CliError::Usage(format!("inviting requires the node's keys: {error}")))?;
            (Some(identity), address)
        };
        Ok(Inviting { inviter: ask(&address, &ShowInviter).await?, address, identity })
    }

    /// Makes a code that lasts until `expires_ms`, or for a week. Returns it with the node's note for the operator.
    pub async fn issue(
        &self,
        org: OrgId,
        role: Role,
        expires_ms: Option<u64>,
        replacement: Option<Replacement>,
    ) -> Result<(Draft, String), CliError> {
        let draft = self.inviter.draft(org, role, expires_ms.unwrap_or_else(|| wall_ms() + VALID_MS_MAX))?;
        let signed = replacement.map_or_else(|| draft.invitation.signed(), |it| it.signed(&draft.invitation));
        let sign = |identity: &Identity| Hex(identity.sign_as(&self.inviter.node.0.key, &signed.0));
        let signature = self.identity.as_ref().map(sign);
        let invitation = Hex(draft.invitation.clone());
        let command = match replacement.map(Hex) {
            Some(replacement) => InvitationCommand::Replace { invitation, replacement, signature },
            None => InvitationCommand::Issue { invitation, signature },
        };
        Ok((draft, send(&self.address, &command).await?))
    }
}

fn expiry(text: String) -> Result<u64, CliError> {
    let now_ms = wall_ms();
    let until_ms =
        parse_utc(&text).ok_or_else(|| CliError::Usage(format!("{text} is not a time: write it like 2027-01-31")))?;
    let fits = (now_ms..=now_ms + VALID_MS_MAX).contains(&until_ms);
    if fits { Ok(until_ms) } else { Err(CliError::Usage(format!("--until {text} is not within a week from now"))) }
}
