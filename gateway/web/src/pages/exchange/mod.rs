//! These pages show the exchange with each partner, for people who know nothing of Kafka.
//!
//! They call a topic only by its name, and never say topic, partition, offset or batch. Listing pulls nothing and signs
//! for nothing.
//!
//! | module | holds |
//! |---|---|
//! | this one | a partner's tabs, and the pages Sent and Received |
//! | `channels` | which topics lead to and from which partners |
//! | [`partners`] | the list of partners |
//! | `files`, `records` | the rows of files and of records |
//! | `status` | the words for what has become of a file or a record |
//! | [`sending`] | the form that sends files |
//! | [`search`] | the search across all partners |
//! | [`statements`] | a partner's monthly statements |

mod channels;
mod files;
pub(super) mod partners;
mod records;
pub(crate) mod search;
pub(super) mod sending;
pub(super) mod statements;
mod status;

use super::widgets::{tabs, text};
use super::{Page, Unavailable, Visit, partner};
use crate::Site;
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use channels::Channel;
use files::FileList;
use maud::{Markup, html};
use partners::Absence;
use waybill_broker::files::Selection;
use waybill_broker::search::{NewestRecords, SearchError, newest_records};
use waybill_node::ledgers::Ledgers;
use waybill_node::lookup;
use waybill_node::names::NamedTopic;
pub(crate) use waybill_receipts::statement::Direction;
use waybill_types::OrgId;

pub(crate) const SENT: &str = "/ui/sent";
pub(crate) const RECEIVED: &str = "/ui/received";
pub(crate) const SEARCH: &str = "/ui/search";
pub(crate) const STATEMENTS: &str = "/ui/statements";

/// What has gone in one direction between us and a partner.
pub(crate) struct Exchanged {
    partner: OrgId,
    direction: Direction,
    /// The topics of files, and those of records, each sorted by name.
    of_files: Vec<NamedTopic>,
    of_records: Vec<NamedTopic>,
    shown: Shown,
}

enum Shown {
    /// The files of all topics of files together.
    Files(FileList),
    /// The newest records of one topic.
    Records(NamedTopic, Result<NewestRecords, SearchError>),
    /// The read-only page shows no content.
    NeedsSignIn,
}

/// Finds the partner that an address names. One that the viewer may not see looks like one that does not exist.
pub(crate) fn find_partner(ledgers: &Ledgers, viewer: &Viewer, name: &str) -> Result<OrgId, String> {
    let is_visible = |org: &OrgId| match viewer.partners_of_clerk() {
        Some(partners) => partners.contains(org),
        None if viewer.sees_cluster().is_ok() => *org != ledgers.org && ledgers.system().roster().has_known(org),
        None => Channel::all(ledgers, viewer).iter().any(|channel| channel.partners().any(|other| other == org)),
    };
    OrgId::new(name).ok().filter(is_visible).ok_or_else(|| format!("You have no partner “{name}”."))
}

pub(crate) async fn load(
    site: &Site,
    viewer: &Viewer,
    query: &Fields,
    direction: Direction,
) -> Result<Exchanged, String> {
    let broker = &site.broker;
    let ledgers = &broker.ledgers;
    let partner = find_partner(ledgers, viewer, query.text("partner"))?;
    let channels = Channel::all(ledgers, viewer).into_iter().filter(|it| it.leads(direction, &partner));
    let (of_files, of_records): (Vec<_>, Vec<_>) =
        channels.map(|it| it.named).partition(|named| named.topic.has_files());
    let sender = if direction == Direction::Sent { &ledgers.org } else { &partner };
    let chosen = of_records.iter().find(|named| named.name == query.text("records"));
    let shown = match (viewer.session(), chosen.or(of_records.first().filter(|_| of_files.is_empty()))) {
        (Err(_), _) => Shown::NeedsSignIn,
        (Ok(session), Some(named)) => {
            let _turn = site.browsing.acquire().await;
            Shown::Records(named.clone(), newest_records(broker, session, &named.name, sender).await)
        }
        (Ok(session), None) => {
            let selection = Selection { senders: Some(&|other| other == sender), ..Selection::default() };
            Shown::Files(FileList::load(broker, session, &of_files, selection, query).await)
        }
    };
    Ok(Exchanged { partner, direction, of_files, of_records, shown })
}

