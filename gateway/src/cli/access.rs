//! `waybill access` lists and changes the grants, offers and requests between organisations.

use super::client::{Preferred, Target, ask, fetch_report, send};
use super::confirm::Repeated;
use super::{CliError, NodeArguments, Output, dates, runtime};
use clap::{ArgGroup, Subcommand};
use hyper::StatusCode;
use waybill_admin::operations::access::{AccessChange, ListAccess, PreviewSharing};
use waybill_protocol::text::plain;
use waybill_types::OrgId;

#[derive(Debug, clap::Args)]
pub(super) struct AccessArguments {
    /// Without one: list what partners have granted you, your own grants, offers and requests.
    #[command(subcommand)]
    command: Option<AccessCommand>,
    #[command(flatten)]
    node: NodeArguments,
}

/// Topics are named like `acme.orders`. `acme.lab-*` means all of acme's topics with that prefix.
#[derive(Debug, Subcommand)]
enum AccessCommand {
    /// Let a partner read topics, or write to them.
    Grant {
        /// The partner.
        partner: String,
        /// Topics of this organisation: `orders`, or `lab-*`. They need not exist yet.
        topics: String,
        /// Grant write access instead of read access.
        #[arg(long)]
        write: bool,
        /// When access expires: 2027-01-31T12:00Z, or 30d from now. A date means 00:00 UTC, so it leaves that day out.
        #[arg(long, value_name = "TIME", value_parser = dates::expiry)]
        until: Option<String>,
    },
    /// End a partner's access. For a prefix, narrower grants end too. The partner keeps what it has received.
    Revoke {
        /// The partner.
        partner: String,
        /// Topics of this organisation: `orders`, or `lab-*`.
        topics: String,
        /// End only read access.
        #[arg(long, conflicts_with = "write")]
        read: bool,
        /// End only write access.
        #[arg(long)]
        write: bool,
    },
    /// Offer topics to partners, who can then ask for access.
    Offer {
        /// Topics of this organisation: `orders`, or `lab-*`.
        topics: String,
        /// A description of their content.
        #[arg(long)]
        description: String,
        /// Offer them to this partner only. A hidden member sees no other offers.
        #[arg(long, value_name = "PARTNER")]
        to: Option<String>,
    },
    /// Withdraw an offer. Partners that have access keep it.
    Withdraw {
        /// The topics, exactly as they were offered.
        topics: String,
        /// The partner to which they were offered.
        #[arg(long, value_name = "PARTNER")]
        to: Option<String>,
    },
    /// Ask a partner for access.
    #[command(group(ArgGroup::new("kind").required(true)))]
    Ask {
        /// The partner's topics: `acme.orders`, or `acme.lab-*`.
        topics: String,
        /// Ask for write access instead of read access.
        #[arg(long)]
        write: bool,
        /// What the access is needed for. The partner must offer the topics.
        #[arg(long, group = "kind")]
        purpose: Option<String>,
        /// Ask a partner that you have invited for one topic that it does not offer, and say what people call it:
        /// Invoices.
        #[arg(long, group = "kind", conflicts_with = "write")]
        label: Option<String>,
        /// With --label: the topic is to carry files.
        #[arg(long, requires = "label", conflicts_with_all = ["purpose", "withdraw"])]
        files: bool,
        /// Take the request back.
        #[arg(long, group = "kind")]
        withdraw: bool,
    },
    /// Approve a partner's request. A topic that your inviter asks for is created if need be.
    Approve {
        /// The partner that asked.
        partner: String,
        /// The requested topics.
        topics: String,
        /// Approve a request for write access instead of read access.
        #[arg(long)]
        write: bool,
        /// When access expires: 2027-01-31T12:00Z, or 30d from now. A date means 00:00 UTC, so it leaves that day out.
        #[arg(long, value_name = "TIME", value_parser = dates::expiry)]
        until: Option<String>,
        /// Confirm that a topic which exists, or whose name is in use, is shared. The preview ends with the whole
        /// command.
        #[arg(long, value_name = "PLAN")]
        as_shown: Option<String>,
    },
    /// Decline a partner's request.
    Decline {
        /// The partner that asked.
        partner: String,
        /// The requested topics.
        topics: String,
        /// Decline a request for write access instead of read access.
        #[arg(long)]
        write: bool,
        /// The reason, which the partner sees.
        #[arg(long)]
        reason: String,
    },
    /// Agree that a partner sequences one of its topics alone, with waybill.ordering=owner.
    Consent {
        /// The partner's topic: `acme.orders`.
        topic: String,
        /// Withdraw a consent that has not been used yet.
        #[arg(long)]
        withdraw: bool,
    },
    /// Keep a name for a topic of this organisation, whatever partners share under it.
    Reserve {
        /// The name that clients of this organisation use.
        name: String,
    },
    /// Remove a name's binding to a partner's topic, or its reservation.
    Free {
        /// The name that clients of this organisation use.
        name: String,
    },
    /// Give a partner's topic a local name, under which clients also write to it.
    Name {
        /// The partner's topic: `acme.orders`.
        topic: String,
        /// The name for clients of this organisation to use.
        name: String,
    },
}

