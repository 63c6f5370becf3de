//! `waybill init` founds a network, and `waybill join` joins one. Both turn an empty directory into a node that is
//! ready to start.

use super::node::organisation;
use super::output::{path, remark, word};
use super::{CliError, Output, runtime};
use serde_json::json;
use std::io::{IsTerminal, Read, stdin};
use std::path::PathBuf;
use waybill_consensus::wall_ms;
use waybill_identity::invitation::Code;
use waybill_protocol::text::plain;
use waybill_setup::directory::service::Service;
use waybill_setup::directory::{Beginning, Further, Listening, NodeDir, Ports, client_host};
use waybill_setup::joining::{Guest, Joined, Progress, mail};
use waybill_types::address::split_address;
use waybill_types::network::Role;

/// How much of a mail is searched for the code. The start is enough, because a mail's text comes before its
/// attachments.
const MAIL_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, clap::Args)]
#[command(mut_arg("address", |address| address.required(true)))]
pub(super) struct InitArguments {
    /// Your organisation: 1 to 63 of a-z, 0-9 and '-'.
    org: String,
    /// The directory for the root, the node's keys, its configuration and its data.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The network's name. By default, the organisation's.
    #[arg(long, value_name = "NAME")]
    network: Option<String>,
    /// Members see only you and the parties of their own topics, not each other. This cannot be undone.
    #[arg(long)]
    hide_members: bool,
    #[command(flatten)]
    listening: Listening,
}

#[derive(Debug, clap::Args)]
pub(super) struct JoinArguments {
    /// The code from `waybill invite`. `-` reads it, or a whole mail that has it, from standard input, where other
    /// users of the machine do not see it.
    #[arg(required = true)]
    code: Vec<String>,
    /// The directory for the root, the node's keys, its configuration and its data.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    #[command(flatten)]
    listening: Listening,
    /// For a further node of your organisation: the name under which your clients reach it. By default that in
    /// --address.
    #[arg(long, value_name = "NAME", value_parser = client_host)]
    host: Option<String>,
    /// Do not have the inviter try --address first, because the port is opened later.
    #[arg(long, requires = "address")]
    no_address_check: bool,
}

/// Founds a network that consists of one organisation with one node.
pub(super) fn init(
    InitArguments { org, dir, network, hide_members, listening }: InitArguments,
    out: &Output,
) -> Result<(), CliError> {
    let org = organisation(&org)?;
    let dir = NodeDir::new(dir);
    let network = network.map_or(Ok(org.clone()), |name| organisation(&name))?.to_string();
    split_address(listening.address.as_deref().unwrap_or_default()).map_err(|_| {
        CliError::usage("a network's first node needs an --address at which other organisations reach it")
    })?;
    super::keys::check_command()?;
    let founded = dir.check_unfinished().and_then(|()| {
        let _lock = NodeDir::lock_known();
        let ports = listening.choose()?;
        dir.finish(
            &dir.found(&org, network.clone(), &listening, wall_ms())?,
            &ports,
            Beginning::Founder { hides_members: hide_members },
        )?;
        Ok(ports)
    });
    let ports = founded?;
    out.fields(json!({ "organisation": org.as_str(), "network": network, "node": 1 }));
    say!(out, "{org} has founded the network {network}, with node 1.");
    if hide_members {
        say!(
            out,
            "Its members will not see each other. Clients here name their topics in full, as in `partner.invoices`."
        );
    }
    tell_next(&dir, listening.address.as_deref().unwrap_or_default(), &ports, None, out);
    say!(out, "Then invite a partner:\n  waybill invite NAME --dir {}", word(dir.path()));
    Ok(())
}