pub(super) fn page(visit: &Visit, exchanged: Result<Exchanged, String>) -> Result<Page, Unavailable> {
    let exchanged = exchanged.map_err(Unavailable::NotFound)?;
    let Exchanged { partner, direction, of_files, of_records, shown } = &exchanged;
    let is_sent = *direction == Direction::Sent;
    let has_none = of_files.is_empty() && of_records.is_empty();
    let absence = partners::absence(visit, partner);
    let is_present = matches!(absence, None | Some(Absence::Offline));
    let only_new = html! { input type="hidden" name="only-new" value="yes"; };
    let body = html! {
        (partner_tabs(visit, partner.as_str()))
        @if let Some(absence) = absence { p.warning data-key="absence" { (describe_absence(partner, absence)) } }
        (kinds(visit, &exchanged))
        @match shown {
            _ if has_none && !is_present => {},
            _ if has_none && is_sent => p.empty { "Nothing can be sent to " (text(partner)) " at present. " (remedy(visit, partner)) },
            _ if has_none => p.empty { (text(partner)) " does not send you anything at present." },
            Shown::NeedsSignIn => p.empty { "Records and files are shown only to users who have signed in." },
            Shown::Records(named, newest) => (records::newest(visit, named, newest, partner)),
            Shown::Files(list) => {
                @if is_sent && is_present {
                    @match sending::form(visit, &sending::open_to(visit, of_files, partner), only_new) {
                        Some(form) => (form),
                        None => p.quiet { "You cannot send files to " (text(partner)) " at present. " (remedy(visit, partner)) },
                    }
                }
                (list.render(visit, Some(partner), "There are no files here."))
            },
        }
        @if lookup::former(&visit.site.broker.naming).any(|known| known.topic.owner == *partner) {
            p.quiet { "This list leaves out what " (text(partner)) " has stopped sharing with you. Your administrator can still prove those deliveries." }
        }
    };
    let page = Page::new(&partners::title(visit, partner), body);
    Ok(if matches!(shown, Shown::Records(..)) { page.without_refresh() } else { page })
}

fn describe_absence(partner: &OrgId, absence: Absence) -> Markup {
    html! {
        @match absence {
            Absence::Offline => { (text(partner)) " is offline. Deliveries go on by themselves when it is back." },
            Absence::NotJoined => { (text(partner)) " has not joined yet." },
            Absence::Left => { (text(partner)) " has left the network, so nothing more is delivered." },
            Absence::WeHaveLeft => "Your company has left the network, so nothing more is delivered.",
        }
    }
}

/// Renders the search field, and the links to a partner's pages.
pub(super) fn partner_tabs(visit: &Visit, name: &str) -> Markup {
    let pages = [(SENT, "partner", "Sent"), (RECEIVED, "partner", "Received"), (STATEMENTS, "partner", "Statements")];
    let details = visit.viewer.sees_cluster().is_ok().then_some((partner::PATH, "name", "Details"));
    let all = pages.into_iter().chain(details);
    let links = all.map(|(path, field, label)| (link(path, &[(field, name)]), label, path == visit.uri.path()));
    html! { (search::field(visit)) (tabs("The partner's pages", links)) }
}

/// Renders the links to the files and to each topic of records, unless there are only files.
fn kinds(visit: &Visit, Exchanged { partner, of_files, of_records, shown, .. }: &Exchanged) -> Markup {
    let current = if let Shown::Records(named, _) = shown { Some(&named.name) } else { None };
    let address = |records: &str| {
        Fields::default().link_with(visit.uri.path(), &[("partner", partner.as_str()), ("records", records)])
    };
    let files = (!of_files.is_empty()).then(|| (address(""), "Files", current.is_none()));
    let records =
        of_records.iter().map(|named| (address(&named.name), channels::label(named), current == Some(&named.name)));
    html! { @if !of_records.is_empty() { div.kinds { (tabs("What is exchanged", files.into_iter().chain(records))) } } }
}

fn remedy(visit: &Visit, partner: &OrgId) -> Markup {
    html! {
        @if visit.viewer.may_decide_for_partners().is_ok() {
            a href=(link(partner::PATH, &[("name", partner.as_str())])) { "Answer its request, or share something with it." }
        } @else {
            "Your administrator can set that up."
        }
    }
}
