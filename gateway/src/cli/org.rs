//! `waybill org` manages an organisation's offline root: it creates the root, admits and dismisses nodes, and publishes
//! the card.

use super::node::organisation;
use super::output::path;
use super::{CliError, Output, card};
use serde_json::json;
use std::path::{Path, PathBuf};
use waybill_setup::credentials::{NodeKeys, Root};
use waybill_storage::files::{self, Readers};
use waybill_types::{NodeEntry, NodeId, OrganisationNodes};

#[derive(Debug, clap::Subcommand)]
pub(super) enum OrgCommand {
    /// Create the root of a new organisation.
    Init {
        /// The organisation: 1 to 63 of a-z, 0-9 and '-'.
        org: String,
        /// The root's directory. Keep it on a medium that is connected only when needed.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
    },
    /// Admit a node, and write its certificate.
    Admit {
        /// The request file from `waybill node init`.
        request: PathBuf,
        /// The root's directory.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        /// The certificate's file, or its directory. It belongs beside the node's keys, as tls.crt.der.
        #[arg(short, long, value_name = "FILE", default_value = "tls.crt.der")]
        output: PathBuf,
    },
    /// State your organisation's legal name, address and register number for receipts, or list everybody's with their
    /// roots' fingerprints.
    Card(card::Arguments),
    /// Remove a node from the organisation, because it was replaced or lost with its keys.
    Dismiss {
        /// The node's number.
        node: u32,
        /// The root's directory.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
    },
}

pub(super) fn run(command: OrgCommand, out: &Output) -> Result<(), CliError> {
    match command {
        OrgCommand::Init { org, root } => found(&org, &root, out),
        OrgCommand::Admit { request, root, output } => admit(&request, &root, &output, out),
        OrgCommand::Card(arguments) => card::run(arguments, out),
        OrgCommand::Dismiss { node, root } => dismiss(node, &root, out),
    }
}

/// Makes an organisation's offline root.
fn found(org: &str, root: &Path, out: &Output) -> Result<(), CliError> {
    let root = Root::make(root, organisation(org)?)?;
    add_fields(&root, out);
    say!(out, "the root of {org}. Keep it offline; what the others get is {}", root.public_part().display());
    Ok(())
}

/// Removes a node from its organisation.
fn dismiss(node: u32, root: &Path, out: &Output) -> Result<(), CliError> {
    let mut root = Root::load(root)?;
    root.dismiss(NodeId(node))?;
    add_fields(&root, out);
    say!(out, "{} no longer lists node {node}: `waybill network join` tells the others", root.public_part().display());
    say!(out, "`waybill network sync` refuses that change while the node has the only copy of any batch");
    Ok(())
}

/// Admits a node to its organisation.
fn admit(request: &Path, root: &Path, output: &Path, out: &Output) -> Result<(), CliError> {
    let mut root = Root::load(root)?;
    let output = &if output.is_dir() { output.join(NodeKeys::CERTIFICATE) } else { output.to_owned() };
    let before = root.part().nodes.clone();
    let certificate = root.admit(request)?;
    files::replace(output, &certificate, Readers::All).map_err(|error| CliError::file(output, error))?;
    add_fields(&root, out);
    out.fields(json!({ "certificate": path(output) }));
    say!(out, "certificate in {}; {} names the node now", output.display(), root.public_part().display());
    let renewed = |now: &&NodeEntry| before.iter().any(|known| known.id == now.id && known.key != now.key);
    if let Some(node) = root.part().nodes.iter().find(renewed) {
        say!(out, "node {} had another signing key: this one takes effect after `waybill network join`", node.id);
    }
    Ok(())
}

fn add_fields(root: &Root, out: &Output) {
    let OrganisationNodes { org, nodes, .. } = root.part();
    out.fields(json!({
        "organisation": org.id.as_str(),
        "root_fingerprint": org.root_key.fingerprint().to_string(),
        "nodes": Vec::from_iter(nodes.iter().map(|node| node.id.0)),
        "file": path(&root.public_part()),
    }));
}
