//! This page offers a partner's statement for each month.

use super::{find_partner, partner_tabs, partners};
use crate::pages::lists::List;
use crate::pages::widgets::text;
use crate::pages::{Page, Unavailable, Visit};
use crate::paths::STATEMENT;
use crate::request::link;
use jiff::civil::Date;
use maud::html;
use waybill_admin::profile::statement_months;

pub(in crate::pages) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    let viewer = visit.viewer;
    let partner = find_partner(visit.ledgers(), viewer, visit.query.text("partner")).map_err(Unavailable::NotFound)?;
    let months = statement_months(&visit.site.broker, &partner, &|id| viewer.sees_known(id));
    let empty = "You have not exchanged anything yet.";
    let list = List::new(visit, "months", &months).alone().table(["Month", "Download"], empty, |month| {
        let name =
            format!("{month}-01").parse::<Date>().map_or(month.clone(), |first| first.strftime("%B %Y").to_string());
        let is_running = months.first() == Some(month);
        let download = html! {
            @if viewer.session().is_ok() {
                a href=(link(STATEMENT, &[("partner", partner.as_str()), ("month", month)])) { "Statement" }
            } @else {
                code { "waybill statement --partner " (partner) " --month " (month) }
            }
        };
        (month.clone(), [html! { (name) @if is_running { " " small.quiet { "so far" } } }, download])
    });
    let body = html! {
        (partner_tabs(visit, partner.as_str()))
        p.quiet {
            "A statement lists what you and " (text(&partner)) " have sent each other in a month, with the proofs. It is a ZIP file, \
             whose documents.csv opens in a spreadsheet. Its months and times are in UTC."
        }
        (list)
    };
    Ok(Page::new(&partners::title(visit, &partner), body))
}
