//! This request runs one step of a search, for `waybill find` and for `--key` in other commands.

use crate::dispatch::{Call, Question};
use crate::reply::Refused;
use axum::http::StatusCode;
use waybill_broker::search::SearchError;
pub use waybill_broker::search::{
    Criteria, Data, Found, KeyComparison, Legible, Matched, Omission, Progress, Reach, Search, Step,
};

impl Question for Search {
    type Answer = Step;
}

pub(super) async fn step(call: Call, search: Search) -> Result<Step, SearchError> {
    let step = search.step(&call.broker, &call.session).await?;
    tokio::time::sleep(step.throttle_time).await;
    Ok(step)
}

impl From<SearchError> for Refused {
    fn from(error: SearchError) -> Self {
        let status = match error {
            SearchError::Invalid(_) | SearchError::Witness => StatusCode::BAD_REQUEST,
            SearchError::Denied(_) => StatusCode::FORBIDDEN,
            SearchError::Replaced => StatusCode::CONFLICT,
            SearchError::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            SearchError::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Refused(status, error.to_string())
    }
}
