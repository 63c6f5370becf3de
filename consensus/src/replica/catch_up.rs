//! Fetches certified blocks from peers, for a replica that is too far behind to catch up through votes.
//!
//! No peer is trusted. Blocks are only accepted as a gapless chain from our own head to a certificate of our cluster,
//! and a snapshot only if it matches a certificate. A cut is only used if no peer has the blocks.

pub(crate) mod comparing;
pub(crate) mod deleted;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;

use super::records::{fetched_record, stable_record, stream_of};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use waybill_ledger::global::{Anchor, Command, GlobalLedger};
use waybill_ledger::partition::{Cut, Head, Reader, Tip, VerifiedCut, VerifyError};
use waybill_ledger::scrutiny::Scrutiny;
use waybill_links::{CallError, Peers, Service};
use waybill_storage::hint::Hint;
use waybill_storage::journal::{Journal, Position};
use waybill_tasks::spawn_blocking;
use waybill_types::{Block, Certificate, Codec, Height, LedgerId, Membership, NodeId, codec_struct};

/// One answer holds about this many bytes of blocks, far below a link's frame limit.
const ANSWER_BYTES: usize = 8 << 20;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one peer may take for a range, however many answers it needs.
const RANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// If a peer has not answered within this time, we also ask the next one.
const ASK_NEXT_AFTER: Duration = Duration::from_millis(300);
/// Fetches of at least this many blocks are logged. Learners fetch a few all the time.
const LOGGED_BLOCKS_MIN: usize = 100;
/// The size limit of one range. A range ends at the first certificate after one answer's worth of blocks, so even a
/// full answer plus a checkpoint interval of the largest bodies is under half of this.
const RANGE_BYTES_MAX: usize = 512 << 20;
/// What a block takes in memory besides its body and its outcomes.
const BLOCK_BYTES: usize = size_of::<Block>();

/// What a replica lacks.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) ledger: LedgerId,
    /// The replicas that sequence the blocks after our tip. An answer stops at the end of their epoch.
    pub(crate) membership: Membership,
    /// Where our own chain ends.
    pub(crate) tip: Tip,
    /// The certified height that others have reached.
    pub(crate) target: Height,
    /// The nodes that should have the blocks.
    pub(crate) candidates: Vec<NodeId>,
    /// The further checks that the blocks must pass.
    pub(crate) scrutiny: Scrutiny,
}

/// The result of a fetch.
#[derive(Debug)]
pub(crate) enum Fetched {
    Blocks(Box<Certified>),
    /// A verified cut, whose certificate is durable in our journal.
    Cut(Box<VerifiedCut>),
    /// A peer has certified blocks, but they name a key that this node does not know yet, or a signature in them is
    /// forged.
    Unverified,
}

/// Verified blocks, with the positions of their bodies in our journal.
#[derive(Debug)]
pub(crate) struct Certified {
    pub(crate) blocks: Vec<(Block, Position)>,
    pub(crate) certificate: Certificate,
}

/// Asks for the blocks after `from`, through the first certificate that ends a range worth sending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) ledger: LedgerId,
    pub(crate) from: Height,
    /// The end of the range, if an earlier answer has fixed it.
    to: Option<Height>,
}
codec_struct!(Request { ledger, from, to });

#[derive(Clone, Debug, PartialEq, Eq)]
struct Answer {
    blocks: Vec<Block>,
    certificate: Option<Certificate>,
}
codec_struct!(Answer { blocks, certificate });

/// Answers a peer's request from our certified blocks. The answer stays within the epoch of the requested height,
/// because the peer only learns the next replicas from how that epoch ended.
pub(crate) fn serve(request: &Request, reader: &Reader) -> Option<Bytes> {
    serve_through(request, reader, Height::MAX)
}

