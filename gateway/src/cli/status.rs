//! `waybill status` shows which nodes are connected, what is waiting for whom, and what the operator should do.

use super::client::{Preferred, Target, ask};
use super::output::{complain, word};
use super::{CliError, NodeArguments, Output, runtime};
use serde_json::json;
use waybill_admin::operations::health::ShowStatus;
use waybill_admin::partners::Unanswered;
use waybill_admin::status::{Approval, Invited, Link, OutgoingName, PendingGrant, Request, Status};
use waybill_consensus::node::Superseded;
use waybill_node::data_dir;
use waybill_setup::credentials::NodeKeys;
use waybill_setup::directory::NodeDir;
use waybill_setup::directory::service::Service;
use waybill_storage::hint::Hint;
use waybill_types::plural::count;

/// The most entries that a list shows. `--json` prints all of them.
const LINES_MAX: usize = 8;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    node: NodeArguments,
}

/// Fails if the node does not answer.
pub(super) fn run(Arguments { node }: &Arguments, out: &Output) -> Result<(), CliError> {
    let address = node.address(Preferred::Trader)?;
    let dir = node.found_dir()?;
    let asked = runtime()?.block_on(ask(&address, &ShowStatus));
    let status = match &dir {
        Some(dir) => of_dir(dir, &address.to_string(), asked),
        None => asked,
    };
    match (status, out.is_json()) {
        (Ok(status), true) => {
            let mut all = json!(status);
            all["running"] = true.into();
            out.document(format_args!("{all:#}"))
        }
        (Ok(status), false) => {
            let Report(text) = Report::of(&status, &address, &flags(node), node.has_root_offline());
            out.say(text.trim_end())
        }
        (Err(reason), true) => out
            .document(format_args!("{:#}", json!({ "running": false, "reason": reason.to_string() })))
            .and(Err(reason)),
        (Err(reason), false) => Err(reason),
    }
}

/// Makes sure that the directory's own node has answered, or says why it has not.
fn of_dir(dir: &NodeDir, address: &str, asked: Result<Status, CliError>) -> Result<Status, CliError> {
    // A node keeps running when its configuration gets a mistake, and then counts the alert about that.
    let config = match dir.load() {
        Ok(config) => config,
        Err(mistakes) if asked.is_ok() => {
            complain(&format!("warning: the node would not start again: {mistakes}"));
            return asked;
        }
        Err(mistakes) => return Err(mistakes.into()),
    };
    let Ok((org, id)) = NodeKeys::owner(&config.process.keys) else { return asked };
    // Another user may ask a running node without being able to read its files.
    if let Some(Some(reason)) = Superseded::noted_in(&config.process.data_dir).or_log("only the node's answer counts") {
        return Err(CliError::NodeDown(format!("node {id} of {org} must not run: {reason}")));
    }
    let start = match Service::of(dir).filter(Service::is_set_up) {
        Some(service) => format!("Start it with: systemctl start {}", service.unit()),
        None => format!("Start it with: waybill node --config {}", word(&dir.config())),
    };
    match asked {
        Ok(status) if status.node == id.0 && status.organisation == org.as_str() => Ok(status),
        Ok(Status { node, organisation, .. }) => Err(CliError::NodeDown(format!(
            "node {id} of {org} is not running, and node {node} of {organisation} has its port, {address}: change http.listener. {start}"
        ))),
        Err(reason) if data_dir::check_unused(&config.process.data_dir).is_err() => Err(CliError::NodeDown(format!(
            "node {id} of {org} is running, and may still be reading its journal: {reason}"
        ))),
        Err(_) => Err(CliError::NodeDown(match config.prepare() {
            Ok(_) => format!("node {id} of {org} is not running: nothing answers at {address}. {start}"),
            Err(mistakes) => format!("node {id} of {org} is not running, and may not start: {mistakes}"),
        })),
    }
}

/// Returns the options that a suggested command needs in order to find the same node.
fn flags(node: &NodeArguments) -> String {
    let place = match (&node.dir, &node.node, &node.login.bootstrap_server) {
        (.., Some(servers)) => format!(" --bootstrap-server {}", word(servers)),
        (Some(dir), ..) => format!(" --dir {}", word(dir)),
        (None, Some(address), _) => format!(" --node {}", word(address)),
        (None, None, None) => String::new(),
    };
    node.login.command_config.iter().fold(place, |place, file| format!("{place} --command-config {}", word(file)))
}

