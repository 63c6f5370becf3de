//! This module defines the errors of the page's actions.

use crate::request::NotANumber;
use std::error::Error;
use waybill_admin::operations::invitations::InvitationError;
use waybill_broker::files::FileError;
use waybill_kafka::api::direct::InvalidPosition;
use waybill_ledger::state_machine::EXPLANATION_BYTES_MAX;
use waybill_types::{DecodeError, OrgId};

/// Why an action failed. The text is shown to the user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ActionError {
    // The user has typed something wrong.
    #[error(transparent)]
    NotANumber(#[from] NotANumber),
    #[error("“{0}”: {1}")]
    InvalidOrganisation(String, DecodeError),
    #[error("{0} is our own organisation. To add a node to it, run “waybill invite {0}”.")]
    OwnOrganisation(OrgId),
    #[error("The reason has {0} bytes. Shorten it to {EXPLANATION_BYTES_MAX}.")]
    ReasonTooLong(usize),
    #[error("To delete {0}, type its name.")]
    DeletionUnconfirmed(String),
    #[error("“{0}” is not a setting: write name=value.")]
    InvalidSetting(String),
    /// An unknown setting. The text suggests the setting that may have been meant.
    #[error("{0}")]
    UnknownSetting(String),
    #[error("{0}.")]
    InvalidPosition(#[from] InvalidPosition),
    #[error("{0}.")]
    InvalidTime(String),
    #[error("For the budget, {0}.")]
    InvalidSize(&'static str),
    #[error("Give the longest pause, or a daily deadline.")]
    NoExpectation,
    #[error("Give a name, a prefix such as lab-*, or * for all.")]
    NoResource,
    #[error("“{0}” is not an IP address.")]
    InvalidHost(String),

    // The form did not come from this node's pages.
    #[error("There is no such action. Reload the page.")]
    UnknownAction,
    #[error("The form's {0} is unknown. Reload the page.")]
    UnknownChoice(&'static str),
    #[error("Nothing was deleted, because {0} has changed since the page was shown. Look at it again.")]
    ChangedSinceShown(String),

    // The node has refused.
    /// The user is not signed in, or may not see the topic.
    #[error("{0}")]
    Denied(String),
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    #[error("Not confirmed: {0}.")]
    File(FileError),
    /// The [`CommandError`](waybill_admin::dispatch::CommandError) of any command.
    #[error("{0}")]
    Command(Box<dyn Error + Send>),
    /// An approval needs a second confirmation, on the page at this address.
    #[error("Nothing is shared yet. Read what the partner would get, and confirm it.")]
    Unconfirmed(String),
}