/// Like [`serve`], without the blocks after `limit`, which must have a certificate.
pub(crate) fn serve_through(request: &Request, reader: &Reader, limit: Height) -> Option<Bytes> {
    let mut answer = Answer { blocks: Vec::new(), certificate: None };
    let latest = reader.latest_certificate()?;
    let terms = reader.terms();
    let end = request.to.unwrap_or(Height::MAX).min(latest.checkpoint.height).min(limit);
    let end = end.min(terms.end_of(request.from).unwrap_or(Height::MAX));
    answer.blocks = reader.blocks(request.from, end, ANSWER_BYTES).or_log("a request for blocks is refused")?;
    let last = answer.blocks.last()?.header.height;
    if request.to.is_none() {
        // Use the nearest certificate at or above the last block that fits. The peer requests the rest of the range
        // with `to`.
        let certificate = reader.certificate_covering(last).or_log("a request for blocks is refused")??;
        let epoch = terms.at(request.from).membership.epoch;
        answer.certificate = Some(Some(certificate).filter(|found| found.checkpoint.epoch == epoch)?.as_ref().clone());
    }
    Some(answer.to_bytes())
}

/// Answers from the global ledger, which outlives the replicas of a ledger whose blocks are for all nodes.
pub(crate) fn serve_shared(request: &Request, global: &GlobalLedger) -> Option<Bytes> {
    let command = global.next_command(request.ledger, request.from.checked_sub(1)?);
    match command.or_log("a request for blocks is refused")?? {
        Command::Anchor(Anchor { blocks, certificate, .. }) => {
            Some(Answer { blocks, certificate: Some(certificate) }.to_bytes())
        }
        Command::Skip(_) => Some(cut_off()),
        Command::Headers(_) | Command::Succession(_) => None,
    }
}

/// The answer to a request for blocks that we have cut off: an empty list.
pub(crate) fn cut_off() -> Bytes {
    Answer { blocks: Vec::new(), certificate: None }.to_bytes()
}

/// The cut after which we have all blocks: our own, or the one that the partition skipped to.
pub(crate) fn serve_cut(global: &GlobalLedger, reader: &Reader) -> Option<Bytes> {
    const CONSEQUENCE: &str = "a request for a cut is refused";
    let cuts = [global.cut_of(reader.ledger()).or_log(CONSEQUENCE)?, reader.cut().or_log(CONSEQUENCE)?];
    cuts.into_iter().flatten().max_by_key(Cut::height).map(|cut| cut.to_bytes())
}

/// Fetches, verifies and journals blocks, or a cut if no candidate has the blocks. Returns `None` if no candidate could
/// help.
pub(crate) async fn fetch(peers: &Peers, journal: &Arc<Journal>, reader: &Reader, wanted: Wanted) -> Option<Fetched> {
    let mut missed = Missed::default();
    if let Some(blocks) = fetch_blocks(peers, journal, &wanted, &mut missed).await {
        return Some(Fetched::Blocks(Box::new(blocks)));
    }
    let cut = fetch_cut(peers, journal, reader, &wanted.scrutiny, wanted.tip.height + 1, missed.have_cut).await;
    cut.or(missed.has_unverified.then_some(Fetched::Unverified))
}

/// The answers of the candidates that supplied no usable blocks.
#[derive(Default)]
struct Missed {
    /// The candidates that say that they have cut the blocks off.
    have_cut: Vec<NodeId>,
    /// Whether a candidate has sent blocks that are [`Fetched::Unverified`].
    has_unverified: bool,
}