struct Report(String);

impl Report {
    fn of(status: &Status, address: &Target, flags: &str, is_root_offline: bool) -> Self {
        let Status { organisation: we, node, network, organisations, .. } = status;
        let organisations = count(*organisations, "organisation");
        let place = match status.role.as_deref() {
            Some("core") => "in the core",
            Some("voter") => "a voting member",
            Some(_) => "a member",
            None => "no longer part",
        };
        let ready = if status.ready { "ready" } else { "NOT READY" };
        let clients = status.listeners.join(", ");
        let page = if let Target::Port(port, None, _) = address {
            format!(" Web page: http://{port}/")
        } else {
            String::new()
        };
        let is_removed = status.problems.iter().any(|problem| problem.kind == "removed");
        let standing = match is_removed {
            true => format!("{we} has been REMOVED from the network {network}, and this node runs on alone."),
            false if status.hides_members && place != "in the core" => {
                format!("It is {place} of the network {network}, which hides its members from each other.")
            }
            false if status.hides_members => format!(
                "It is {place} of the network {network}, which has {organisations} and hides its members from each other."
            ),
            false => format!("It is {place} of the network {network}, which has {organisations}."),
        };
        let mut report = Report(format!(
            "{we}, node {node}: {ready}. {standing}\nKafka clients: {}.{page}\n",
            if clients.is_empty() { "none" } else { &clients }
        ));
        if !is_removed || !status.links.is_empty() {
            report.section("Links", links(&status.links, flags));
        }
        report.section("Problems", shortened(status.problems.iter().map(|problem| problem.text.clone()).collect()));
        report.section("Alerts", alerts(status, flags));
        report.section("Safety", safety(status, flags));
        report.section("Unsafe for production", super::secure::describe(&status.weaknesses));
        let (ours, others): (Vec<_>, Vec<_>) = status.approvals.iter().partition(|approval| approval.needs_us);
        let (to_us, from_us): (Vec<_>, Vec<_>) = status.requests.iter().partition(|request| request.owner == *we);
        let mut for_us: Vec<_> = ours.into_iter().map(|it| approval(it, flags, is_root_offline)).collect();
        for_us.extend(to_us.into_iter().map(|it| request(it, flags)));
        for_us.extend(status.unanswered.iter().map(|it| unanswered(it, flags)));
        let mut for_others: Vec<_> = others.into_iter().map(|it| approval(it, flags, is_root_offline)).collect();
        for_others.extend(from_us.iter().map(|it| format!("our request for {}.{} waits for {0}", it.owner, it.topics)));
        for_others.extend(
            status.grants.iter().map(|PendingGrant { change, waits_for }| format!("{change}: waits for {waits_for}")),
        );
        for_others.extend(status.upgrade.iter().map(|upgrade| {
            let who = if upgrade.waits_for.is_empty() { "a vote".into() } else { some_of(&upgrade.waits_for) };
            format!("rules {} wait for {who}\n  more: waybill network rules{flags}", upgrade.rules)
        }));
        let is_idle = for_us.is_empty() && for_others.is_empty();
        report.section("Waiting for you", shortened(for_us));
        report.section("Waiting for others", shortened(for_others));
        let mut invitations: Vec<_> = status.invitations.iter().rev().collect();
        invitations.sort_by_key(|invited| invited.state != "open");
        report.section("Invitations", shortened(invitations.into_iter().map(invited).collect()));
        report.section("Plain names under which writes go to a partner", outgoing(&status.outgoing_names, flags));
        if is_idle {
            report.0 += "\nNothing waits for approval.\n";
        }
        report
    }

    fn section(&mut self, title: &str, entries: Vec<String>) {
        if !entries.is_empty() {
            self.0 += &format!("\n{title}\n");
        }
        entries.iter().flat_map(|entry| entry.lines()).for_each(|line| self.0 += &format!("  {line}\n"));
    }
}

