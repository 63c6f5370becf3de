//! With these forms, super users decide on partners' access, acceptance, budgets, holds and invitations.

use super::{APPROVE, ActionError, Done, HOLD, RELEASE, SHARE, UNSHARE, execute};
use crate::paths::CONFIRM_SHARING;
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use std::sync::Arc;
use waybill_admin::dispatch::{self, CommandError};
use waybill_admin::operations::access::{AccessChange, AccessError};
use waybill_admin::operations::holds::HoldCommand;
use waybill_admin::operations::invitations::{Draft, InvitationCommand, Inviter};
use waybill_admin::operations::partners::PartnerCommand;
use waybill_admin::wire::Hex;
use waybill_broker::broker::Broker;
use waybill_identity::invitation::VALID_MS_MAX;
use waybill_ledger::state_machine::EXPLANATION_BYTES_MAX;
use waybill_protocol::text::parse_size;
use waybill_types::OrgId;
use waybill_types::network::Role;

pub(super) async fn change_access(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
    path: &str,
) -> Result<String, ActionError> {
    let partner = form.text("partner").to_owned();
    let asked = form.text("topics").trim();
    let write = form.text("access") == "write";
    let what = format!("{partner} to {} {asked}", if write { "write" } else { "read" });
    // The command strips our organisation's name from the front, which suits what people type into the sharing form.
    // The other forms carry the ledger's exact text, so add a prefix for the command to strip.
    let prefix = format!("{}.", broker.ledgers.org);
    let topics = if asked.starts_with(&prefix) && path != SHARE { prefix + asked } else { asked.to_owned() };
    let until = Some(form.text("until").trim().to_owned()).filter(|until| !until.is_empty());
    let end = until.as_ref().map_or("with no end".into(), |until| format!("until {until}"));
    let run = |change| execute(broker, viewer, change);
    match path {
        SHARE => Ok(format!("Granted, {end}: {}.", run(AccessChange::Grant { partner, topics, write, until }).await?)),
        UNSHARE => Ok(run(AccessChange::Revoke { partner, topics, read: !write, write }).await? + "."),
        APPROVE => {
            let confirmation =
                link(CONFIRM_SHARING, &[("partner", &partner), ("topic", asked), ("until", form.text("until"))]);
            let as_shown = Some(form.text("as-shown").to_owned()).filter(|plan| !plan.is_empty());
            let command = AccessChange::Approve { partner, topics, write, until, as_shown };
            match dispatch::execute(broker, viewer.session().map_err(ActionError::Denied)?, command).await {
                Ok(note) => Ok(format!("Approved the request of {what}, {end}: {}.", note.replace('\n', "; "))),
                Err(CommandError::Failed(AccessError::Unconfirmed(_))) => Err(ActionError::Unconfirmed(confirmation)),
                Err(error) => Err(ActionError::Command(Box::new(error))),
            }
        }
        _ => {
            let reason = form.text("reason").to_owned();
            if reason.len() > EXPLANATION_BYTES_MAX {
                return Err(ActionError::ReasonTooLong(reason.len()));
            }
            run(AccessChange::Decline { partner, topics, write, reason }).await?;
            Ok(format!("Declined the request of {what}."))
        }
    }
}

pub(super) async fn change_hold(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
    path: &str,
) -> Result<String, ActionError> {
    let [topic, partner, pause] = ["topic", "partner", "scope"].map(|name| form.text(name).to_owned());
    // The ledger requires a reason, but one click must be enough, so supply a default.
    let reason = Some(form.text("reason").trim()).filter(|it| !it.is_empty()).unwrap_or("no reason given").to_owned();
    let command = match path {
        HOLD => HoldCommand::Place { topic, partner, pause, reason },
        RELEASE => HoldCommand::Release { topic, partner, reason },
        _ => HoldCommand::Revoke { topic, partner, reason },
    };
    Ok(execute(broker, viewer, command).await? + ".")
}

pub(super) async fn respond(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
    accepts: bool,
) -> Result<String, ActionError> {
    let partner = form.text("partner").to_owned();
    let topic = Some(form.text("topic").to_owned()).filter(|topic| !topic.is_empty());
    let command = match accepts {
        true => PartnerCommand::Accept { partner, topic },
        false => PartnerCommand::Decline { partner, topic, drop: form.text("copies") == "drop" },
    };
    Ok(execute(broker, viewer, command).await? + ".")
}

/// Sets the parts of a budget that the form gives, or returns to the defaults if it gives none.
pub(super) async fn limit(broker: &Arc<Broker>, viewer: &Viewer, form: &Fields) -> Result<String, ActionError> {
    let bytes = Some(form.text("bytes").trim()).filter(|text| !text.is_empty());
    let bytes = bytes.map(parse_size).transpose().map_err(ActionError::InvalidSize)?;
    let partitions = form.optional("partitions")?;
    let reset = bytes.is_none() && partitions.is_none();
    let command = PartnerCommand::Limit { partner: form.text("partner").to_owned(), bytes, partitions, reset };
    Ok(execute(broker, viewer, command).await? + ".")
}

pub(super) async fn ask_to_share(broker: &Arc<Broker>, viewer: &Viewer, form: &Fields) -> Result<String, ActionError> {
    let [owner, topic, label] = ["partner", "topic", "label"].map(|name| form.text(name).trim().to_owned());
    let done = format!("{owner} has been asked to share {topic}.");
    let files = form.text("content") == "files";
    execute(broker, viewer, AccessChange::AskToShare { owner, topic, label, files }).await.map(|_| done)
}

/// Issues an invitation. It is not signed with the node's key, so the guest must wait for the root's approval.
pub(super) async fn invite(broker: &Arc<Broker>, viewer: &Viewer, form: &Fields) -> Result<Done, ActionError> {
    let name = form.text("partner").trim();
    let org = OrgId::new(name).map_err(|error| ActionError::InvalidOrganisation(name.into(), error))?;
    if org == broker.ledgers.org {
        return Err(ActionError::OwnOrganisation(org));
    }
    let role = if form.text("joins-as") == "core" { Role::Core } else { Role::Member };
    let draft = Inviter::of(broker).and_then(|it| it.draft(org, role, broker.ledgers.now_ms() + VALID_MS_MAX));
    let Draft { code, invitation, words, command } = draft?;
    let note =
        execute(broker, viewer, InvitationCommand::Issue { invitation: Hex(invitation), signature: None }).await?;
    let sentence = format!(
        "{name} is invited. {note} Send it the command below, which is shown only now, and works once within a week. \
         It must print the words “{words}”. Its request then appears here for approval, with six new words."
    );
    Ok(Done { secret: Some(command.replace("CODE", &code.to_string())), ..sentence.into() })
}

pub(super) async fn withdraw_invitation(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
) -> Result<String, ActionError> {
    execute(broker, viewer, InvitationCommand::Withdraw { organisation: form.text("partner").to_owned() }).await
}