async fn fetch_blocks(
    peers: &Peers,
    journal: &Arc<Journal>,
    wanted: &Wanted,
    missed: &mut Missed,
) -> Option<Certified> {
    let mut candidates = wanted.candidates.iter().map(|candidate| begin(peers, *candidate, wanted));
    let mut asked: FuturesUnordered<_> = candidates.next().into_iter().collect();
    let mut have_nothing = 0;
    loop {
        let all_are_asked = candidates.len() == 0;
        // We are up to date if more peers have nothing than a quorum leaves out. At least one of them is correct, and
        // would have any blocks that were certified a while ago.
        let is_level = have_nothing > wanted.membership.size() - wanted.membership.quorum();
        let begun = tokio::select! {
            answered = asked.next() => answered?,
            () = tokio::time::sleep(ASK_NEXT_AFTER), if all_are_asked && is_level => return None,
            () = tokio::time::sleep(ASK_NEXT_AFTER), if !all_are_asked => FirstAnswer::Nothing,
        };
        match begun {
            FirstAnswer::Range(candidate, range) => {
                let rest = fetch_rest(peers, candidate, *range, wanted, missed);
                let fetched = tokio::time::timeout(RANGE_TIMEOUT, rest).await;
                if let Ok(Some((blocks, certificate))) = fetched {
                    let bodies = blocks.iter().map(|block| fetched_record(block.header.height, block.body.clone()));
                    let positions = store(journal, wanted.ledger, bodies.collect()).await?;
                    return Some(Certified { blocks: blocks.into_iter().zip(positions).collect(), certificate });
                }
            }
            FirstAnswer::CutOff(candidate) => missed.have_cut.push(candidate),
            FirstAnswer::Refused => have_nothing += 1,
            FirstAnswer::Nothing => {}
        }
        asked.extend(candidates.next());
    }
}

/// Fetches the earliest of the candidates' cuts that covers `height`, since that skips the fewest blocks.
async fn fetch_cut(
    peers: &Peers,
    journal: &Arc<Journal>,
    reader: &Reader,
    scrutiny: &Scrutiny,
    height: Height,
    candidates: Vec<NodeId>,
) -> Option<Fetched> {
    let ledger = reader.ledger();
    let mut cuts = Vec::new();
    for candidate in candidates {
        let Ok(cut) = peers.call(candidate, Service::Cut, ledger.to_bytes(), ANSWER_TIMEOUT).await else { continue };
        let reader = reader.clone();
        match spawn_blocking("fetch", move || reader.verify_cut(&cut)).await.ok()? {
            Ok(cut) => cuts.extend(scrutiny.check_cut(&cut).is_ok().then_some(cut)),
            Err(error) => tracing::warn!(%ledger, peer = %candidate, %error, "a peer sent an invalid cut"),
        }
    }
    let height_of = |cut: &VerifiedCut| cut.certificate().checkpoint.height;
    let cut = cuts.into_iter().filter(|cut| height_of(cut) >= height).min_by_key(height_of)?;
    store(journal, ledger, vec![stable_record(cut.certificate())]).await?;
    Some(Fetched::Cut(Box::new(cut)))
}

/// Fetches the certificate of an epoch's last height, for a node that has executed that height but has no certificate
/// for it. Returns `None` if no candidate has it.
pub(crate) async fn fetch_end(
    peers: &Peers,
    journal: &Arc<Journal>,
    reader: &Reader,
    scrutiny: &Scrutiny,
    membership: Arc<Membership>,
    last: Height,
    candidates: Vec<NodeId>,
) -> Option<Fetched> {
    let request = Request { ledger: reader.ledger(), from: last, to: None }.to_bytes();
    let mut have_cut = Vec::new();
    for candidate in candidates {
        let answer = peers.call(candidate, Service::Blocks, request.clone(), ANSWER_TIMEOUT).await;
        have_cut.extend(answer.as_ref().is_ok_and(|answer| *answer == cut_off()).then_some(candidate));
        let Some(certificate) = answer.ok().and_then(|answer| Answer::from_bytes(&answer).ok()?.certificate) else {
            continue;
        };
        if certificate.checkpoint.height == last && certificate.verify(&membership).is_ok() {
            return Some(Fetched::Blocks(Box::new(Certified { blocks: Vec::new(), certificate })));
        }
    }
    fetch_cut(peers, journal, reader, scrutiny, last, have_cut).await
}

