//! This module lets organisations create a genesis without a central authority.
//!
//! Each organisation signs its own part, which is its `organisation.json`. Anyone can combine the parts, and each
//! organisation then signs the result.
//!
//! ```text
//! acme's root   -> acme.json   -.
//! globex's root -> globex.json --> genesis.json -> signed by acme's root, by globex's root, ... -> nodes start from it
//! ...                          -'
//! ```

use super::{
    ChangeJson, Genesis, GenesisError, GenesisJson, NodeJson, OrgJson, load, org_id, parse, read, render, write,
};
use crate::placement::{BFT_FACTOR_MIN, REPLICATION_FACTORS, shared_factor_max, spread};
use crate::roster::{ChangeError, Departure, Roster};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use waybill_types::digest::Hasher;
use waybill_types::hex;
use waybill_types::{Codec, NetworkChange, NodeEntry, NodeId, OrgEntry, OrgId, OrganisationNodes, Rules, Signature};

/// The format of `organisation.json`: the organisation, its nodes, and its root key's signature.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PartJson {
    organisation: OrgJson,
    nodes: Vec<NodeJson>,
    signature: String,
}

/// Reads an `organisation.json` and verifies its root key's signature.
pub fn load_part(path: &Path) -> Result<OrganisationNodes, GenesisError> {
    let shape = |reason: String| GenesisError::Organisation { path: path.display().to_string(), reason };
    let json: PartJson = serde_json::from_str(&read(path)?).map_err(|error| shape(error.to_string()))?;
    let part = OrganisationNodes {
        org: json.organisation.into_org().map_err(shape)?,
        nodes: json.nodes.into_iter().map(NodeJson::into_node).collect::<Result<_, _>>().map_err(shape)?,
    };
    let signature = signature(&json.signature).ok_or_else(|| shape("the signature is malformed".into()))?;
    if !part.org.root_key.verifies(&signed(&part), &signature) {
        return Err(shape(format!("the root of {} has not signed this", part.org.id)));
    }
    if let Some(foreign) = part.nodes.iter().find(|node| node.org != part.org.id) {
        return Err(shape(format!("{} brings node {} of {}", part.org.id, foreign.id, foreign.org)));
    }
    // Every node must be able to load the CA certificates of all organisations.
    webpki::anchor_from_trusted_cert(&CertificateDer::from(&part.org.ca_certificate[..]))
        .map_err(|error| shape(format!("the CA certificate of {} cannot be used: {error}", part.org.id)))?;
    Ok(part)
}

/// Writes an `organisation.json`, signed with the organisation's root key.
pub fn save_part(
    part: &OrganisationNodes,
    path: &Path,
    sign: impl FnOnce(&[u8]) -> Signature,
) -> Result<(), GenesisError> {
    let json = PartJson {
        organisation: OrgJson::from(&part.org),
        nodes: part.nodes.iter().map(NodeJson::from).collect(),
        signature: hex::encode(&sign(&signed(part)).0),
    };
    write(path, &json)
}

fn signed(part: &OrganisationNodes) -> Vec<u8> {
    Hasher::digest(b"waybill-organisation-v1", &part.to_bytes()).0.to_vec()
}

impl Genesis {
    /// Combines the organisations' parts into a genesis. The system ledger gets seven or four replicas, each in a
    /// different organisation. A network of fewer than four must set `allow_shared_trust`: then one organisation runs
    /// several replicas, or there is only one replica.
    pub fn of_parts(
        name: String,
        created_ms: u64,
        mut parts: Vec<OrganisationNodes>,
        allow_shared_trust: bool,
        approval_percent: u8,
    ) -> Result<Self, GenesisError> {
        parts.sort_by(|left, right| left.org.id.cmp(&right.org.id));
        if let Some(bare) = parts.iter().find(|part| part.nodes.is_empty()) {
            return Err(GenesisError::Content(format!("{} brings no node", bare.org.id)));
        }
        let count = parts.len();
        let by_organisation = parts.iter().map(|part| part.nodes.iter().map(|node| node.id).collect());
        let by_organisation: Vec<Vec<NodeId>> = by_organisation.collect();
        let mut nodes: Vec<NodeEntry> = parts.iter().flat_map(|part| part.nodes.iter().cloned()).collect();
        nodes.sort_by_key(|node| node.id);
        let apart = REPLICATION_FACTORS.into_iter().find(|factor| (BFT_FACTOR_MIN..=count).contains(factor));
        let factor = match (apart, allow_shared_trust) {
            (Some(factor), _) => factor,
            (None, true) => shared_factor_max(&by_organisation),
            (None, false) => {
                return Err(GenesisError::Content(format!(
                    "{count} organisations are too few: with four, one may fail or lie. With --allow-shared-trust you say that \
                     the others trust whoever runs several replicas, or the only one"
                )));
            }
        };
        let mut system_replicas = spread(&by_organisation, factor, 0);
        system_replicas.sort_unstable();
        let organisations = parts.into_iter().map(|part| part.org).collect();
        let rules = Rules::NEWEST;
        let genesis = Genesis { name, created_ms, organisations, nodes, system_replicas, approval_percent, rules };
        genesis.check().map_err(GenesisError::Content)?;
        Ok(genesis)
    }

