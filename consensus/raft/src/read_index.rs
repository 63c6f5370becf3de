//! Obtains Raft's read index: the leader's commit index, confirmed by a majority.

use std::time::Duration;

/// Why a read barrier failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// No leader confirmed the commit index in time, or this member did not reach it.
    #[error("the Raft group did not confirm in time what is committed")]
    NoAnswer,
    /// This member has stopped.
    #[error("this member of the Raft group has stopped")]
    Stopped,
}

use openraft::error::RaftError;

use super::election::{changed_within, has_majority_soon, leader_of, stopped};
use super::message::{Request, Response};
use super::network::Members;
use super::types::Raft;

/// The delay before a retry.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Asks the current leader for the read index.
#[derive(Clone)]
pub(super) struct ReadIndex {
    pub raft: Raft,
    pub members: Members,
    /// The timeout for one request.
    pub timeout: Duration,
}

impl ReadIndex {
    /// An index at or after everything that was committed before this call. Retries until a leader answers.
    pub async fn ask(&self) -> Result<Option<u64>, BarrierError> {
        let mut metrics = self.raft.metrics();
        let me = metrics.borrow().id;
        loop {
            let leader = leader_of(&metrics.borrow_and_update());
            match leader {
                Some(leader) if leader == me && !has_majority_soon(&self.raft).await => {}
                Some(leader) if leader == me => match self.raft.get_read_log_id().await {
                    Ok((read, _)) => return Ok(read.map(|log_id| log_id.index)),
                    Err(RaftError::Fatal(_)) => return Err(BarrierError::Stopped),
                    Err(RaftError::APIError(_)) => {
                        // The attempt itself changes the metrics, so the wait below would return at once.
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                },
                Some(leader) => {
                    let asked = self.members.ask(leader, &Request::ReadIndex, self.timeout).await;
                    if let Ok(Response::ReadIndex(index)) = asked {
                        return Ok(index);
                    }
                }
                None => {}
            }
            if stopped(&metrics).is_some() {
                return Err(BarrierError::Stopped);
            }
            changed_within(&mut metrics, RETRY_PAUSE).await;
        }
    }
}
