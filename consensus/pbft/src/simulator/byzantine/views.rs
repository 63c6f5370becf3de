//! Makes a faulty node tamper with view changes and new views.

use super::{Attacker, Sent};
use crate::log::Content;
use crate::message::{Message, NewView, NewViewContent, Prepared, Proposal, ViewChange, ViewChangeContent};
use crate::vote::Kind;
use bytes::Bytes;
use waybill_types::{Certificate, Codec, Digest};

impl Attacker<'_> {
    /// A view change without its certificates, to some; an opening that proposes nothing but null requests.
    pub(super) fn lie(&mut self, sent: Sent, message: Message) -> Vec<Sent> {
        let lie = match message {
            Message::ViewChange(it)
                if it.replica == self.config.me && !self.split(it.view, 0, sent.to).is_multiple_of(3) =>
            {
                let Ok(mut content) = ViewChangeContent::from_bytes(&it.content) else { return vec![sent] };
                content.prepared.clear();
                self.view_change(it.view, content)
            }
            Message::NewView(it) if self.leads(it.view) => {
                let Ok(mut content) = NewViewContent::from_bytes(&it.content) else { return vec![sent] };
                let null = Content::null().digest;
                for proposal in &mut content.proposals {
                    *proposal = self.proposal(it.view, proposal.sequence, null);
                }
                self.new_view(it.view, content)
            }
            Message::Status(mut it) => {
                it.slots = Bytes::from(vec![self.random.between(0, 3) as u8; it.slots.len()]);
                Message::Status(it)
            }
            _ => return vec![sent],
        };
        self.count("attack: lies");
        vec![Sent { bytes: self.wire(&lie), ..sent }]
    }

    /// Old checkpoints, mixed certificates, and openings that follow from something else.
    pub(super) fn show_stale(&mut self, sent: Sent, message: Message) -> Vec<Sent> {
        let stale = match message {
            Message::ViewChange(it) if it.replica == self.config.me => {
                let Ok(content) = ViewChangeContent::from_bytes(&it.content) else { return vec![sent] };
                let content = self.mix_claims(it.view, content);
                self.view_change(it.view, content)
            }
            Message::NewView(it) if self.leads(it.view) => {
                let Ok(content) = NewViewContent::from_bytes(&it.content) else { return vec![sent] };
                let content = self.mix_opening(it.view, content);
                self.new_view(it.view, content)
            }
            Message::Stable(it) => {
                self.mind.keep(&it);
                Message::Stable(self.mix_certificate(it))
            }
            _ => return vec![sent],
        };
        self.count("attack: stale or mixed certificates");
        vec![Sent { bytes: self.wire(&stale), ..sent }]
    }

    /// New views and view changes: to some at once, to some late, to some never.
    pub(super) fn show_to_some(&mut self, mut sent: Sent, message: &Message) -> Vec<Sent> {
        let view = match message {
            Message::NewView(it) => it.view,
            Message::ViewChange(it) => it.view,
            _ => return vec![sent],
        };
        self.count("attack: partial views");
        match self.split(view, 0, sent.to) % 3 {
            0 => vec![sent],
            1 => Vec::new(),
            _ => {
                sent.delay_us += self.random.between(100_000, 4_000_000);
                vec![sent]
            }
        }
    }

    fn mix_claims(&mut self, view: u64, mut content: ViewChangeContent) -> ViewChangeContent {
        match self.random.between(0, 6) {
            0 => content.stable = self.mind.certificates.first().cloned(),
            1 => content.stable = None,
            2 => content.stable = content.stable.map(|certificate| self.mix_certificate(certificate)),
            3 => content.prepared.reverse(),
            4 => {
                content.stable = self.mind.certificates.first().cloned();
                content.prepared.clear();
            }
            _ => {
                let all = content.prepared.clone();
                for prepared in &mut content.prepared {
                    self.mix_prepared(view, prepared, &all);
                }
            }
        }
        content
    }

    /// A prepared certificate that proves nothing: of another view or digest, with a vote twice, too few, or the
    /// primary's.
    fn mix_prepared(&mut self, view: u64, prepared: &mut Prepared, all: &[Prepared]) {
        let me = self.config.me;
        let at = prepared.view;
        let sequence = prepared.sequence;
        match self.random.between(0, 7) {
            0 => prepared.view = at.saturating_add(1).min(view.saturating_sub(1)),
            1 => prepared.view = view,
            2 => prepared.digest = all[self.random.index(all.len())].digest,
            3 => {
                prepared.digest =
                    self.mind.others.get(&(at, sequence, prepared.digest)).copied().unwrap_or(Digest::ZERO)
            }
            4 => {
                if let Some(first) = prepared.prepares.first().copied() {
                    prepared.prepares.fill(first);
                }
            }
            5 => prepared.prepares.truncate(1),
            6 => {
                // Its own signatures over something else, as proposal and prepare at once.
                prepared.digest = Digest([0xee; 32]);
                prepared.proposal = self.sign(Kind::PrePrepare, at, sequence, &prepared.digest);
                let signature = self.sign(Kind::Prepare, at, sequence, &prepared.digest);
                prepared.prepares.iter_mut().for_each(|prepare| *prepare = (me, signature));
            }
            _ => {
                let signature = self.sign(Kind::Prepare, at, sequence, &prepared.digest);
                if let Some(last) = prepared.prepares.last_mut() {
                    *last = (self.config.primary(at), signature);
                }
                prepared.prepares.sort_by_key(|(index, _)| *index);
            }
        }
    }

    fn mix_opening(&mut self, view: u64, mut content: NewViewContent) -> NewViewContent {
        let last = content.proposals.last().map_or(1, |last| last.sequence);
        match self.random.between(0, 7) {
            0 => drop(content.proposals.pop()),
            1 => content.proposals.push(self.proposal(view, last + 1, Content::null().digest)),
            2 => content.proposals.reverse(),
            3 => drop(content.view_changes.pop()),
            4 => {
                if let Some(first) = content.view_changes.first().cloned() {
                    content.view_changes.fill(first);
                }
            }
            5 => {
                let digest = content.proposals.first().map_or(Digest::ZERO, |proposal| proposal.digest);
                content
                    .proposals
                    .iter_mut()
                    .for_each(|proposal| *proposal = self.proposal(view, proposal.sequence, digest));
            }
            6 => {
                let own = content.view_changes.iter_mut().find(|known| known.replica == self.config.me);
                if let Some(known) = own {
                    let empty = ViewChangeContent { stable: None, prepared: Vec::new() }.to_bytes();
                    known.signature = self.sign(Kind::ViewChange, view, 0, &ViewChange::digest(&empty));
                    known.content = empty;
                }
            }
            _ => content.view_changes.reverse(),
        }
        content
    }

    /// A certificate without a quorum: too few, one twice, or of two checkpoints.
    pub(super) fn mix_certificate(&mut self, mut certificate: Certificate) -> Certificate {
        let first = certificate.signatures.first().copied();
        let old = self.mind.certificates.first().cloned();
        match (self.random.between(0, 3), first, old) {
            (0, Some(first), _) => certificate.signatures.fill(first),
            (1, _, Some(old)) => certificate.checkpoint = old.checkpoint,
            (2, ..) => certificate.checkpoint.height += 1,
            _ => drop(certificate.signatures.pop()),
        }
        certificate
    }

    fn proposal(&self, view: u64, sequence: u64, digest: Digest) -> Proposal {
        Proposal { sequence, digest, signature: self.sign(Kind::PrePrepare, view, sequence, &digest) }
    }

    pub(super) fn view_change(&self, view: u64, content: ViewChangeContent) -> Message {
        let content = content.to_bytes();
        let signature = self.sign(Kind::ViewChange, view, 0, &ViewChange::digest(&content));
        Message::ViewChange(ViewChange { replica: self.config.me, view, content, signature })
    }

    pub(super) fn new_view(&self, view: u64, content: NewViewContent) -> Message {
        let content = content.to_bytes();
        let signature = self.sign(Kind::NewView, view, 0, &NewView::digest(&content));
        Message::NewView(NewView { view, content, signature })
    }
}
