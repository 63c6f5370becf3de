//! Sets up the webhooks that `waybill dev --webhook ORG=URL` names.

use super::network::DevOrg;
use super::{DevError, Hosts, file_error};
use std::collections::BTreeMap;
use waybill_observe::events::{Secrets, Webhook};
use waybill_transport::http::client::{Proxies, Url};

/// Parses `ORG=URL` arguments into a map by organisation, converting each URL with `read`. `--schema-registry` uses
/// this too.
pub(super) fn parse<T>(
    given: &[String],
    hosts: &Hosts,
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<BTreeMap<String, T>, String> {
    let mut urls = BTreeMap::new();
    for text in given {
        let (org, url) = text.split_once('=').ok_or("write ORG=URL")?;
        if !super::ORGANISATIONS.iter().any(|(known, _)| *known == org) || !hosts.run(org) {
            return Err(format!("this process runs no node of {org}"));
        }
        if urls.insert(org.to_owned(), read(url)?).is_some() {
            return Err(format!("{org} can have only one here; a node.toml can have more"));
        }
    }
    Ok(urls)
}

/// An organisation's webhook. Its secret is made at the first start.
pub(super) fn open(org: &DevOrg, url: Url) -> Result<Webhook, DevError> {
    let file = org.dir.join("webhook.secret");
    if !file.exists() {
        Secrets::create(&file).map_err(|source| file_error(&file, source))?;
    }
    Secrets::load(&file)
        .and_then(|secrets| Webhook::new("dev", url, secrets, Vec::new(), Proxies::default()))
        .map_err(DevError::Webhook)
}
