"""What proved leaves say about offsets."""

from __future__ import annotations

from crypto import sha256
from ledger import Leaf, Ledger, Topic
from transactions import APPENDED, RECORDED, REJECTED, Expired, Marker, Outcome, Report, Send
from wire import Invalid, Json, require

CLOCK_TOLERANCE_MS = 60_000
LEVELS = [
    "sent",
    "retrieved",
    "received",
    "committed",
    "refused",
    "erased",
    "destroyed",
    "kept",
    "rewritten",
    "txn-committed",
    "txn-aborted",
    "txn-contradicted",
    "disputed",
    "not-served",
    "answered",
    "failed-check",
    "released",
    "rejected",
    "checked",
    "dropped",
    "rechecked",
    "itemised",
    "re-itemised",
]
FAILED_CHECK = 5
TXN_EXPIRED = Outcome(REJECTED, 14)


class Story:
    """The events of offsets `first` to `last`, which lie in the batch that `sent` has."""

    def __init__(self, topic: Topic, first: int, last: int, sent: Leaf) -> None:
        if not isinstance(sent.transaction, Send) or sent.outcome.kind != APPENDED:
            raise Invalid("statement", "a story starts with the sending")
        self.first, self.last, self.sender, self.txn = first, last, sent.signer.org, sent.transaction.txn
        self.batch = range(sent.outcome.number, sent.outcome.number + sent.transaction.details["record_count"])
        require(first in self.batch and last in self.batch, "statement", "the batch does not have these offsets")
        self.events: dict[tuple[str, str], Leaf] = {("sent", self.sender): sent}
        self.received: dict[tuple[str, str], bytes] = {}  # The commitments that receivers have signed.
        self.opened: bytes | None = None  # That of the content.
        self.keyring = topic.system.signers.keyring
        self.owner, self.sent = topic.owner, sent.transaction.details
        self.piece: Json = self.sent.get("piece", {})
        if self.piece:
            is_allowed = topic.created.policy.has_files and len(self.batch) == 1
            require(is_allowed, "statement", "a piece of a file is one record on a topic of files")
            if self.piece["file"] is None:
                self.piece["file"] = first

    def add(self, leaf: Leaf) -> None:
        label = self.label(leaf)
        require(rank(next(reversed(self.events))) < rank(label), "malformed", "events are repeated or out of order")
        self.events[label] = leaf

    def label(self, leaf: Leaf) -> tuple[str, str]:
        """Level and organisation of a leaf, if it is evidence about all of the offsets."""
        said, signer, outcome = leaf.transaction, leaf.signer.org, leaf.outcome
        if isinstance(said, Marker) and (signer, said.txn) == (self.sender, self.txn):
            if outcome.kind == APPENDED:
                return "txn-committed" if said.commits else "txn-aborted", signer
            if outcome == TXN_EXPIRED:
                return "txn-contradicted" if said.commits else "txn-aborted", signer
        if isinstance(said, Expired) and outcome.kind == RECORDED and (said.org, said.txn) == (self.sender, self.txn):
            return "txn-aborted", self.sender
        if isinstance(said, Report) and outcome.kind == RECORDED and self.is_named_by(said):
            if said.level == "refused" and said.details["reason"] == FAILED_CHECK and said.org == signer:
                return "failed-check", signer
            may_say = said.level != "dropped" or signer in (self.sender, self.owner)
            require(may_say, "statement", "only its sender or the topic's owner drops a file")
            if signer == self.sender or not said.senders_word:
                return said.level, said.org or signer
        raise Invalid("statement", "an entry was rejected, is about other offsets, or has the wrong signer")

    def is_named_by(self, report: Report) -> bool:
        if report.level == "dropped":
            return self.piece.get("file") in report.files
        if report.level == "checked" and self.piece.get("kind") != "manifest":
            return False
        if report.batch is not None:
            return report.batch in self.batch
        return any(first <= self.first and self.last <= last for first, last in report.ranges)

    def time_ms(self, level: str, org: str) -> int:
        """By when an event had happened."""
        signed_later = [] if ("disputed", org) in self.events else ["received", "checked", "rechecked"]
        proved_by = {"retrieved": ["failed-check", *signed_later], "received": ["checked", "rechecked"]}.get(level, [])
        preceded_by = ["retrieved"] if level == "received" else []
        if level in ("checked", "rechecked", "itemised", "re-itemised", "committed", "disputed"):
            preceded_by = ["retrieved", "received"]
        if level in ("destroyed", "kept") and ("rewritten", self.sender) not in self.events:
            preceded_by = ["retrieved", "received", "checked"]
        lowered_ms = min(self.events[step, org].time_ms for step in [level, *proved_by] if (step, org) in self.events)
        return max([lowered_ms, *(self.time_ms(step, org) for step in preceded_by if (step, org) in self.events)])

    def is_rewritten_to(self, commitment: bytes) -> bool:
        said = self.events[label].transaction if (label := ("rewritten", self.sender)) in self.events else None
        return isinstance(said, Report) and (self.batch, commitment) in said.payloads

    def details(self, label: tuple[str, str]) -> Json:
        if label[0] not in ("received", "rechecked"):
            said = self.events[label].transaction
            return said.details if isinstance(said, (Send, Report)) else {}
        if (commitment := self.received.get(label)) is None:
            return {"signed_for": "offsets", "commitment": None}
        as_sent = bytes.fromhex(self.sent["commitment"])
        is_shown = self.is_rewritten_to(commitment) if self.opened in (None, as_sent) else commitment == self.opened
        form = "sent" if commitment == as_sent else "rewritten" if is_shown else "other-rewrite"
        return {"signed_for": form, "commitment": commitment.hex()}

    def roots(self) -> dict[str, list[bytes]]:
        """For each organisation that has signed, the roots behind all its keys here. Empty if one is not certified."""
        uncertified = {leaf.signer.node for leaf in self.events.values() if leaf.signer not in self.keyring.keys}
        found: dict[str, list[bytes]] = {}
        for (_, about), leaf in self.events.items():
            signers = [(leaf.signer.org, leaf.signer.node)]
            if isinstance(leaf.transaction, Report) and leaf.transaction.request:
                signers.append((about, leaf.transaction.request.signer))
            for org, node in signers:
                is_certified = self.keyring.owners.get(node) == org and node not in uncertified
                behind = self.keyring.behind[node] if is_certified else []
                found[org] = min(found.get(org, behind), behind, key=len)
        return found

    def to_json(self, topic: Topic, ledger: Ledger, witnesses: list[str], countersigners: list[Json]) -> Json:
        latest_ms = max(self.time_ms(level, org) for level, org in self.events)
        return {
            "network": topic.genesis.name,
            "topic": topic.created.name,
            "topic_id": topic.created.id.hex(),
            "owner": topic.owner,
            "partition": ledger.partition,
            "first_offset": self.first,
            "last_offset": self.last,
            "epoch": ledger.epoch,
            "witnesses": witnesses,
            "fault_tolerant": ledger.fault_tolerant and topic.system.fault_tolerant,
            "keys_certified": not (ledger.signers.vouched or topic.system.signers.vouched),
            "ordered_by": ledger.orderers(min(leaf.height for leaf in self.events.values())),
            "countersigned_by": countersigners,
            "takeovers": [
                {
                    "organisation": step.successor.org,
                    "node": step.successor.node,
                    "first_skipped_offset": step.next_offset,
                    "without": step.without,
                }
                for step in ledger.takeovers
            ],
            "founded_anew": [
                {
                    "organisation": step.successor.org,
                    "node": step.successor.node,
                    "roots": [consent.org for consent in step.consents],
                    "without": step.without,
                }
                for step in topic.system.takeovers
            ],
            "time_set_back": [
                {
                    "organisation": step.successor.org,
                    "system_ledger": each is topic.system,
                    "from_ms": step.last_time_ms,
                    "to_ms": step.set_back_to_ms,
                }
                for each in (topic.system, ledger)
                for step in each.time_steps
            ],
            "times_contradict": any(latest_ms > each["time_ms"] + CLOCK_TOLERANCE_MS for each in countersigners),
            "txn_end_missing": self.txn is not None and not any(level.startswith("txn-") for level, _ in self.events),
            "parties": [
                {"organisation": org, "root_fingerprint": sha256(roots[-1]).hex(), "card": topic.cards.get(org)}
                for org, roots in sorted(self.roots().items())
                if roots
            ],
            "events": [
                {
                    "level": level,
                    "organisation": org,
                    "signed_by": leaf.signer.org,
                    "node": leaf.signer.node,
                    "time_ms": self.time_ms(level, org),
                    "recorded_ms": leaf.time_ms,
                    "details": self.details((level, org)),
                }
                for (level, org), leaf in self.events.items()
            ],
        }


def rank(label: tuple[str, str]) -> tuple[int, str]:
    return LEVELS.index(label[0]), label[1]


def tell(topic: Topic, first: int, last: int, leaves: list[Leaf]) -> Story:
    require(leaves, "statement", "a story starts with the sending")
    story = Story(topic, first, last, leaves[0])
    for leaf in leaves[1:]:
        story.add(leaf)
    return story