    /// Reads a genesis file and the changes in it, which are not verified. Garbled ones are left out.
    pub fn load_with_changes(path: &Path) -> Result<(Self, Vec<NetworkChange>), GenesisError> {
        let (genesis, _, changes) = load(path)?;
        Ok((genesis, changes.into_iter().filter_map(|change| change.into_change().ok()).collect()))
    }

    fn consented(&self) -> Vec<u8> {
        Hasher::digest(b"waybill-consent-v1", &self.network_id().0.0).0.to_vec()
    }
}

/// A genesis with its signatures and all later changes: everything that a node needs to find the others.
///
/// Each change is verified by its signatures, starting from the genesis, so the file need not come from a trusted
/// source.
#[derive(Clone, Debug)]
pub struct Agreement {
    /// The genesis that the founders sign.
    pub genesis: Genesis,
    consents: BTreeMap<OrgId, Signature>,
    /// The approved changes, in order.
    changes: Vec<NetworkChange>,
    roster: Roster,
    /// The next change, which still lacks required signatures.
    proposed: Option<NetworkChange>,
    /// In the view of an organisation that [is alone](Roster::are_we_alone), the number of leading `changes` that are
    /// the network's. The rest are that organisation's own.
    network_changes: Option<usize>,
}

impl Agreement {
    /// Starts with an unsigned genesis.
    pub fn new(genesis: Genesis) -> Self {
        let roster = genesis.roster().allowing_gaps();
        Agreement {
            genesis,
            consents: BTreeMap::new(),
            changes: Vec::new(),
            roster,
            proposed: None,
            network_changes: None,
        }
    }

    /// Reads a genesis file with its signatures and changes. A signature of the genesis that does not verify counts as
    /// missing.
    pub fn load(path: &Path) -> Result<Self, GenesisError> {
        Self::parse_named(&read(path)?, &path.display().to_string())
    }

    /// Like [`load`](Self::load), from the file's text.
    pub fn parse(text: &str) -> Result<Self, GenesisError> {
        Self::parse_named(text, "the text")
    }

    fn parse_named(text: &str, path: &str) -> Result<Self, GenesisError> {
        let (genesis, signatures, changes) = parse(text, path)?;
        let consented = genesis.consented();
        let valid = |org: &OrgEntry| {
            let signature = signature(signatures.get(org.id.as_str())?)?;
            org.root_key.verifies(&consented, &signature).then(|| (org.id.clone(), signature))
        };
        let consents = genesis.organisations.iter().filter_map(valid).collect();
        let mut agreement = Agreement { consents, ..Agreement::new(genesis) };
        for change in changes {
            let shape = |reason: String| GenesisError::Shape { path: path.into(), reason };
            agreement.propose(change.into_change().map_err(shape)?)?;
        }
        Ok(agreement)
    }

    /// Writes the genesis with its signatures and changes.
    pub fn save(&self, path: &Path) -> Result<(), GenesisError> {
        write(path, &self.json())
    }

    /// The text that [`save`](Self::save) writes.
    pub fn to_json(&self) -> String {
        render(&self.json())
    }

    /// The genesis with its signatures, and without changes.
    pub fn unchanged(&self) -> Self {
        Agreement { consents: self.consents.clone(), ..Agreement::new(self.genesis.clone()) }
    }

