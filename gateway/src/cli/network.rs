//! `waybill network` lets organisations create a network, join it and leave it by passing a genesis file between their
//! roots.

mod command;

pub(super) use command::{NetworkCommand, run};

use super::client::{Preferred, Target, ask, fetch_report, send, show_report};
use super::confirm::Repeated;
use super::error::AskError;
use super::node::organisation;
use super::{CliError, NodeArguments, Output, output};
use command::{CreateArguments, RulesArguments};
use hyper::StatusCode;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use waybill_admin::dispatch::Format;
use waybill_admin::operations::invitations::{Inviter, ShowInviter};
use waybill_admin::operations::network::hiding::{Hiding, ShowHiding};
use waybill_admin::operations::network::rules::{LeaveOut, RulesInForce, ShowRules};
use waybill_admin::operations::network::{ListChanges, SubmitChanges};
use waybill_admin::wire::Hex;
use waybill_consensus::wall_ms;
use waybill_ledger::genesis::{Agreement, Genesis, GenesisError, load_part, parse_changes};
use waybill_setup::credentials::Root;
use waybill_types::address::place_of;
use waybill_types::network::Role;
use waybill_types::{NetworkChange, NodeEntry, OrgId, OrganisationNodes, Rules};

/// Puts a network together from its organisations' public parts.
fn create(arguments: CreateArguments, out: &Output) -> Result<(), CliError> {
    let CreateArguments { name, organisations, allow_shared_trust, approval_percent, rules, output } = arguments;
    if output.exists() {
        return Err(CliError::Usage(format!(
            "{} already exists: name another file with -o, or delete it if no node has started from it",
            output.display()
        )));
    }
    let parts = organisations.iter().map(|path| load_organisation(path)).collect::<Result<Vec<_>, _>>()?;
    check_distinct(&organisations, &parts)?;
    let now_ms = wall_ms();
    let genesis = Genesis::of_parts(name, now_ms, parts, allow_shared_trust, approval_percent)?;
    if !rules.are_known() {
        return Err(CliError::Usage(format!("--rules {rules}: this program knows rules up to {}", Rules::NEWEST)));
    }
    let system = genesis.system_membership();
    save(&Agreement::new(Genesis { rules, ..genesis }), &output, out)?;
    if let [only] = &system.members[..] {
        say!(
            out,
            "Node {} of {} alone sequences the network's topics, permissions and members. While it is off nothing new can be shared, and if \
             its disk is lost the system ledger must be re-created. Two nodes at each organisation avoid that. With `default.ordering = \"auto\"` \
             in node.toml, private topics do not need it.",
            only.node,
            only.org
        );
    }
    if rules > Rules::FIRST {
        say!(
            out,
            "Releases before {rules} cannot read it. If an organisation has an earlier one, begin with its rules, such as --rules {}",
            Rules::FIRST
        );
    }
    Ok(())
}

/// Proposes that an organisation joins, or changes its nodes or keys, as its own file describes it.
fn join(genesis: &Path, part: &Path, role: Option<Role>, out: &Output) -> Result<(), CliError> {
    let part = load_organisation(part)?;
    propose(genesis, out, |agreement| {
        let roster = agreement.roster();
        if let Some(role) = role {
            return Ok(roster.change_with_role(part, role));
        }
        if roster.part(&part.org.id).is_some() || part.nodes.iter().all(NodeEntry::is_reachable) {
            return Ok(roster.change_under(agreement.genesis.rules, part));
        }
        say!(out, "{} has a node that others cannot dial, so it joins as a member", part.org.id);
        Ok(roster.change_with_role(part, Role::Member))
    })
}

/// Proposes another role for an organisation.
fn role(genesis: &Path, org: &str, role: Role, out: &Output) -> Result<(), CliError> {
    let org = organisation(org)?;
    propose(genesis, out, |agreement| {
        let part = agreement.roster().part(&org).ok_or_else(|| unknown(genesis, &org))?;
        Ok(agreement.roster().change_with_role(part.clone(), role))
    })
}

/// Proposes that an organisation leaves.
fn leave(genesis: &Path, org: &str, out: &Output) -> Result<(), CliError> {
    let org = organisation(org)?;
    propose(genesis, out, |agreement| agreement.roster().change_without(&org).ok_or_else(|| unknown(genesis, &org)))
}

fn unknown(genesis: &Path, org: &OrgId) -> CliError {
    CliError::Usage(format!(
        "{org} is not in the network of {}: `waybill network show` lists who is",
        genesis.display()
    ))
}

