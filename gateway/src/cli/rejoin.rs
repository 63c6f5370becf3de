//! Takes the root's steps for a running node that was restored while the core was off, on behalf of `waybill recover`.
//!
//! A node that has its root takes the same steps [by itself](waybill_recovery::rejoin_when_possible).

use super::CliError;
use super::client::{Target, ask};
use super::restore::TakeoverArguments;
use super::take_over::sign;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_admin::operations::health::ShowStatus;
use waybill_admin::operations::network::takeovers::{PlanTakeovers, Planned, TakeOver};
use waybill_node::backup::{ALONE_FILE, AloneState};
use waybill_node::health::Kind;
use waybill_recovery::{Rejoin, Restore};
use waybill_setup::config::ProcessConfig;
use waybill_setup::credentials::Root;
use waybill_setup::directory::{Listening, NodeDir, become_owner};
use waybill_types::{Codec, Takeover, TopicId, hex};

const ASK_EVERY: Duration = Duration::from_secs(1);

/// A node on this machine that has yet to finish rejoining.
pub(super) struct LoneNode {
    config: ProcessConfig,
    dir: NodeDir,
    root: PathBuf,
    /// The conflicts that the node had found before the plan was made. The command accepts no others.
    conflicts: BTreeSet<TopicId>,
}

impl LoneNode {
    /// Returns `None` for any other node. `root` is the operator's `--root`.
    pub fn open(config: &ProcessConfig, dir: &NodeDir, root: Option<PathBuf>) -> Result<Option<Self>, CliError> {
        let data = &config.data_dir;
        if !data.join(ALONE_FILE).exists() {
            return Ok(None);
        }
        become_owner(data).map_err(|error| CliError::file(data, error))?;
        let state = AloneState::load(data).map_err(|error| CliError::file(data, error))?;
        let root = root.or(config.root.clone()).unwrap_or_else(|| dir.root());
        let conflicts = state.filter(|state| !state.is_admitted()).map(|state| state.conflicts).unwrap_or_default();
        Ok(Some(LoneNode { config: config.clone(), dir: dir.clone(), root, conflicts }))
    }

    /// How many topics the node has used as private ones, although a lost node had shared them.
    pub fn conflicts(&self) -> usize {
        self.conflicts.len()
    }

    /// Gets the node admitted, waits for its restart, and signs its takeovers. Returns a line for the operator.
    pub async fn rejoin(&self, address: &Target, arguments: &TakeoverArguments) -> Result<String, CliError> {
        let options = arguments.restore(self.root.clone(), self.dir.clone(), Listening::default())?;
        let root = Root::load(&self.root)?;
        let accepted = self.conflicts.clone();
        let rejoin = Rejoin { config: &self.config, root: &self.root, dismisses_all: options.dismisses_all, accepted };
        rejoin.admit().await.map_err(CliError::Restore)?;

        let data = &self.config.data_dir;
        let mut deadline = Instant::now() + options.patience;
        let mut was_admitted = false;
        let mut obstacles = Ok(Vec::new());
        while let Some(state) = AloneState::load(data).map_err(|error| CliError::file(data, error))? {
            if state.is_admitted() && !std::mem::replace(&mut was_admitted, true) {
                deadline = Instant::now() + options.patience;
            }
            let has_new_conflicts = !state.is_admitted() && !state.conflicts.is_subset(&self.conflicts);
            if has_new_conflicts || Instant::now() >= deadline {
                return Err(unfinished(address, obstacles?).await?);
            }
            if state.is_admitted() {
                // The node does not answer while it restarts, so only the last error counts.
                obstacles = take_over(address, &root, &options).await;
            }
            sleep(ASK_EVERY).await;
        }
        Ok("The node no longer waits for the core. `waybill status` shows how it stands.".into())
    }
}

/// Signs the takeovers that the node can plan now. Returns a line for each partition that is left.
async fn take_over(address: &Target, root: &Root, options: &Restore) -> Result<Vec<String>, CliError> {
    let without = options.without.iter().map(ToString::to_string).collect();
    let mut planned = ask(address, &PlanTakeovers { without }).await?;
    let mut steps = Vec::new();
    for step in planned.iter().flat_map(|planned| &planned.step) {
        let step = Planned::decode(step)?;
        let step = Takeover { skipped: options.gap.unwrap_or(step.skipped), ..step };
        steps.push(sign(root, &hex::encode(&step.to_bytes()))?);
    }
    if !steps.is_empty() {
        planned.extend(ask(address, &TakeOver(steps)).await?);
    }
    let line = |Planned { topic, partition, step }: Planned| {
        Some(format!("{topic}, partition {partition}, is NOT taken over: {}", step.err()?))
    };
    Ok(planned.into_iter().filter_map(line).collect())
}

/// Returns the error that says what the node still waits for.
async fn unfinished(address: &Target, mut lines: Vec<String>) -> Result<CliError, CliError> {
    if lines.is_empty() {
        // The node words its problem a moment after it has stored its state.
        sleep(ASK_EVERY).await;
        let problems = ask(address, &ShowStatus).await?.problems.into_iter();
        let kinds = [Kind::Alone, Kind::LeftOut].map(<&str>::from);
        lines.extend(problems.filter(|problem| kinds.contains(&problem.kind.as_str())).map(|problem| problem.text));
    }
    Ok(CliError::Incomplete(format!("the node has not finished rejoining:\n  {}", lines.join("\n  "))))
}