fn alerts(status: &Status, flags: &str) -> Vec<String> {
    let kinds = status.open_alerts_by_kind.iter().map(|(kind, open)| format!("{open} {kind}"));
    vec![match status.open_alerts {
        Some(0) => "none is open".to_owned(),
        Some(open) => {
            let kinds = some_of(&Vec::from_iter(kinds));
            format!("{}: {kinds}\n  more: waybill alerts{flags}", count(open, "open alert"))
        }
        None => format!("this node's release does not count them\n  more: waybill alerts{flags}"),
    }]
}

fn safety(status: &Status, flags: &str) -> Vec<String> {
    let Some(cost) = &status.disk_loss else { return Vec::new() };
    let backup = match &status.last_backup {
        Some(last) => format!(
            "the last backup is {} old, in {}. Only a copy of the root can read it",
            age(last.age_s),
            last.destination
        ),
        None => format!("this node knows of no backup\n  to take one: waybill backup DEST{flags}"),
    };
    let missed = status.last_backup_run.as_ref().filter(|run| !run.reason.is_empty());
    [format!("the loss of one disk would cost {cost}"), backup]
        .into_iter()
        .chain(
            missed.map(|run| format!("the last run, at {}: {}: {}", run.time, run.result.to_uppercase(), run.reason)),
        )
        .chain(status.system_ledger.clone())
        .collect()
}

pub(super) fn age(seconds: u64) -> String {
    match seconds / 60 {
        minutes @ ..120 => count(minutes, "minute"),
        minutes @ ..2880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / 1440),
    }
}

fn shortened(mut entries: Vec<String>) -> Vec<String> {
    if entries.len() > LINES_MAX {
        let more = entries.drain(LINES_MAX - 1..).count();
        entries.push(format!("and {more} more: --json and the web page list them"));
    }
    entries
}

/// Formats one line for each link. If there are many members, their links are only counted.
fn links(all: &[Link], flags: &str) -> Vec<String> {
    if all.is_empty() {
        return vec![format!("none yet\n  to add a partner: waybill invite NAME{flags}")];
    }
    let mut all: Vec<_> = all.iter().collect();
    all.sort_by_key(|link| &link.organisation);
    let (mut listed, members): (Vec<_>, Vec<_>) = all.into_iter().partition(|link| link.needed);
    let is_counted = members.len() > LINES_MAX;
    listed.extend(members.iter().filter(|_| !is_counted));
    let width = listed.iter().map(|link| link.organisation.len()).max().unwrap_or(0);
    let line = |Link { organisation, node, role, connected, needed, reason }: &Link| {
        let state = match (connected, needed) {
            (true, _) => "connected",
            (false, true) => "NOT CONNECTED",
            (false, false) => "away",
        };
        let reason = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        format!("{organisation:width$}  node {node:<6}  {role:6}  {state}{reason}")
    };
    let mut lines: Vec<_> = listed.into_iter().map(line).collect();
    if is_counted {
        let away: Vec<_> =
            members.iter().filter(|link| !link.connected).map(|link| link.organisation.clone()).collect();
        let named = if away.is_empty() { String::new() } else { format!("; away: {}", some_of(&away)) };
        lines.push(format!(
            "{} of {} nodes of members are connected{named}",
            members.len() - away.len(),
            members.len()
        ));
    }
    lines
}

fn outgoing(names: &[OutgoingName], flags: &str) -> Vec<String> {
    let line = |OutgoingName { name, topic, reason }: &OutgoingName| {
        format!("{name}: {topic}, {}", if reason == "core" { "of the core" } else { "as before the upgrade" })
    };
    let mut lines: Vec<_> = names.iter().take(LINES_MAX).map(line).collect();
    if names.len() > LINES_MAX {
        lines.push(format!("and {} more: --json lists them", names.len() - LINES_MAX));
    }
    if !names.is_empty() {
        lines.push(format!("  to confirm one: waybill access name{flags} OWNER.NAME NAME"));
        lines.push(format!("  to keep its writes at home: waybill access reserve{flags} NAME"));
    }
    lines
}