fn propose(
    genesis: &Path,
    out: &Output,
    change: impl FnOnce(&Agreement) -> Result<NetworkChange, CliError>,
) -> Result<(), CliError> {
    let mut agreement = load(genesis)?;
    if !agreement.missing().is_empty() {
        return Err(CliError::Usage(format!(
            "{} is not signed by all yet: have it signed first, or run `waybill network create` again",
            genesis.display()
        )));
    }
    let change = change(&agreement)?;
    // Proposing the same change again would throw away the signatures that it has.
    if agreement.proposed().is_none_or(|it| (&it.part, it.role) != (&change.part, change.role)) {
        agreement.propose(change).map_err(about(genesis))?;
    }
    save(&agreement, genesis, out)
}

/// Signs the genesis, or the pending change, for an organisation.
fn sign(genesis: &Path, root: &Path, hands_over: bool, out: &Output) -> Result<(), CliError> {
    let root = Root::load(root)?;
    let mut agreement = load(genesis)?;
    let changes = agreement.changes().len();
    let was_unsigned = !agreement.missing().is_empty();
    agreement.sign(root.part(), hands_over, |bytes| root.sign(bytes)).map_err(about(genesis))?;
    save(&agreement, genesis, out)?;
    if agreement.changes().len() > changes {
        say!(out, "The change has all the signatures it needs. It takes effect with: {}", sync_command(genesis));
    } else if was_unsigned && agreement.missing().is_empty() {
        say!(out, "All have signed. Copy {} to every node, beside its node.toml.", genesis.display());
    }
    Ok(())
}

/// Shows a network for review before signing.
fn show(genesis: &Path, out: &Output) -> Result<(), CliError> {
    tell(&load(genesis)?, genesis, out);
    Ok(())
}

/// Synchronises file and network: the file gets the network's changes, and the network gets those that it lacks.
fn sync(genesis: &Path, force: bool, node: &NodeArguments, out: &Output) -> Result<(), CliError> {
    let address = node.address(Preferred::Trader)?;
    let mut agreement = load(genesis)?;
    let runtime = super::runtime()?;
    runtime.block_on(check_same_network(&address, &agreement.genesis))?;
    let known = parse_changes(&runtime.block_on(send(&address, &ListChanges))?)
        .map_err(|error| AskError::InvalidResponse(address.to_string(), error.into()))?;
    let overtaken = agreement.catch_up(&known).map_err(|error| {
        CliError::Usage(format!(
            "{}. {address} reports this change, so it probably runs another network: check --node",
            about(genesis)(error)
        ))
    })?;
    if agreement.changes().len() > known.len() {
        withdraw_replays(&agreement, known.len(), runtime.block_on(rules_in_force(&address))?, genesis)?;
        let request = SubmitChanges { changes: agreement.changes(), force };
        say!(out, "{}", runtime.block_on(send(&address, &request))?);
    }
    save(&agreement, genesis, out)?;
    match overtaken.first() {
        Some(change) => Err(CliError::Incomplete(format!(
            "another change came before that of {}: propose and sign it again",
            change.part.org.id
        ))),
        None => Ok(()),
    }
}

/// Fails if the network would refuse a change after the first `recorded` ones as a replay. That change and all later
/// ones are removed from the file, because they could not otherwise be proposed again.
fn withdraw_replays(agreement: &Agreement, recorded: usize, rules: Rules, genesis: &Path) -> Result<(), CliError> {
    let mut roster = agreement.genesis.roster();
    for (index, change) in agreement.changes().iter().enumerate() {
        if index >= recorded
            && let Err(error) = roster.check_replay(rules, change)
        {
            agreement.with_changes(agreement.changes()[..index].to_vec())?.save(genesis)?;
            return Err(CliError::Incomplete(format!(
                "the change of {} is withdrawn, with any that follow it: {error}",
                change.part.org.id
            )));
        }
        roster.apply(change);
    }
    Ok(())
}

