//! Turns the events of the PBFT core into log lines and metrics.

use waybill_pbft::{Config, Event};

/// Reports an event of a core with this configuration.
pub(super) fn report(config: &Config, event: Event) {
    let ledger = config.ledger;
    match event {
        Event::ViewChangeStarted { view, reason } => {
            let primary = usize::from(config.primary(view.saturating_sub(1)));
            let left = config.membership.members.get(primary).map_or(0, |member| member.node.0);
            tracing::info!(%ledger, view, ?reason, left, "view change: the primary is being replaced");
            metrics::counter!("waybill_pbft_view_changes_total", "left" => left.to_string()).increment(1);
        }
        Event::ViewWished { view, reason } => {
            tracing::debug!(%ledger, view, ?reason, "requesting a view change");
        }
        Event::ViewEntered { view, primary } => {
            tracing::debug!(%ledger, view, primary, "view entered");
        }
        Event::RecalledWithout { peer } => {
            tracing::debug!(%ledger, peer, "voting without having heard from a peer");
        }
        Event::PeerMisbehaved { peer, what } => {
            tracing::debug!(%ledger, peer, what, "a peer's message was refused");
            metrics::counter!("waybill_pbft_refused_messages_total", "what" => what).increment(1);
        }
        Event::ProposalRefused { sequence, why } => {
            tracing::debug!(%ledger, sequence, why, "a proposal was refused");
        }
        Event::SubmissionDropped { origin, number, why, .. } => {
            tracing::debug!(%ledger, %origin, number, why, "an envelope was dropped");
        }
        Event::ShellMisbehaved(what) => tracing::error!(%ledger, what, "the core refused an input"),
    }
}
