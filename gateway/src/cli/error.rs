//! This module defines the errors of commands, grouped by who is to blame. Each displays as one sentence for the
//! operator.

use super::remote::RemoteError;
use hyper::StatusCode;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use waybill_admin::operations::invitations::InvitationError;
use waybill_admin::operations::network::takeovers::StepError;
use waybill_ledger::genesis::GenesisError;
use waybill_protocol::text::plain;
use waybill_recovery::BackupError;
use waybill_setup::config::Mistakes;
use waybill_setup::credentials::CredentialsError;
use waybill_setup::directory::SetupError;
use waybill_setup::joining::JoinError;

/// The exit code `EX_CONFIG` from sysexits.h, which says that a restart would not help.
const MISCONFIGURED: u8 = 78;

type Cause = Box<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub(super) enum CliError {
    // Errors in the operator's request or files.
    /// The command line cannot be parsed.
    #[error("{}", .0.to_string().trim_start_matches("error: ").split("\n\n").next().unwrap_or_default())]
    Arguments(clap::Error),
    /// What the operator has asked for cannot be done. The text says what to change.
    #[error("{0}")]
    Usage(String),
    /// A destructive command has only shown what it would do. The message ends with the command that does that.
    #[error("{}:\n{command}", plain(reason))]
    Unconfirmed { reason: String, command: String },
    /// A file or a directory cannot be used, or has the wrong content.
    #[error("{}: {problem}", .path.display())]
    File { path: PathBuf, problem: Cause },
    #[error("{} cannot be read: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    #[error("{} cannot be written: {}", .0.display(), .1)]
    Unwritable(PathBuf, io::Error),
    #[error(transparent)]
    Config(#[from] Mistakes),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error(transparent)]
    Genesis(#[from] GenesisError),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    /// The node cannot run until its configuration or its program is changed.
    #[error("{0}")]
    Misconfigured(String),

    // Errors of a node, or of the connection to it.
    #[error(transparent)]
    Node(#[from] AskError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// Sending, fetching or removing the file with this name has failed.
    #[error("{0}: {1}")]
    Transfer(String, RemoteError),
    #[error(transparent)]
    Step(#[from] StepError),
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The node in a local directory does not answer. The text says why, as far as this machine can tell.
    #[error("{0}")]
    NodeDown(String),
    #[error(transparent)]
    NotStarted(Cause),

    // Errors of this machine.
    #[error(transparent)]
    System(io::Error),
    #[error("cannot start the runtime: {0}")]
    NoRuntime(io::Error),
    /// Standard input could not be read. The first field names what was expected from it.
    #[error("{0} cannot be read: {1}")]
    Input(&'static str, io::Error),
    #[error("the output cannot be written: {0}")]
    Output(io::Error),
    /// Another program has failed: cargo, or the command that prints the keys' secret.
    #[error("{0}")]
    Tool(String),
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The node has aborted a backup. The fields are the node's reason and the backup's destination.
    #[error("{0}. An earlier backup in {1} is still intact")]
    BackupFailedAtNode(String, String),
    /// A step of a restore or recovery has failed with this error.
    #[error("{0}")]
    Restore(Cause),

    // The command has run, but its result is a failure.
    /// A receipt, a proof or a contract has not passed its check.
    #[error("{0}")]
    CheckFailed(String),
    /// Some of the work is done. The text says what is not.
    #[error("{0}")]
    Incomplete(String),

    /// Wraps another error whose text may contain names that a partner has chosen. It is displayed without control
    /// characters.
    #[error("{}", plain(&.0.to_string()))]
    Escaped(Box<CliError>),
}

/// Why a request to a node has no usable response. Each variant but `Refused` and `InvalidPath` begins with the node's
/// address.
#[derive(Debug, thiserror::Error)]
pub(super) enum AskError {
    /// The operator has given a name that is not valid in the request's path.
    #[error("{0}: {1}")]
    InvalidPath(String, hyper::http::uri::InvalidUri),
    #[error("{0} does not answer: {1}. Check that the node runs, and that this is its http.listener")]
    Unreachable(String, String),
    /// The node has answered with this status and reason.
    #[error("{1}")]
    Refused(StatusCode, String),
    #[error("the response from {0} was interrupted: {1}")]
    Interrupted(String, String),
    #[error("the response from {0} has ended too early")]
    EndedEarly(String),
    #[error("{0} is not a Waybill node of release 0.3 or later, or is too old for this command")]
    UnknownRoute(String),
    #[error("{0} runs release 0.1, which cannot tell: ask a node that is upgraded")]
    KnowsNoRules(String),
    #[error("the answer of {0} cannot be read: {1}")]
    NotJson(String, serde_json::Error),
    #[error("{0} sends no backup: {1}")]
    NoBackup(String, Cause),
    /// The response does not have the form that the route should return.
    #[error("{0}: {1}")]
    InvalidResponse(String, Cause),
}

impl CliError {
    pub fn usage(text: impl ToString) -> Self {
        CliError::Usage(text.to_string())
    }

    pub fn file(path: &Path, problem: impl Into<Cause>) -> Self {
        CliError::File { path: path.to_owned(), problem: problem.into() }
    }

    /// Makes an error safe to print if its text may contain names that a partner has chosen.
    pub fn escaped(self) -> Self {
        if matches!(self, CliError::Unconfirmed { .. }) { self } else { CliError::Escaped(Box::new(self)) }
    }

    /// Whether a node has answered with this status.
    pub fn has_status(&self, status: StatusCode) -> bool {
        matches!(self, CliError::Node(AskError::Refused(answered, _)) if *answered == status)
    }

    /// The `kind` that `--json` prints. Scripts rely on these words.
    pub fn kind(&self) -> &'static str {
        use CliError::*;
        match self {
            Arguments(_) | Usage(_) | Unconfirmed { .. } => "usage",
            Config(_) | Misconfigured(_) => "configuration",
            Node(AskError::Refused(StatusCode::SERVICE_UNAVAILABLE, _))
            | Node(AskError::Unreachable(..) | AskError::Interrupted(..) | AskError::EndedEarly(_))
            | Remote(RemoteError::Unavailable(_))
            | Transfer(_, RemoteError::Unavailable(_))
            | NodeDown(_) => "unavailable",
            Node(AskError::Refused(..)) | Remote(_) | Transfer(..) => "refused",
            CheckFailed(_) => "check_failed",
            Incomplete(_) => "incomplete",
            Escaped(error) => error.kind(),
            _ => "failed",
        }
    }

    pub fn exit_code(&self) -> ExitCode {
        match self {
            CliError::Arguments(error) => ExitCode::from(error.exit_code() as u8),
            CliError::Misconfigured(_) => ExitCode::from(MISCONFIGURED),
            _ => ExitCode::FAILURE,
        }
    }
}
