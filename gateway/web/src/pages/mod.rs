//! Routes a request to the page that renders it.
//!
//! Each page, or part of a page, has a submodule of its own.

mod access;
mod alerts;
mod backlogs;
mod batches;
mod clerks;
mod deliveries;
pub(crate) mod dropped;
pub(crate) mod evidence;
pub(crate) mod exchange;
mod feeds;
pub(crate) mod file_log;
pub(crate) mod files;
pub(crate) mod find;
mod grants;
mod group;
pub(crate) mod groups;
mod holds;
mod joining;
pub(crate) mod layout;
pub(crate) mod lists;
mod menu;
mod network;
mod overview;
mod partitions;
pub(crate) mod partner;
mod partners;
pub(crate) mod receipt;
pub(crate) mod record_parts;
pub(crate) mod records;
pub(crate) mod requests;
mod settings;
mod topic;
mod topics;
mod unwritable;
mod users;
pub(crate) mod widgets;

use super::request::Fields;
use super::sessions::Notice;
use super::viewer::Viewer;
use super::{Site, response};
use crate::paths::CONFIRM_SHARING;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use maud::{Markup, html};
use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use waybill_admin::missing_evidence::MissingEvidence;
use waybill_admin::operations::access::Sharing;
use waybill_ledger::state_machine::SystemState;
use waybill_node::health::Unwritable;
use waybill_node::ledgers::Ledgers;
use widgets::text;

/// One request for a page.
pub(crate) struct Visit<'a> {
    site: &'a Site,
    pub viewer: &'a Viewer,
    pub uri: &'a Uri,
    pub query: Fields,
    /// What the evidence on the page may lack.
    pub missing: &'a MissingEvidence,
    /// Whether the page has one search for all its lists.
    pub has_search: Cell<bool>,
    system: Arc<SystemState>,
    now_ms: u64,
    open_decisions: OnceCell<OpenDecisionCounts>,
    unwritable: OnceCell<Vec<(String, Unwritable)>>,
}

/// The number of things that are waiting for a decision, counting only those that the viewer may see.
#[derive(Clone, Copy)]
pub(crate) struct OpenDecisionCounts {
    pub alerts: usize,
    pub requests: usize,
    pub holds: usize,
}

impl<'a> Visit<'a> {
    pub fn new(site: &'a Site, viewer: &'a Viewer, uri: &'a Uri, missing: &'a MissingEvidence) -> Self {
        let ledgers = &site.broker.ledgers;
        let query = Fields::parse(uri.query().unwrap_or_default().as_bytes());
        Visit {
            site,
            viewer,
            uri,
            query,
            missing,
            has_search: Cell::new(false),
            system: ledgers.system(),
            now_ms: ledgers.now_ms(),
            open_decisions: OnceCell::new(),
            unwritable: OnceCell::new(),
        }
    }

    pub fn ledgers(&self) -> &Ledgers {
        &self.site.broker.ledgers
    }

    /// The page's path and query.
    pub fn here(&self) -> &str {
        self.uri.path_and_query().map_or("/", |here| here.as_str())
    }

    /// The partitions that cannot be written, by the name of their topic.
    pub fn unwritable(&self) -> &[(String, Unwritable)] {
        self.unwritable.get_or_init(|| unwritable::visible(self))
    }

    pub fn open_decisions(&self) -> OpenDecisionCounts {
        *self.open_decisions.get_or_init(|| OpenDecisionCounts {
            alerts: alerts::open(self).len(),
            requests: requests::open(self).len(),
            holds: holds::count(self),
        })
    }
}

pub(crate) struct Page {
    pub title: String,
    pub body: Markup,
    /// Whether the script refreshes the page. A page that reads records is not, since every read adds a line to the
    /// audit log.
    pub is_live: bool,
}

impl Page {
    fn new(title: &str, body: Markup) -> Self {
        Page { title: title.to_owned(), body, is_live: true }
    }

    fn without_refresh(self) -> Self {
        Page { is_live: false, ..self }
    }
}

/// Why a page is not shown.
enum Unavailable {
    Forbidden(String),
    NotFound(String),
}

/// What a page needs from other tasks or nodes. It is awaited before the page is rendered.
pub(crate) enum Loaded {
    Nothing,
    Exchanged(Result<exchange::Exchanged, String>),
    Searched(Result<exchange::search::Searched, String>),
    Sharing(Result<Option<Sharing>, String>),
    Files(Option<files::Files>),
    FileLog(Result<file_log::FileLog, String>),
    Found(Result<Option<find::Searched>, String>),
    Groups(waybill_admin::groups::States),
    Records(Result<records::Browsed, String>),
}

pub(crate) fn answer(visit: &Visit, loaded: Loaded, notice: Option<Notice>) -> Response {
    let page = match (visit.uri.path(), loaded) {
        ("/", _) if visit.viewer.is_clerk() => Ok(exchange::partners::page(visit)),
        ("/", _) => Ok(overview::page(visit)),
        (exchange::SENT | exchange::RECEIVED, Loaded::Exchanged(exchanged)) => exchange::page(visit, exchanged),
        (exchange::SEARCH, Loaded::Searched(searched)) => exchange::search::page(visit, searched),
        (exchange::STATEMENTS, _) => exchange::statements::page(visit),
        (CONFIRM_SHARING, Loaded::Sharing(sharing)) => requests::confirmation(visit, sharing),
        (feeds::PATH, _) => feeds::page(visit),
        ("/ui/topics", _) => Ok(topics::page(visit)),
        ("/ui/topic", Loaded::Files(files)) => topic::page(visit, files),
        (file_log::PATH, Loaded::FileLog(log)) => file_log::page(visit, log),
        (records::PATH, Loaded::Records(browsed)) => records::page(visit, browsed).map(Page::without_refresh),
        (find::PATH, Loaded::Found(searched)) => find::page(visit, searched).map(Page::without_refresh),
        ("/ui/groups", Loaded::Groups(states)) => Ok(groups::page(visit, &states)),
        ("/ui/group", Loaded::Groups(states)) => group::page(visit, &states),
        ("/ui/access", _) => access::page(visit),
        ("/ui/users", _) => users::page(visit),
        ("/ui/backlogs", _) => Ok(backlogs::page(visit)),
        ("/ui/alerts", _) => alerts::page(visit),
        ("/ui/holds", _) => Ok(holds::page(visit)),
        ("/ui/network", _) => network::page(visit),
        (partner::PATH, _) => partner::page(visit),
        ("/ui/receipt", _) => Ok(receipt::page(visit)),
        (receipt::FILE, _) => match receipt::file(visit) {
            Ok(file) => return file,
            Err(reason) => Err(Unavailable::NotFound(reason)),
        },
        _ => Err(Unavailable::NotFound("There is no page at this address.".into())),
    };
    // Refreshing a refused page would repeat its search or its read as soon as that is allowed.
    let reads_records = [records::PATH, find::PATH, exchange::SEARCH].contains(&visit.uri.path());
    let explain = |title, reason: String| Page {
        is_live: !reads_records,
        ..Page::new(title, html! { p.empty { (text(reason)) } })
    };
    let (status, page) = match page {
        Ok(page) => (StatusCode::OK, page),
        Err(Unavailable::Forbidden(reason)) => {
            visit.viewer.note_refusal("page", visit.uri.path(), &reason);
            (StatusCode::FORBIDDEN, explain("Not allowed", reason))
        }
        Err(Unavailable::NotFound(reason)) => (StatusCode::NOT_FOUND, explain("Not found", reason)),
    };
    response::html(status, layout::frame(visit, &page, notice))
}