/// Lists offers and requests, or changes them.
pub(super) fn run(arguments: AccessArguments, out: &Output) -> Result<(), CliError> {
    let AccessArguments { command, node } = arguments;
    let address = node.address(Preferred::Trader)?;
    let runtime = runtime()?;
    let Some(command) = command else {
        let answer = runtime.block_on(fetch_report(&address, &ListAccess { format: out.format() }))?;
        return out.document(answer);
    };
    if let AccessCommand::Grant { until, .. } | AccessCommand::Approve { until, .. } = &command {
        dates::remark_on_until(until.as_deref());
    }
    let change = change(command)?;
    match runtime.block_on(send(&address, &change)) {
        Ok(done) => out.say(format_args!("{}", done.trim_end())),
        Err(error) => Err(runtime.block_on(unconfirmed(&address, &change, &error, out)).unwrap_or(error)),
    }
}

/// If an approval was refused because it needs a second confirmation, returns the preview with the command that
/// confirms.
async fn unconfirmed(address: &Target, change: &AccessChange, error: &CliError, out: &Output) -> Option<CliError> {
    let AccessChange::Approve { partner, topics, write: false, as_shown, .. } = change else { return None };
    let partner = OrgId::new(partner).ok().filter(|_| error.has_status(StatusCode::CONFLICT))?;
    // Without a preview, as from an older node, the refusal stands as it is.
    let Ok(Some(sharing)) = ask(address, &PreviewSharing { partner, topic: topics.clone() }).await else { return None };
    let reason = format!("nothing is shared yet. {} To share it, run", plain(&sharing.warnings.join(" ")));
    let command = Repeated::typed(out).with_option("--as-shown", &sharing.plan);
    (as_shown.as_ref() != Some(&sharing.plan)).then(|| command.unconfirmed(reason, out))
}

fn change(command: AccessCommand) -> Result<AccessChange, CliError> {
    let partners = |topics: String| match topics.split_once('.') {
        Some((owner, topics)) => Ok((owner.to_owned(), topics.to_owned())),
        None => Err(CliError::Usage(format!("{topics}: name the owner too, as in PARTNER.{topics}"))),
    };
    Ok(match command {
        AccessCommand::Grant { partner, topics, write, until } => AccessChange::Grant { partner, topics, write, until },
        AccessCommand::Revoke { partner, topics, read, write } => {
            AccessChange::Revoke { partner, topics, read: !write, write: !read }
        }
        AccessCommand::Offer { topics, description, to } => AccessChange::Offer { topics, description, partner: to },
        AccessCommand::Withdraw { topics, to } => AccessChange::Withdraw { topics, partner: to },
        AccessCommand::Ask { topics, write, purpose, label, files, .. } => {
            let (owner, topics) = partners(topics)?;
            match (purpose, label) {
                (Some(purpose), _) => AccessChange::Ask { owner, topics, write, purpose },
                (None, Some(label)) => AccessChange::AskToShare { owner, topic: topics, label, files },
                (None, None) => AccessChange::TakeBack { owner, topics, write },
            }
        }
        AccessCommand::Approve { partner, topics, write, until, as_shown } => {
            AccessChange::Approve { partner, topics, write, until, as_shown }
        }
        AccessCommand::Decline { partner, topics, write, reason } => {
            AccessChange::Decline { partner, topics, write, reason }
        }
        AccessCommand::Consent { topic, withdraw } => {
            let (owner, topic) = topic.split_once('.').unwrap_or(("", &topic));
            AccessChange::Consent { owner: owner.into(), topic: topic.into(), withdraw }
        }
        AccessCommand::Reserve { name } => AccessChange::Reserve { name },
        AccessCommand::Free { name } => AccessChange::Free { name },
        AccessCommand::Name { topic, name } => {
            let (owner, topic) = partners(topic)?;
            AccessChange::Name { owner, topic, name }
        }
    })
}
