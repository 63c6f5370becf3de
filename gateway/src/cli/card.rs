//! `waybill org card` publishes and lists cards, which name an organisation's legal entity, together with the roots'
//! fingerprints.

use super::approve::{NetworkChangeContext, Signing};
use super::client::{Preferred, ask, send};
use super::error::AskError;
use super::{CliError, Output, runtime};
use serde_json::json;
use waybill_admin::operations::cards::{ListCards, OrganisationIdentity, Publishing};
use waybill_admin::profile::CardDetails;
use waybill_admin::wire::Hex;
use waybill_types::card::{Card, Fingerprint, SignedCard};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Your organisation's name in law. Without it: list every organisation's card and fingerprint.
    #[arg(long, value_name = "TEXT", requires = "address")]
    name: Option<String>,
    /// Its postal address, in one line.
    #[arg(long, value_name = "TEXT", requires = "name")]
    address: Option<String>,
    /// Its entry in a register of companies, with the register's name.
    #[arg(long, value_name = "TEXT", requires = "name")]
    register: Option<String>,
    #[command(flatten)]
    signing: Signing,
}

pub(super) fn run(Arguments { name, address, register, signing }: Arguments, out: &Output) -> Result<(), CliError> {
    let Some((legal_name, address)) = name.zip(address) else { return list(&signing, out) };
    let context = NetworkChangeContext::open(&signing)?;
    let all: Vec<OrganisationIdentity> = context.runtime.block_on(ask(&context.address, &ListCards))?;
    let ours = all.into_iter().find(|each| each.organisation == context.org.as_str());
    let earlier = ours.iter().map(|ours| earlier_lines(&ours.earlier_fingerprints)).collect::<String>();
    let card = Card {
        org: context.org.clone(),
        revision: ours.and_then(|ours| ours.card).map_or(0, |card| card.revision).saturating_add(1),
        legal_name: legal_name.trim().to_owned(),
        address: address.trim().to_owned(),
        register_number: register.unwrap_or_default().trim().to_owned(),
    };
    card.check().map_err(CliError::usage)?;

    let root = context.root(&signing)?;
    let root_key = root.part().org.root_key;
    let signature = root.sign(&card.signed(&context.roster().founding_digest(), &root_key).0);
    let command = Publishing { card: Hex(SignedCard { card, root: root_key, signature }) };
    let done = context.runtime.block_on(send(&context.address, &command))?;
    out.fields(json!({ "organisation": context.org.as_str(), "root_fingerprint": root_key.fingerprint().to_string() }));
    out.say(format_args!(
        "{}\nIts root's fingerprint, for your contracts: {}{earlier}",
        done.trim_end(),
        root_key.fingerprint()
    ))
}

/// Formats the fingerprints of an organisation's earlier roots. A legal contract needs them too, because a node stays
/// certified by the root that first admitted it.
fn earlier_lines(fingerprints: &[String]) -> String {
    let parsed = fingerprints.iter().filter_map(|text| text.parse::<Fingerprint>().ok());
    parsed.map(|earlier| format!("\n    earlier root {earlier}, which receipts of its older nodes show")).collect()
}

fn list(signing: &Signing, out: &Output) -> Result<(), CliError> {
    let address = signing.node.address(Preferred::Trader)?;
    let all: Vec<OrganisationIdentity> = runtime()?.block_on(ask(&address, &ListCards))?;
    if out.is_json() {
        return out.document(json!(all));
    }
    for OrganisationIdentity { organisation, root_fingerprint, earlier_fingerprints, card } in all {
        let invalid = |reason: &str| AskError::InvalidResponse(address.to_string(), reason.into());
        let org = super::node::organisation(&organisation)?;
        let fingerprint: Fingerprint = root_fingerprint.parse().map_err(invalid)?;
        let stated = card.map_or("no card".into(), |CardDetails { revision, legal_name, address, register_number }| {
            Card { org, revision, legal_name, address, register_number }.to_string()
        });
        let earlier = earlier_lines(&earlier_fingerprints);
        out.say(format_args!("{organisation}: {stated}\n    fingerprint {fingerprint}{earlier}"))?;
    }
    Ok(())
}
