//! This module defines the interface through which the HTTP port shows the read-only web page.
//!
//! The page's crate depends on this one for the operators' commands, so the port cannot call it directly.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use waybill_tasks::BoxFuture;

/// A web page that the HTTP port serves to browsers on the node's own machine.
pub trait LocalPage: Send + Sync {
    /// Returns whether a path of the HTTP port belongs to the page.
    fn serves(&self, path: &str) -> bool;

    /// Returns whether a request uploads a receipt for verification. Such an upload changes nothing, so it is the
    /// only POST that the port accepts from a browser.
    fn is_upload(&self, head: &Parts) -> bool;

    /// Answers a GET or an upload that came from a loopback address.
    fn answer(&self, head: Parts, body: Body) -> BoxFuture<'_, Response>;
}
