//! With these forms, super users say when they expect batches in a topic.

use super::{ActionError, execute};
use crate::request::Fields;
use crate::viewer::Viewer;
use std::sync::Arc;
use waybill_admin::operations::feeds::FeedCommand;
use waybill_admin::typed;
use waybill_broker::broker::Broker;
use waybill_node::feeds::Expectation;

/// Sets the form's expectation or, unless `expects`, removes the topic's.
pub(super) async fn change(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
    expects: bool,
) -> Result<String, ActionError> {
    let expectation = if expects { expectation(form)? } else { Expectation::default() };
    let command =
        FeedCommand { topic: form.text("topic").trim().to_owned(), expects: Some(expectation), sender_header: None };
    Ok(execute(broker, viewer, command).await?.replace('\n', ". ") + ".")
}

fn expectation(form: &Fields) -> Result<Expectation, ActionError> {
    let [every, by, from, zone] = ["every", "by", "from", "zone"]
        .map(|name| Some(form.text(name).trim().to_owned()).filter(|text| !text.is_empty()));
    if every.is_none() && by.is_none() {
        return Err(ActionError::NoExpectation);
    }
    let days = form.list("days").iter().flat_map(|day| typed::days(day)).collect();
    // The form always has a zone, which only a deadline takes.
    Ok(Expectation { every, zone: zone.filter(|_| by.is_some()), by, from, days, holidays: form.list("holidays") })
}