    /// Returns the agreement as `org` sees it.
    ///
    /// It is unchanged unless its own changes, or the changes in `noted`, have removed `org` from the network. In that
    /// case its roster [is alone](Roster::alone), and it also has the changes that the organisation has made since its
    /// removal. Those changes are never saved with it.
    pub fn seen_by(self, org: &OrgId, noted: &[NetworkChange]) -> Self {
        let departure = |changes: &[NetworkChange]| Departure::find(self.genesis.roster(), org, changes);
        let is_admitted_again = |noted: &Departure| {
            !self.roster.are_we_removed() && self.changes.len() > noted.network_changes && self.is_back(org, noted)
        };
        match departure(noted).filter(|noted| !is_admitted_again(noted)).or_else(|| departure(&self.changes)) {
            Some(Departure { changes, network_changes, roster }) => {
                Agreement { changes, roster, proposed: None, network_changes: Some(network_changes), ..self }
            }
            None => self,
        }
    }

    /// Returns the agreement of a member that goes on while the core is off. The changes that it makes from now on are
    /// never saved with the agreement.
    pub fn unadmitted(self) -> Self {
        let network_changes = self.network_changes.or(Some(self.changes.len()));
        Agreement { roster: self.roster.unadmitted(), proposed: None, network_changes, ..self }
    }

    /// Returns this agreement for a member whose nodes the network has admitted since it went on with `alone`.
    pub fn admitted_after(self, alone: &Agreement) -> Self {
        Agreement { roster: self.roster.admitted_after(&alone.roster), ..self }
    }

    /// Returns whether this agreement contains the same removal, and its later changes have put the organisation back
    /// in the network.
    fn is_back(&self, org: &OrgId, departure: &Departure) -> bool {
        let removal = departure.network_changes - 1;
        self.roster.part(org).is_some() && is_same_change(&self.changes[removal], &departure.changes[removal])
    }

    fn json(&self) -> GenesisJson {
        let signatures =
            self.consents.iter().map(|(org, signature)| (org.to_string(), hex::encode(&signature.0))).collect();
        let changes = self.split_changes().0.iter().chain(&self.proposed).map(ChangeJson::from).collect();
        GenesisJson { signatures, changes, ..GenesisJson::from(&self.genesis) }
    }

    /// The network's organisations and nodes after the approved changes.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// The approved changes, in order.
    pub fn changes(&self) -> &[NetworkChange] {
        &self.changes
    }

    /// Splits the approved changes into the network's, and those that our organisation has made while it was alone.
    pub fn split_changes(&self) -> (&[NetworkChange], &[NetworkChange]) {
        self.changes.split_at(self.network_changes.unwrap_or(self.changes.len()))
    }

    /// The change that still lacks required signatures, if any.
    pub fn proposed(&self) -> Option<&NetworkChange> {
        self.proposed.as_ref()
    }

    /// Adds a change, signed or not. It takes effect once it has all required signatures.
    pub fn propose(&mut self, change: NetworkChange) -> Result<(), GenesisError> {
        if let Some(proposed) = self.proposed.as_ref().filter(|it| (&it.part, it.role) != (&change.part, change.role)) {
            let org = &proposed.part.org.id;
            return Err(GenesisError::Content(format!("a change of {org} waits to be signed: finish it first")));
        }
        match self.roster.check(&change) {
            Ok(()) => {
                self.roster.apply(&change);
                self.changes.push(change);
                self.proposed = None;
                Ok(())
            }
            Err(ChangeError::NotApproved { .. }) => {
                self.proposed = Some(change);
                Ok(())
            }
            Err(error) => Err(GenesisError::Content(format!("the change of {}: {error}", change.part.org.id))),
        }
    }

    /// Adopts the changes that the network has recorded. Our own changes that the network lacks are kept after those if
    /// they are still valid. The others are returned, and must be made again. The view of an organisation that is alone
    /// stays as it is.
    pub fn catch_up(&mut self, known: &[NetworkChange]) -> Result<Vec<NetworkChange>, GenesisError> {
        if self.roster.are_we_alone() {
            return Ok(Vec::new());
        }
        let same = self.changes.iter().zip(known).take_while(|(own, known)| is_same_change(own, known)).count();
        let own: Vec<NetworkChange> = self.changes.drain(..).skip(same).chain(self.proposed.take()).collect();
        self.roster = self.genesis.roster().allowing_gaps();
        known.iter().try_for_each(|change| self.propose(change.clone()))?;
        Ok(own.into_iter().filter(|change| self.propose(change.clone()).is_err()).collect())
    }