/// Refuses a node of another network, and returns the node's entry. That is `None` for a node that cannot tell, because
/// it has left the network or runs an early release.
pub(super) async fn check_same_network(address: &Target, genesis: &Genesis) -> Result<Option<NodeEntry>, CliError> {
    match ask(address, &ShowInviter).await {
        Ok(Inviter { network: Hex(network), .. }) if network != genesis.network_id().0 => Err(CliError::Usage(
            format!("{address} runs another network than {}: check --node and --dir", genesis.name),
        )),
        Ok(Inviter { node: Hex(entry), .. }) => Ok(Some(entry)),
        Err(CliError::Node(AskError::UnknownRoute(_) | AskError::Refused(..))) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The rules that a node's network follows.
pub(super) async fn rules_in_force(address: &Target) -> Result<Rules, CliError> {
    match ask(address, &ShowRules { format: Format::Json }).await {
        Ok(RulesInForce { in_force }) => Ok(in_force
            .parse()
            .map_err(|error: String| AskError::InvalidResponse(address.to_string(), error.into()))?),
        // A node of release 0.1 lacks the route, and knows only the first rules.
        Err(CliError::Node(AskError::UnknownRoute(_))) => Ok(Rules::FIRST),
        Err(error) => Err(error),
    }
}

/// Shows which rules are in force, and which nodes delay newer ones. With `--without`, tells the node to vote for newer
/// rules without waiting for nodes that are down.
fn rules(arguments: &RulesArguments, out: &Output) -> Result<(), CliError> {
    let RulesArguments { without, node } = arguments;
    let address = node.address(Preferred::Trader)?;
    let runtime = super::runtime()?;
    if !without.is_empty() {
        let request = LeaveOut { nodes: without.clone() };
        return out.say(format_args!("{}", runtime.block_on(send(&address, &request))?.trim_end()));
    }
    let answer = runtime.block_on(fetch_report(&address, &ShowRules { format: out.format() })).map_err(|error| {
        if error.has_status(StatusCode::NOT_FOUND) { AskError::KnowsNoRules(address.to_string()).into() } else { error }
    })?;
    out.document(answer)
}

#[derive(Debug, clap::Args)]
pub(super) struct HideArguments {
    /// Only show the votes so far, and the topics that bring members together.
    #[arg(long)]
    dry_run: bool,
    /// Take this organisation's vote back, before the decision.
    #[arg(long, conflicts_with = "dry_run")]
    withdraw: bool,
    #[command(flatten)]
    node: NodeArguments,
}

/// Votes that members no longer see each other.
fn hide_members(HideArguments { dry_run, withdraw, node }: &HideArguments, out: &Output) -> Result<(), CliError> {
    let address = node.address(Preferred::Trader)?;
    let runtime = super::runtime()?;
    if *dry_run {
        runtime.block_on(show_report(&address, &ShowHiding { format: out.format() }, out))?;
        return Repeated::typed(out).without_flag("--dry-run").say("To vote for that, run", out);
    }
    let told = runtime.block_on(send(&address, &Hiding { withdraw: *withdraw }))?;
    out.say(format_args!("{}", told.trim_end()))
}

/// Reads an `organisation.json`, or the one in a root's directory.
fn load_organisation(path: &Path) -> Result<OrganisationNodes, CliError> {
    let path = if path.is_dir() { path.join("organisation.json") } else { path.to_owned() };
    Ok(load_part(&path)?)
}

/// Checks for the founders' usual mistakes: an organisation without nodes, one that is listed twice, and a node number
/// that is used twice. The error names the files.
fn check_distinct(files: &[PathBuf], parts: &[OrganisationNodes]) -> Result<(), CliError> {
    let mut organisations = BTreeMap::new();
    let mut nodes = BTreeMap::new();
    for (file, part) in files.iter().map(|file| file.display().to_string()).zip(parts) {
        let org = &part.org.id;
        if part.nodes.is_empty() {
            return Err(CliError::Usage(format!(
                "{file} has no node: {org} must run `waybill org admit`, and send the file again"
            )));
        }
        if let Some(other) = organisations.insert(org, file.clone()) {
            return Err(CliError::Usage(format!(
                "{other} and {file} both describe {org}: name each organisation once"
            )));
        }
        for id in part.nodes.iter().map(|node| node.id) {
            if let Some(other) = nodes.insert(id, file.clone()) {
                return Err(CliError::Usage(format!(
                    "{other} and {file} both have a node {id}, but numbers are unique in a network: one organisation must run \
                     `waybill org dismiss {id}`, and make its node again with another --id"
                )));
            }
        }
    }
    Ok(())
}

fn load(genesis: &Path) -> Result<Agreement, CliError> {
    Agreement::load(genesis).map_err(about(genesis))
}

/// Adds the file's name to an error that lacks it.
fn about(genesis: &Path) -> impl Fn(GenesisError) -> CliError {
    move |error| match error {
        GenesisError::Content(reason) => CliError::file(genesis, reason),
        error => error.into(),
    }
}

fn sync_command(genesis: &Path) -> String {
    format!("waybill network sync {} --node HOST:PORT", genesis.display())
}

fn save(agreement: &Agreement, path: &Path, out: &Output) -> Result<(), CliError> {
    agreement.save(path)?;
    tell(agreement, path, out);
    Ok(())
}

/// Prints what a signer should compare with the other organisations.
fn tell(agreement: &Agreement, path: &Path, out: &Output) {
    let genesis = &agreement.genesis;
    let roster = agreement.roster();
    let changed = match roster.revision() {
        0 => String::new(),
        1 => ", changed once".into(),
        times => format!(", changed {times} times"),
    };
    say!(out, "network {} ({}), begins with rules {}{changed}", genesis.name, genesis.network_id().0, genesis.rules);
    out.fields(json!({
        "file": output::path(path),
        "network": genesis.name,
        "network_id": genesis.network_id().0.to_string(),
        "first_rules": genesis.rules.to_string(),
        "revision": roster.revision(),
        "organisations": [],
        "proposed": null,
    }));
    for part in roster.parts() {
        let mut fields = fields_of(part, roster.role(&part.org.id));
        fields["signed"] = (!agreement.missing().contains(&part.org.id)).into();
        out.push("organisations", fields);
        let nodes: Vec<String> = part.nodes.iter().map(|node| format!("node {} {}", node.id, place_of(node))).collect();
        let signed = if agreement.missing().contains(&part.org.id) { "has not signed" } else { "has signed" };
        let role = roster.role(&part.org.id).filter(|role| *role != Role::Core).map(|role| format!(" ({role})"));
        say!(out, "  {:12} {signed:15} {}{}", part.org.id.to_string(), nodes.join(", "), role.unwrap_or_default());
        if nodes.len() == 2 {
            say!(
                out,
                "  {:12} {:15} its consumer groups stop when one of the two is offline: use one node, or three",
                "",
                ""
            );
        }
    }
    if !agreement.missing().is_empty() {
        say!(out, "Each of them signs: waybill network sign {} --root ROOT", path.display());
    } else if let Some(change) = agreement.proposed() {
        tell_proposed(agreement, change, path, out);
    }
}

fn tell_proposed(agreement: &Agreement, change: &NetworkChange, path: &Path, out: &Output) {
    let org = &change.part.org.id;
    let nodes = change.part.nodes.iter();
    let nodes: Vec<String> = nodes.map(|node| format!("node {} {}", node.id, place_of(node))).collect();
    match (agreement.roster().part(org).is_some(), nodes.is_empty()) {
        (true, true) => say!(out, "Proposed: {org} leaves"),
        (true, false) if agreement.roster().part(org) == Some(&change.part) => {
            say!(out, "Proposed: {org} changes its role")
        }
        (true, false) => say!(out, "Proposed: {org} has new keys, or other nodes: {}", nodes.join(", ")),
        (false, _) => say!(out, "Proposed: {org} joins with {}", nodes.join(", ")),
    }
    if let Some(role) = change.role {
        say!(out, "  its role is then: {role}");
    }
    let signed: Vec<&str> = change.consents.iter().map(|(org, _): &(OrgId, _)| org.as_str()).collect();
    if !signed.is_empty() {
        say!(out, "  signed by {}", signed.join(", "));
    }
    let missing = agreement.roster().missing_signatures(change);
    let of: Vec<&str> = missing.of.iter().map(OrgId::as_str).collect();
    let mut fields = fields_of(&change.part, change.role);
    fields["signed_by"] = json!(signed);
    fields["still_to_sign"] = json!({ "itself": missing.own, "others": missing.others, "of": of });
    out.fields(json!({ "proposed": fields }));
    let own = missing.own.then(|| org.to_string());
    let others = (missing.others > 0).then(|| format!("{} of {}", missing.others, of.join(", ")));
    say!(out, "  still to sign: {}", own.into_iter().chain(others).collect::<Vec<_>>().join(", and "));
    say!(out, "  each with: waybill network sign {} --root ROOT", path.display());
    say!(out, "  then it takes effect with: {}", sync_command(path));
}

fn fields_of(part: &OrganisationNodes, role: Option<Role>) -> serde_json::Value {
    let node = |node: &NodeEntry| json!({ "node": node.id.0, "place": place_of(node).to_string() });
    json!({
        "organisation": part.org.id.as_str(),
        "root_fingerprint": part.org.root_key.fingerprint().to_string(),
        "role": role.map(|role| role.to_string()),
        "nodes": Vec::from_iter(part.nodes.iter().map(node)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    /// Asks for the rules at a port that responds with this status and no body.
    async fn rules_at_port_with(status: StatusCode) -> Result<Rules, CliError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target::port(listener.local_addr().unwrap().to_string(), None);
        let respond = async {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            lines.get_mut().write_all(response.as_bytes()).await.unwrap();
        };
        tokio::join!(rules_in_force(&target), respond).0
    }

    #[tokio::test]
    async fn only_a_node_without_the_route_is_taken_to_follow_the_first_rules() {
        assert_eq!(rules_at_port_with(StatusCode::NOT_FOUND).await.unwrap(), Rules::FIRST);
        assert!(rules_at_port_with(StatusCode::SERVICE_UNAVAILABLE).await.is_err());
    }
}