/// Fetches and verifies the newest certified state. Returns `None` if no candidate has one beyond `least`.
pub(crate) async fn fetch_snapshot(
    peers: &Peers,
    reader: &Reader,
    membership: Arc<Membership>,
    checkpoint_interval: u64,
    candidates: Vec<NodeId>,
    least: Height,
) -> Option<(Head, Certificate)> {
    let ledger = reader.ledger();
    for candidate in candidates {
        let answer = peers.call(candidate, Service::Snapshot, ledger.to_bytes(), ANSWER_TIMEOUT).await;
        let Ok(snapshot) = answer else { continue };
        let reader = reader.clone();
        let membership = membership.clone();
        // This can be slow: the system ledger's snapshot may have thousands of topics.
        let follow = move || reader.follow(&snapshot, &membership, checkpoint_interval);
        match spawn_blocking("fetch", follow).await.ok()? {
            Ok((head, certificate)) if head.tip().height > least => {
                tracing::info!(%ledger, peer = %candidate, height = head.tip().height, "continuing from a snapshot");
                return Some((head, certificate));
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%ledger, peer = %candidate, %error, "a peer sent an invalid snapshot"),
        }
    }
    None
}

/// A peer's first answer.
enum FirstAnswer {
    /// It has blocks.
    Range(NodeId, Box<Range>),
    /// It has cut them off.
    CutOff(NodeId),
    /// It says that it has none.
    Refused,
    /// It did not answer, or its answer was invalid.
    Nothing,
}

async fn begin(peers: &Peers, peer: NodeId, wanted: &Wanted) -> FirstAnswer {
    let mut range = Range::new(&wanted.tip);
    match range.ask(peers, peer, wanted).await {
        Ok(answer) if answer == cut_off() => FirstAnswer::CutOff(peer),
        Ok(answer) => {
            range.add(&answer, wanted).map_or(FirstAnswer::Nothing, |()| FirstAnswer::Range(peer, Box::new(range)))
        }
        Err(CallError::Refused) => FirstAnswer::Refused,
        Err(_) => FirstAnswer::Nothing,
    }
}

/// Fetches the rest of a range from the peer that started it, and verifies it.
async fn fetch_rest(
    peers: &Peers,
    peer: NodeId,
    mut range: Range,
    wanted: &Wanted,
    missed: &mut Missed,
) -> Option<(Vec<Block>, Certificate)> {
    let (blocks, certificate) = loop {
        match range.take_whole() {
            Some(whole) => break whole,
            None => range.add(&range.ask(peers, peer, wanted).await.ok()?, wanted)?,
        }
    };
    if let Err(error) = wanted.scrutiny.verify_range(&wanted.tip, &blocks, &certificate, &wanted.membership) {
        match error {
            // Expected while a new node is still learning keys. `Scrutiny` raises an alert for a real forgery.
            VerifyError::Forged(_) => {
                missed.has_unverified = true;
                tracing::info!(ledger = %wanted.ledger, %peer, %error, "blocks were not accepted")
            }
            _ => tracing::warn!(ledger = %wanted.ledger, %peer, %error, "a peer sent invalid blocks"),
        }
        return None;
    }
    if blocks.len() >= LOGGED_BLOCKS_MIN {
        tracing::info!(ledger = %wanted.ledger, %peer, blocks = blocks.len(), target = wanted.target, "blocks were fetched");
    }
    Some((blocks, certificate))
}

/// What one peer has sent so far. We request no more than a verified certificate covers, and each answer must continue
/// the previous one, so a peer can neither keep us asking forever nor fill our memory.
struct Range {
    next: Height,
    certificate: Option<Certificate>,
    blocks: Vec<Block>,
    bytes: usize,
}

impl Range {
    fn new(tip: &Tip) -> Self {
        Range { next: tip.height.saturating_add(1), certificate: None, blocks: Vec::new(), bytes: 0 }
    }

    async fn ask(&self, peers: &Peers, peer: NodeId, wanted: &Wanted) -> Result<Bytes, CallError> {
        peers.call(peer, Service::Blocks, self.missing(wanted.ledger).to_bytes(), ANSWER_TIMEOUT).await
    }