    /// The genesis with its signatures, and these changes in place of its own.
    pub fn with_changes(&self, changes: Vec<NetworkChange>) -> Result<Self, GenesisError> {
        let mut agreement = self.unchanged();
        changes.into_iter().try_for_each(|change| agreement.propose(change))?;
        Ok(agreement)
    }

    /// Signs the genesis or the proposed change on behalf of an organisation.
    ///
    /// What is signed must describe the organisation and its nodes exactly as `own` does, since whoever assembled the
    /// file could have added a foreign node. Set `hands_over` if the change gives the organisation a new root key that
    /// `own` does not have.
    pub fn sign(
        &mut self,
        own: &OrganisationNodes,
        hands_over: bool,
        sign: impl FnOnce(&[u8]) -> Signature,
    ) -> Result<(), GenesisError> {
        let Some(mut change) = self.proposed.clone().filter(|_| self.missing().is_empty()) else {
            return self.sign_genesis(own, sign);
        };
        let org = &own.org.id;
        let refused = |reason: String| Err(GenesisError::Content(reason));
        let leaves = change.part.nodes.is_empty();
        if change.part.org.id == *org && !leaves && !hands_over && change.part != *own {
            return refused(format!("the change describes {org} differently from {org}'s own organisation.json"));
        }
        let signature = sign(&self.roster.to_sign(&change).0);
        change.add_consent(org, signature);
        self.propose(change)
    }

    fn sign_genesis(
        &mut self,
        own: &OrganisationNodes,
        sign: impl FnOnce(&[u8]) -> Signature,
    ) -> Result<(), GenesisError> {
        let org = &own.org.id;
        let refused = |reason: String| Err(GenesisError::Content(reason));
        let Some(member) = self.genesis.organisations.iter().find(|member| member.id == *org) else {
            return refused(match self.roster.part(org) {
                Some(_) => format!("nothing in it needs the signature of {org}"),
                None => format!("{org} is not among its organisations"),
            });
        };
        if *member != own.org {
            return refused(format!("it names another root or another CA of {org} than {org}'s own organisation.json"));
        }
        if !self.genesis.nodes.iter().filter(|node| node.org == *org).eq(&own.nodes) {
            return refused(format!("it names other nodes of {org} than {org}'s own organisation.json"));
        }
        self.consents.insert(org.clone(), sign(&self.genesis.consented()));
        Ok(())
    }

    /// The founders' signatures on the genesis, in the order of their names.
    pub fn signatures(&self) -> impl Iterator<Item = (&OrgId, &Signature)> {
        self.consents.iter()
    }

    /// The organisations that have not signed the genesis yet.
    pub fn missing(&self) -> BTreeSet<&OrgId> {
        let all = self.genesis.organisations.iter().map(|org| &org.id);
        all.filter(|org| !self.consents.contains_key(*org)).collect()
    }
}

/// Whether two changes are the same apart from their signatures, which can differ between copies of a file.
pub fn is_same_change(left: &NetworkChange, right: &NetworkChange) -> bool {
    (left.revision, &left.part, left.role) == (right.revision, &right.part, right.role)
}

/// Renders changes as JSON, as a node serves them.
pub fn render_changes(changes: &[NetworkChange]) -> String {
    render(&changes.iter().map(ChangeJson::from).collect::<Vec<_>>())
}

/// Parses changes from JSON, without verifying them.
pub fn parse_changes(text: &str) -> Result<Vec<NetworkChange>, String> {
    let changes: Vec<ChangeJson> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    changes.into_iter().map(ChangeJson::into_change).collect()
}

impl From<&NetworkChange> for ChangeJson {
    fn from(change: &NetworkChange) -> Self {
        let signature = |(org, signature): &(OrgId, Signature)| (org.to_string(), hex::encode(&signature.0));
        ChangeJson {
            revision: change.revision,
            organisation: OrgJson::from(&change.part.org),
            nodes: change.part.nodes.iter().map(NodeJson::from).collect(),
            role: change.role.map(|role| role.to_string()),
            signatures: change.consents.iter().map(signature).collect(),
        }
    }
}

