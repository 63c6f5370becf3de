//! This module serves UpdateFeatures, versions 0 to 2 (KIP-584).
//!
//! Feature levels are fixed by the release, so a request for the current level succeeds and any other fails.

use crate::api::versions::FEATURES;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use waybill_broker::access::Session;
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::{Failure, Refusal};

/// The last version with a result per feature.
const RESULTS_UNTIL: i16 = 1;

/// Accepts all updates, or none.
pub fn handle(session: &Session, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let response = UpdateFeaturesResponse::default().with_error_message(None);
    if let Err(Failure { refusal, reason }) = check(session, &request) {
        return response.with_error_code(refusal.code()).with_error_message(reason.map(Into::into));
    }
    let updates = request.feature_updates.into_iter().filter(|_| session.context.version <= RESULTS_UNTIL);
    response
        .with_results(updates.map(|update| UpdatableFeatureResult::default().with_feature(update.feature)).collect())
}

fn check(session: &Session, request: &UpdateFeaturesRequest) -> Result<(), Failure> {
    session.cluster(AclOperation::Alter)?;
    if request
        .feature_updates
        .iter()
        .all(|update| FEATURES.contains(&(update.feature.as_str(), update.max_version_level)))
    {
        return Ok(());
    }
    let levels = FEATURES.map(|(name, level)| format!("{name}={level}")).join(", ");
    Err(Failure::new(Refusal::FeatureLevel, format!("this release has {levels}, which cannot be changed")))
}