    fn add(&mut self, answer: &Bytes, wanted: &Wanted) -> Option<()> {
        self.take(Answer::from_bytes(answer).ok()?, &wanted.tip, &wanted.membership)?;
        // A peer that has more must fill its answer. Otherwise it could trickle blocks and keep us from asking others.
        (answer.len() >= ANSWER_BYTES / 2 || self.is_whole()).then_some(())
    }

    fn missing(&self, ledger: LedgerId) -> Request {
        let to = self.certificate.as_ref().map(|certificate| certificate.checkpoint.height);
        Request { ledger, from: self.next, to }
    }

    /// Adds an answer. Returns `None` if no correct peer would have sent it.
    fn take(&mut self, answer: Answer, tip: &Tip, membership: &Membership) -> Option<()> {
        if self.certificate.is_none() {
            self.certificate = answer.certificate.filter(|given| may_end_range(given, tip, membership));
        }
        let end = self.certificate.as_ref()?.checkpoint.height;
        let before = self.next;
        for block in answer.blocks.into_iter().take_while(|block| block.header.height <= end) {
            self.bytes += BLOCK_BYTES + block.body.len() + size_of_val(block.outcomes.as_slice());
            if block.header.height != self.next || self.bytes > RANGE_BYTES_MAX {
                return None;
            }
            self.next = self.next.checked_add(1)?;
            self.blocks.push(block);
        }
        (self.next > before).then_some(())
    }

    fn is_whole(&self) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| certificate.checkpoint.height < self.next)
    }

    /// The blocks and their certificate, once the range is complete.
    fn take_whole(&mut self) -> Option<(Vec<Block>, Certificate)> {
        let certificate = self.certificate.take_if(|certificate| certificate.checkpoint.height < self.next)?;
        Some((std::mem::take(&mut self.blocks), certificate))
    }
}

/// Whether the certificate belongs to the chain of `tip`, and is valid. A successor's certificate is accepted
/// unverified, because it can only be verified with the takeover among its blocks. Until then, only the limits of a
/// range bound what a peer can send.
fn may_end_range(certificate: &Certificate, tip: &Tip, membership: &Membership) -> bool {
    let checkpoint = &certificate.checkpoint;
    (checkpoint.network, checkpoint.ledger, checkpoint.cluster) == (tip.network, tip.ledger, tip.cluster)
        && (certificate.verify(membership).is_ok()
            || (membership.is_of_one_organisation() || tip.ledger == LedgerId::SYSTEM)
                && membership.epoch.checked_add(1) == Some(checkpoint.epoch))
}