/// Joins a network with an invitation code.
pub(super) fn join(
    JoinArguments { code, dir, listening, host, no_address_check }: JoinArguments,
    out: &Output,
) -> Result<(), CliError> {
    let code = read_code(&code)?;
    super::keys::check_command()?;
    let guest = Guest { code, dir: NodeDir::new(dir), listening, host, checks_address: !no_address_check };
    let mut told = Vec::new();
    let mut tell = |progress: Progress| {
        if !told.contains(&progress) {
            tell_progress(&progress, out);
            // Remember only the latest reason for waiting, so that an earlier reason is printed again if it returns.
            told.retain(|earlier| !matches!((earlier, &progress), (Progress::Waiting(_), Progress::Waiting(_))));
            told.push(progress);
        }
    };
    let joined = runtime()?.block_on(guest.join(&mut tell));
    let Joined { agreement, node, ports, further } = joined?;
    let org = &node.org;
    let roster = agreement.roster();
    let place = if roster.role(org) == Some(Role::Core) { "in the core" } else { "a member" };
    let core: Vec<_> = roster.core().map(ToString::to_string).collect();
    let network = &agreement.genesis.name;
    let role = roster.role(org).map(|role| role.to_string());
    out.fields(
        json!({ "organisation": org.as_str(), "network": network, "node": node.id.0, "role": role, "core": core }),
    );
    say!(out, "Joined: {org} is {place} of the network {network}, with node {}.", node.id);
    say!(out, "The core, which approves who joins, is {}.", core.join(", "));
    if roster.nodes_of(org).len() == 2 {
        say!(out, "{org} has two nodes now, and needs both. With a third, any one may fail.");
    }
    match &further {
        Some(Further { settings, notes, .. }) => {
            out.fields(json!({ "inherited": settings }));
            say!(out, "It has the inviter's settings: {}.", plain(&settings.join(", ")));
            notes.iter().for_each(|note| say!(out, "{}", plain(note)));
        }
        None if roster.nodes_of(org).len() > 1 => {
            say!(
                out,
                "The inviter has sent no settings: it runs an earlier release, or its log says why. Copy them by hand."
            );
        }
        None => {}
    }
    tell_next(&guest.dir, &node.peer_address, &ports, further.as_ref(), out);
    if let Some(found) = guest.dir.load().ok().and_then(|config| config.out_of_reach()) {
        super::output::complain(&format!("warning: {}. On each node, {}", found.text, found.remedy));
    }
    Ok(())
}

fn read_code(words: &[String]) -> Result<Code, CliError> {
    let mut mail = words.join("\n").into_bytes();
    if words == ["-"] {
        if stdin().is_terminal() {
            remark("Paste the code, or the mail that has it. Then press Enter and Ctrl-D.");
        }
        stdin().take(MAIL_BYTES_MAX).read_to_end(&mut mail).map_err(|error| CliError::Input("the code", error))?;
    }
    mail::find_code(&mail).map_err(CliError::usage)
}

fn tell_progress(progress: &Progress, out: &Output) {
    match progress {
        Progress::Invited(invitation, words) => {
            out.progress(format_args!(
                "This invitation is for {}. The inviter has the same words:\n  {words}",
                invitation.org
            ));
        }
        Progress::Proposed(words) => out.progress(format_args!(
            "Those who must approve see these words for your keys, and may ask you for them:\n  {words}\n\
             You can interrupt this command, and repeat it later with the same --dir."
        )),
        Progress::Waiting(reason) => out.progress(reason),
    }
}

fn tell_next(
    dir: &NodeDir,
    address: &str,
    Ports { peer, kafka, http, .. }: &Ports,
    further: Option<&Further>,
    out: &Output,
) {
    let listeners = further.map_or(&[][..], |further| &further.listeners);
    let kafka = listeners.first().map_or(*kafka, |listener| listener.bind.port);
    out.fields(json!({
        "dir": path(dir.path()),
        "config": path(&dir.config()),
        "root": dir.root().exists().then(|| path(&dir.root())),
        "address": peer.as_ref().map(|_| address),
        "kafka_port": kafka,
        "http_port": http,
    }));
    match peer {
        Some(peer) => say!(out, "\n  other nodes    {address}, listening on {peer}"),
        None => say!(out, "\n  other nodes    no open port: this node dials out, through HTTPS_PROXY if that is set"),
    }
    let servers: Vec<_> = listeners.iter().map(|listener| listener.advertised.to_string()).collect();
    let servers = if servers.is_empty() { format!("127.0.0.1:{kafka}") } else { servers.join(", ") };
    let page = further.and_then(|further| further.page.as_ref());
    let page = page.map_or_else(|| format!("http://127.0.0.1:{http}/"), |page| format!("https://{page}/"));
    say!(out, "  Kafka clients  {servers}\n  web page       {page}\n");
    if dir.root().exists() {
        say!(
            out,
            "The root key is in {}. It signs for your organisation, and cannot be replaced if it is lost: keep a copy.\n\
             To take it offline, move that directory to another medium, and name it with --root when a command asks for it.\n",
            dir.root().display()
        );
    }
    // Do not suggest starting a service's node by hand: run as root, it would leave files that the service cannot
    // write.
    if Service::of(dir).is_none() {
        say!(out, "Start the node:\n  waybill node --config {}", word(&dir.config()));
    }
    say!(out, "For production, make it a service with TLS, logins and a backup:");
    say!(out, "  sudo waybill install --dir {} --backup DEST", word(dir.path()));
}