fn some_of(names: &[String]) -> String {
    match names.split_at_checked(LINES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{}, and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

fn approval(approval: &Approval, flags: &str, is_root_offline: bool) -> String {
    let Approval { organisation, change, words, proposed_by, waits_for, needs_us, .. } = approval;
    let said = format!("{change}\n  proposed by {proposed_by}; waits for {waits_for}\n  words: {words}");
    // `waybill approve` needs the node's directory or, with a login, the root and the genesis.
    let flags = match flags.split(' ').nth(1) {
        Some("--node") => " --dir DIR".to_owned(),
        Some("--bootstrap-server" | "--command-config") => format!("{flags} --root DIR --genesis FILE"),
        _ if is_root_offline => format!("{flags} --root DIR"),
        _ => flags.to_owned(),
    };
    if *needs_us { format!("{said}\n  to agree: waybill approve {organisation} {words}{flags}") } else { said }
}

fn request(Request { partner, topics, write, purpose, content, .. }: &Request, flags: &str) -> String {
    let (verb, write) = if *write { ("write", " --write") } else { ("read", "") };
    let command = format!("waybill access approve{write}{flags} {partner} {}", word(topics));
    match content {
        Some(content) => {
            format!(
                "{partner} asks to read the {content} in your topic {topics}, which it calls {purpose:?}\n  to share it, and create it if need be: {command}"
            )
        }
        None => format!("{partner} asks to {verb} {topics}: {purpose}\n  to agree: {command}"),
    }
}

fn unanswered(Unanswered { owner, topics }: &Unanswered, flags: &str) -> String {
    let command = |action| format!("waybill partner {action}{flags} {owner}");
    format!(
        "{owner} grants us {}\n  to agree: {}\n  to refuse: {}",
        some_of(topics),
        command("accept"),
        command("decline")
    )
}

fn invited(Invited { organisation, state, time, words }: &Invited) -> String {
    format!("{organisation}: {state} {} {time}; words: {words}", if state == "open" { "until" } else { "at" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(organisation: String, node: u32, needed: bool, connected: bool) -> Link {
        let role = if needed { "core" } else { "member" }.into();
        Link { organisation, node, role, connected, needed, reason: (!connected).then(|| "the port is closed".into()) }
    }

    #[test]
    fn at_a_hub_it_stays_short_and_absent_members_are_no_problem() {
        let members = (0..100).map(|number| link(format!("supplier-{number}"), 1000 + number, false, number >= 80));
        let invited = |number| Invited {
            organisation: format!("supplier-{number}"),
            state: if number == 3 { "open" } else { "used" }.into(),
            time: "2027-01-31T00:00:00.000Z".into(),
            words: "a b c d e f".into(),
        };
        let status = Status {
            ready: true,
            links: members.chain([link("notary".into(), 3, true, false)]).collect(),
            invitations: (0..100).map(invited).collect(),
            open_alerts: Some(3),
            open_alerts_by_kind: [("feed-silent".into(), 2), ("sink-paused".into(), 1)].into(),
            ..Status::default()
        };
        let Report(text) = Report::of(&status, &Target::port("127.0.0.1:9096".into(), None), "", false);
        assert!(text.lines().count() < 26 && !text.contains("Problems"), "{text}");
        for expected in [
            "notary  node 3       core    NOT CONNECTED: the port is closed",
            "20 of 100 nodes of members are connected; away: supplier-0, ",
            "supplier-15, and 72 more",
            "Invitations\n  supplier-3: open until",
            "and 93 more",
            "Alerts\n  3 open alerts: 2 feed-silent, 1 sink-paused\n    more: waybill alerts\n",
        ] {
            assert!(text.contains(expected), "{expected}:\n{text}");
        }
    }

    #[test]
    fn a_suggested_command_is_safe_to_paste() {
        let partner = "globex".into();
        let owner = "acme".into();
        let asked =
            Request { partner, owner, topics: "lab-*".into(), write: true, purpose: "study 17".into(), content: None };
        let flags = format!(" --dir {}", word("Bob's node"));
        assert!(
            request(&asked, &flags).ends_with(r"waybill access approve --write --dir 'Bob'\''s node' globex 'lab-*'")
        );
    }
}