/// Resolves when the records are durable in the ledger's stream.
async fn store(journal: &Arc<Journal>, ledger: LedgerId, records: Vec<Vec<Bytes>>) -> Option<Vec<Position>> {
    let records = records.into_iter().map(|record| (stream_of(ledger), record));
    let (stored, positions) = oneshot::channel();
    let done = move |positions: &[Position]| {
        // The fetch may have been cancelled.
        let _ = stored.send(positions.to_vec());
    };
    journal.append_batch(records.collect(), done).ok()?;
    positions.await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use waybill_ledger::partition::Partition;
    use waybill_storage::archive::Archive;
    use waybill_types::entry::Config;
    use waybill_types::{
        Body, Checkpoint, ClusterId, Digest, Envelope, Header, LedgerEntry, Member, NetworkId, OrgId, PublicKey,
        Signature, TopicId,
    };

    const LEDGER: LedgerId = LedgerId::new(TopicId([2; 16]), 0);

    /// The chain's end, its only replica's key, and the membership of that one.
    fn cluster() -> (Tip, Ed25519KeyPair, Membership) {
        let pair = pair(7);
        let membership = only(1, &pair);
        let tip = Tip::new(NetworkId(Digest([1; 32])), LEDGER, ClusterId(Digest([3; 32])));
        (tip, pair, membership)
    }

    fn certificate(tip: &Tip, pair: &Ed25519KeyPair, height: Height) -> Certificate {
        let zero = Digest::ZERO;
        let checkpoint = Checkpoint {
            network: tip.network,
            ledger: tip.ledger,
            cluster: tip.cluster,
            epoch: 1,
            height,
            head: zero,
            time_ms: 0,
            tree_size: 0,
            tree_root: zero,
            state_root: zero,
        };
        signed(checkpoint, pair)
    }

    /// The certificate of a ledger's only replica.
    fn signed(checkpoint: Checkpoint, pair: &Ed25519KeyPair) -> Certificate {
        let signature = sign(pair, checkpoint.text().as_bytes());
        Certificate { checkpoint, signatures: vec![(0, signature)] }
    }

    fn sign(pair: &Ed25519KeyPair, bytes: &[u8]) -> Signature {
        Signature(pair.sign(bytes).as_ref().try_into().unwrap())
    }

    fn block(height: Height, body_bytes: usize) -> Block {
        let zero = Digest::ZERO;
        let header = Header {
            ledger: LEDGER,
            height,
            previous: zero,
            body: zero,
            time_ms: 0,
            next_offset: 0,
            tree_size: 0,
            tree_root: zero,
        };
        Block { header, body: Bytes::from(vec![0; body_bytes]), outcomes: Vec::new() }
    }

    fn answer(heights: impl IntoIterator<Item = Height>, certificate: Option<Certificate>) -> Answer {
        Answer { blocks: heights.into_iter().map(|height| block(height, 1)).collect(), certificate }
    }

    fn pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn only(epoch: u32, pair: &Ed25519KeyPair) -> Membership {
        let key = PublicKey(pair.public_key().as_ref().try_into().unwrap());
        Membership { epoch, members: vec![Member { node: NodeId(1), org: OrgId::new("acme").unwrap(), key }] }
    }

    /// A ledger whose only replica gets another key in block 2: its chain's beginning, the memberships, and its reader,
    /// with certificates of blocks 2 and 3.
    fn two_epochs() -> (Tip, [Membership; 2], Reader) {
        let memberships = [only(1, &pair(7)), only(2, &pair(8))];
        let config = Config {
            version: 1,
            ledger: LEDGER,
            topic: "orders".into(),
            owner: OrgId::new("acme").unwrap(),
            readers: Vec::new(),
            writers: Vec::new(),
            origins: memberships[0].members.clone(),
            rules: waybill_types::Rules::FIRST,
            batch_bytes_limit: 1,
            log_append_time: false,
            retention: None,
            compacted: false,
            has_files: false,
            conditions: Default::default(),
            held_partners: Default::default(),
            timestamp_after_ms_max: None,
            founding: None,
        };
        let first = Body { config: Some(config), ..Body::default() }.to_bytes();
        let network = NetworkId(Digest([1; 32]));
        let cluster = ClusterId::new(network, LEDGER, Body::digest(&first));
        let vote = vec![LedgerEntry::Reconfigure(memberships[1].clone().into())];
        let vote = Envelope::new(cluster, NodeId(1), 1, 0, vote, |bytes| sign(&pair(7), bytes));
        let second = Body { envelopes: vec![vote], ..Body::default() }.to_bytes();
        let third = Body { checkpoint: true, ..Body::default() }.to_bytes();
        let membership = memberships[0].clone();
        let opened = Partition::open(Archive::temporary(), network, LEDGER, cluster, membership, 128);
        let (mut partition, reader) = opened.unwrap();
        for (height, body) in (1..).zip([first, second, third]) {
            let applied = partition.apply(height, body).unwrap();
            if let Some(checkpoint) = applied.checkpoint {
                let pair = pair(if checkpoint.epoch == 1 { 7 } else { 8 });
                partition.certified(&signed(checkpoint, &pair)).unwrap();
            }
        }
        (Tip::new(network, LEDGER, cluster), memberships, reader)
    }

    #[test]
    fn an_answer_ends_with_the_epoch_and_is_verified_by_its_replicas() {
        let (mut tip, memberships, reader) = two_epochs();
        let ask =
            |from, to| Answer::from_bytes(&serve(&Request { ledger: LEDGER, from, to }, &reader).unwrap()).unwrap();
        assert_eq!(ask(1, Some(3)).blocks.len(), 2, "whatever is asked for");
        for (membership, end) in memberships.iter().zip([2, 3]) {
            let answer = ask(tip.height + 1, None);
            let mut range = Range::new(&tip);
            let by_other = &memberships[2 - membership.epoch as usize];
            // The next epoch's certificate could be a successor's, which only its blocks show.
            let is_taken = Range::new(&tip).take(answer.clone(), &tip, by_other).is_some();
            assert_eq!(is_taken, by_other.epoch < membership.epoch);
            range.take(answer, &tip, membership).unwrap();
            let (blocks, certificate) = range.take_whole().unwrap();
            assert!(
                Scrutiny::default().verify_range(&tip, &blocks, &certificate, by_other).is_err(),
                "another epoch's replicas"
            );
            let verified = waybill_ledger::partition::verify_range(&tip, &blocks, &certificate, membership).unwrap();
            assert_eq!(verified.tip().height, end);
            assert_eq!(verified.next_membership(), memberships.get(membership.epoch as usize));
            tip = verified.tip().clone();
        }
    }

    #[test]
    fn a_range_is_whole_at_its_certificate_however_it_is_answered() {
        let (tip, pair, membership) = cluster();
        let mut range = Range::new(&tip);
        assert_eq!(range.missing(LEDGER), Request { ledger: LEDGER, from: 1, to: None });
        range.take(answer(1..=2, Some(certificate(&tip, &pair, 5))), &tip, &membership).unwrap();
        assert!(range.take_whole().is_none());
        assert_eq!(range.missing(LEDGER), Request { ledger: LEDGER, from: 3, to: Some(5) });
        // Blocks beyond the certificate are ignored.
        range.take(answer(3..=7, None), &tip, &membership).unwrap();
        let (blocks, certificate) = range.take_whole().unwrap();
        assert_eq!((blocks.len(), certificate.checkpoint.height), (5, 5));
    }

    #[test]
    fn a_peer_that_goes_back_leaves_out_or_stands_still_is_given_up() {
        let (tip, pair, membership) = cluster();
        for wrong in [&[4, 0][..], &[3, 3], &[5], &[4, 6], &[]] {
            let mut range = Range::new(&tip);
            range.take(answer(1..=3, Some(certificate(&tip, &pair, 9))), &tip, &membership).unwrap();
            assert!(range.take(answer(wrong.iter().copied(), None), &tip, &membership).is_none(), "{wrong:?}");
        }
    }

    #[test]
    fn a_height_that_no_quorum_has_certified_is_not_asked_for() {
        let (tip, pair, membership) = cluster();
        let mut forged = certificate(&tip, &pair, 5);
        forged.checkpoint.height = u64::MAX;
        let mut elsewhere = tip.clone();
        elsewhere.cluster = ClusterId(Digest([4; 32]));
        for given in [None, Some(forged), Some(certificate(&elsewhere, &pair, 5))] {
            assert!(Range::new(&tip).take(answer(1..=2, given), &tip, &membership).is_none());
        }
    }

    #[test]
    fn the_blocks_of_a_range_take_no_more_than_a_range_can_be_long() {
        let (tip, pair, membership) = cluster();
        let mut range = Range::new(&tip);
        // Share one body, so that the test does not itself use the memory that it guards against.
        let large = block(0, 16 << 20);
        let taken = (1..).find(|height| {
            let mut block = large.clone();
            block.header.height = *height;
            let given = Answer { blocks: vec![block], certificate: Some(certificate(&tip, &pair, 1 << 40)) };
            range.take(given, &tip, &membership).is_none()
        });
        assert_eq!(taken, Some(32));
    }
}