impl ChangeJson {
    fn into_change(self) -> Result<NetworkChange, String> {
        let consent = |(org, hex): (String, String)| {
            let signature = signature(&hex).ok_or_else(|| format!("the signature of {org} is garbled"))?;
            Ok::<_, String>((org_id(&org)?, signature))
        };
        let nodes = self.nodes.into_iter().map(NodeJson::into_node).collect::<Result<_, _>>()?;
        Ok(NetworkChange {
            revision: self.revision,
            part: OrganisationNodes { org: self.organisation.into_org()?, nodes },
            role: self.role.map(|role| role.parse()).transpose()?,
            consents: self.signatures.into_iter().map(consent).collect::<Result<_, _>>()?,
        })
    }
}

fn signature(hex: &str) -> Option<Signature> {
    hex::decode_array(hex).map(Signature)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::rand::SystemRandom;
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use waybill_types::PublicKey;

    struct Root(Ed25519KeyPair, Vec<u8>);

    impl Root {
        fn new() -> Self {
            let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
            let mut authority = rcgen::CertificateParams::default();
            authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
            let authority = authority.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            Root(Ed25519KeyPair::from_pkcs8(key.as_ref()).unwrap(), authority.der().to_vec())
        }

        fn sign(&self, bytes: &[u8]) -> Signature {
            Signature(self.0.sign(bytes).as_ref().try_into().unwrap())
        }

        fn part(&self, name: &str, nodes: &[u32]) -> OrganisationNodes {
            let id = OrgId::new(name).unwrap();
            let root_key = PublicKey(self.0.public_key().as_ref().try_into().unwrap());
            let node = |number: &u32| NodeEntry {
                id: NodeId(*number),
                org: id.clone(),
                key: PublicKey([*number as u8; 32]),
                peer_address: format!("127.0.0.1:{number}"),
                connector_address: None,
            };
            let nodes = nodes.iter().map(node).collect();
            OrganisationNodes { org: OrgEntry { id, ca_certificate: self.1.clone().into(), root_key }, nodes }
        }
    }

    fn join(parts: &[(&str, &[u32])], shared: bool) -> Result<Genesis, GenesisError> {
        let parts = parts.iter().map(|(name, nodes)| Root::new().part(name, nodes)).collect();
        Genesis::of_parts("trade".into(), 1, parts, shared, 50)
    }

    #[test]
    fn a_part_is_taken_with_the_signature_of_its_root_only() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::new();
        let path = dir.path().join("acme.json");
        let part = root.part("acme", &[1, 2]);
        save_part(&part, &path, |bytes| root.sign(bytes)).unwrap();
        assert_eq!(load_part(&path).unwrap(), part);
        let moved = std::fs::read_to_string(&path).unwrap().replace("127.0.0.1:2", "127.0.0.1:3");
        std::fs::write(&path, moved).unwrap();
        let refused = load_part(&path).unwrap_err().to_string();
        assert!(refused.contains("the root of acme has not signed this"), "{refused}");
    }

    #[test]
    fn a_part_that_no_node_could_use_or_that_speaks_for_others_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::new();
        let path = dir.path().join("acme.json");
        let refused = |part: &OrganisationNodes| {
            save_part(part, &path, |bytes| root.sign(bytes)).unwrap();
            load_part(&path).unwrap_err().to_string()
        };
        let mut part = root.part("acme", &[1]);
        part.nodes[0].org = OrgId::new("globex").unwrap();
        assert!(refused(&part).contains("acme brings node 1 of globex"));
        let mut part = root.part("acme", &[1]);
        part.org.ca_certificate = vec![0].into();
        assert!(refused(&part).contains("the CA certificate of acme cannot be used"));
    }

    #[test]
    fn the_system_ledger_is_ordered_by_a_replica_in_each_of_four_or_seven_organisations() {
        let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
        for (orgs, replicas) in [(4, 4), (6, 4), (7, 7), (8, 7)] {
            // Two nodes each, of which one is a replica.
            let nodes: Vec<[u32; 2]> = (0..orgs).map(|at| [2 * at + 1, 2 * at + 2]).collect();
            let parts: Vec<(&str, &[u32])> = names.into_iter().zip(nodes.iter().map(|nodes| &nodes[..])).collect();
            let genesis = join(&parts, false).unwrap();
            assert_eq!(genesis.system_replicas.len(), replicas);
            assert!(genesis.system_replicas.iter().all(|node| node.0 % 2 == 1), "{:?}", genesis.system_replicas);
        }
    }

    #[test]
    fn fewer_organisations_must_say_that_they_share_trust() {
        let refused = join(&[("a", &[1, 2]), ("b", &[3, 4])], false).unwrap_err().to_string();
        assert!(
            refused.contains("2 organisations are too few") && refused.contains("--allow-shared-trust"),
            "{refused}"
        );
        assert_eq!(join(&[("a", &[1, 2]), ("b", &[3, 4])], true).unwrap().system_replicas.len(), 4);
        assert_eq!(join(&[("a", &[1]), ("b", &[2])], true).unwrap().system_replicas.len(), 1);
        // Nodes 1 to 3 would form a quorum without b, which must sign every certificate.
        assert_eq!(join(&[("a", &[1, 2, 3]), ("b", &[4])], true).unwrap().system_replicas.len(), 1);
        assert!(join(&[("a", &[])], true).unwrap_err().to_string().contains("a brings no node"));
        assert!(join(&[("a", &[1]), ("b", &[1])], true).unwrap_err().to_string().contains("repeated"));
    }

    #[test]
    fn a_genesis_has_the_consent_of_those_whose_root_has_signed_it_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let roots = [Root::new(), Root::new()];
        let globex = OrgId::new("globex").unwrap();
        let own = [roots[0].part("acme", &[1]), roots[1].part("globex", &[2])];
        let mut agreement = Agreement::new(Genesis::of_parts("trade".into(), 1, own.to_vec(), true, 50).unwrap());
        agreement.sign(&own[0], false, |bytes| roots[0].sign(bytes)).unwrap();
        assert!(agreement.sign(&roots[0].part("evil", &[3]), false, |bytes| roots[0].sign(bytes)).is_err());
        let path = dir.path().join("genesis.json");
        agreement.save(&path).unwrap();
        let mut loaded = Agreement::load(&path).unwrap();
        assert_eq!(
            (loaded.missing().into_iter().collect::<Vec<_>>(), &loaded.genesis),
            (vec![&globex], &agreement.genesis)
        );
        loaded.sign(&own[1], false, |bytes| roots[1].sign(bytes)).unwrap();
        loaded.save(&path).unwrap();
        assert!(Agreement::load(&path).unwrap().missing().is_empty());
        // After one word is changed, no signature is valid.
        let altered = std::fs::read_to_string(&path).unwrap().replace("\"trade\"", "\"treason\"");
        std::fs::write(&path, altered).unwrap();
        assert_eq!(Agreement::load(&path).unwrap().missing().len(), 2);
    }

    #[test]
    fn nobody_signs_a_genesis_that_says_something_else_of_it_than_it_does() {
        let root = Root::new();
        let own = root.part("acme", &[1, 2]);
        let honest = Genesis::of_parts("trade".into(), 1, vec![own.clone()], true, 50).unwrap();
        let signs = |alter: &dyn Fn(&mut Genesis)| {
            let mut genesis = honest.clone();
            alter(&mut genesis);
            Agreement::new(genesis).sign(&own, false, |bytes| root.sign(bytes)).map_err(|error| error.to_string())
        };
        assert_eq!(signs(&|_| {}), Ok(()));
        let stranger = NodeEntry { id: NodeId(9), ..own.nodes[0].clone() };
        for refused in [
            signs(&|genesis| genesis.nodes.push(stranger.clone())),
            signs(&|genesis| drop(genesis.nodes.pop())),
            signs(&|genesis| genesis.nodes[0].key = PublicKey([7; 32])),
        ] {
            assert!(refused.unwrap_err().contains("other nodes of acme than acme's own organisation.json"));
        }
        let refused = signs(&|genesis| genesis.organisations[0].ca_certificate = b"another"[..].into());
        assert!(refused.unwrap_err().contains("another CA of acme"));
    }
}
