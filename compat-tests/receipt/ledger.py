"""The chain of trust: from the genesis through epochs and a topic's creation to signed leaves."""

from __future__ import annotations

import re
from base64 import b64encode
from collections import Counter
from contextlib import suppress
from typing import NamedTuple

from crypto import sha256, tagged, verifies
from keys import ROLES, ROOTED_RULES, UNCERTIFIED, Change, Keyring, Signers, read_change
from parties import Card, verify_cards
from transactions import (
    APPENDED,
    RECONFIGURED,
    RECORDED,
    CreateTopic,
    Entry,
    Outcome,
    Reconfigure,
    Report,
    TakeOver,
    Transaction,
)
from wire import (
    FIRST_RULES,
    FLAG,
    SYSTEM,
    Invalid,
    Json,
    Member,
    Reader,
    ascends,
    blob,
    listing,
    option,
    require,
    string,
    u32,
    u64,
)

MESSAGE_BYTES_DEFAULT = 1_048_588
COUNTERSIGNATURES_MAX = 8


class Checkpoint(NamedTuple):
    epoch: int
    height: int
    head: bytes
    time_ms: int
    tree_size: int
    tree_root: bytes
    state_root: bytes


class Leaf(NamedTuple):
    """One that is proved."""

    height: int
    time_ms: int
    signer: Member
    transaction: Transaction
    outcome: Outcome


class Countersignature(NamedTuple):
    node: int
    org: str
    key_id: bytes
    time_s: int
    signature: bytes


def quorum(count: int) -> int:
    return (count + (count - 1) // 3 + 2) // 2


def organisations(members: list[Member]) -> set[str]:
    return {member.org for member in members}


def tolerates_a_fault(replicas: list[Member]) -> bool:
    return len(organisations(replicas)) == len(replicas) >= 4


def placed(nodes: list[Member], placement: list[int]) -> list[Member]:
    by_id = {member.node: member for member in reversed(nodes)}
    require(by_id.keys() >= set(placement), "statement", "a replica is no node of the network")
    return [by_id[node] for node in placement]


def is_spread_well(current: list[Member], replicas: list[Member]) -> bool:
    """Whether so many replicas of these organisations can follow the current ones."""
    counts = sorted(Counter(member.org for member in replicas).values(), reverse=True)
    if len(replicas) == 3:
        return len(counts) == 1
    if len(replicas) not in (1, 4, 7):
        return False
    if len(current) <= 3:
        return sum(counts[: quorum(len(counts)) - 1]) < quorum(len(replicas))
    return len(counts) == len(replicas) or len(organisations(current)) < len(current)


class Ledger:
    """What is believed of one ledger, in the epoch that the steps so far have led to."""

    def __init__(self, network: bytes, ledger_id: bytes, body: bytes, signers: Signers, first: list[Member]) -> None:
        self.network, self.id = network, ledger_id
        self.partition = Reader(ledger_id[16:]).u32()
        self.cluster = tagged("waybill-cluster-v1", network + ledger_id + tagged("waybill-body-v1", body))
        name = "__system" if ledger_id == SYSTEM else f"{ledger_id[:16].hex()}-{self.partition}"
        self.origin = f"waybill/{network.hex()}/{name}/{self.cluster.hex()}"
        self.epoch, self.signers, self.replicas = 1, signers, first
        signers.check(*self.replicas)
        self.earlier: list[tuple[int, list[Member]]] = []  # The last height and the replicas of each earlier epoch.
        self.takeovers: list[TakeOver] = []
        self.time_steps: list[TakeOver] = []
        self.fault_tolerant = tolerates_a_fault(self.replicas)

    def check_epoch(self, checkpoint: Checkpoint) -> None:
        message = f"a checkpoint is of epoch {checkpoint.epoch}, and the chain leads to epoch {self.epoch}"
        require(checkpoint.epoch == self.epoch, "epoch", message)

    def note(self, checkpoint: Checkpoint) -> bytes:
        digests = checkpoint.tree_root, checkpoint.head, checkpoint.state_root
        root, head, state = (b64encode(digest).decode() for digest in digests)
        return (
            f"{self.origin}/{self.epoch}\n{checkpoint.tree_size}\n{root}\n"
            f"height {checkpoint.height}\nhead {head}\ntime {checkpoint.time_ms}\nstate {state}\n"
        ).encode()

    def countersigners(self, checkpoint: Checkpoint, signatures: list[Countersignature]) -> list[Json]:
        """Checks countersignatures, and says whose they are."""
        is_canonical = len(signatures) <= COUNTERSIGNATURES_MAX and ascends([each.org for each in signatures])
        require(is_canonical, "malformed", "countersignatures are too many, repeated or out of order")
        for node, org, key_id, time_s, signature in signatures:
            message = f"cosignature/v1\ntime {time_s}\n".encode() + self.note(checkpoint)
            keys = [member.key for member in self.signers.keyring.keys if member[:2] == (node, org)]
            keys = [key for key in keys if sha256(f"node-{node}.{org}\n\4".encode() + key)[:4] == key_id]
            holds = org not in organisations(self.replicas) and any(verifies(key, message, signature) for key in keys)
            require(holds and time_s * 1000 < 2**64, "countersignature", f"{org} did not countersign a checkpoint")
        return [{"organisation": each.org, "node": each.node, "time_ms": each.time_s * 1000} for each in signatures]

    def orderers(self, height: int) -> list[Json]:
        """Who has ordered from a height on."""
        found: list[Json] = []
        for replicas in [*(replicas for last, replicas in self.earlier if last >= height), self.replicas]:
            orderers = {"organisations": sorted(organisations(replicas)), "replicas": len(replicas)}
            if found[-1:] != [orderers]:
                found.append(orderers)
        return found

    def witnesses(self, checkpoint: Checkpoint, signatures: list[tuple[int, bytes]]) -> list[str]:
        """Checks a certificate, and names the organisations that signed it."""
        self.check_epoch(checkpoint)
        require(len(signatures) >= quorum(len(self.replicas)), "quorum", "too few replicas signed a checkpoint")
        note, previous = self.note(checkpoint), -1
        for index, signature in signatures:
            require(previous < index < len(self.replicas), "signer", f"replica {index} is unknown or out of order")
            require(verifies(self.replicas[index].key, note, signature), "cosignature", f"replica {index} did not sign")
            previous = index
        signed = {self.replicas[index].org for index, _ in signatures}
        needed = quorum(len(organisations(self.replicas)))
        require(len(signed) >= needed, "organisations", "too few different organisations signed a checkpoint")
        return sorted(signed)

    def signer(self, header: bytes, signature: bytes) -> Member:
        """Who signed an envelope."""
        node = Reader(header[32:]).u32()
        for member in self.signers.named:
            if member.node == node and verifies(member.key, b"waybill-envelope-v1\0" + header, signature):
                self.signers.check(member)
                return member
        raise Invalid("signature", f"node {node} did not sign an entry")

    def leaf(self, height: int, time_ms: int, signer: Member, entry: Entry) -> Leaf:
        """Accepts an entry whose paths and envelope are proved, if the receiver's request in it holds too."""
        report = entry.transaction
        if isinstance(report, Report) and report.org and (request := report.request):
            parties = string(report.org) + u32(request.signer) + u32(signer.node)
            message = b"waybill-pull-request-v1\0" + self.network + self.id + parties + request.signed_fields
            named = {member for member in self.signers.named if member[:2] == (request.signer, report.org)}
            signed = [member for member in named if verifies(member.key, message, request.signature)]
            is_asked = all(request.asked[0] <= first and last <= request.asked[1] for first, last in report.ranges)
            require(signed and is_asked, "request", "the receiver has not signed a request for these offsets")
            self.signers.check(signed[0])
        return Leaf(height, time_ms, signer, entry.transaction, entry.outcome)

    def take_over(self, entry: Entry) -> None:
        """If a step's entry is a takeover, moves on to the successor, who has signed the step's proof."""
        step = entry.transaction
        if not isinstance(step, TakeOver) or entry.outcome.kind != APPENDED:
            return
        is_system, signed = step.ledger == SYSTEM, tagged("waybill-takeover-v1", step.signed_fields)
        if is_system:
            agreeing = [each for each in self.replicas if each.org in {consent.org for consent in step.consents}]
            is_entitled = (
                len(agreeing) >= quorum(len(self.replicas))
                and len(organisations(agreeing)) >= quorum(len(organisations(self.replicas)))
                and len(step.consents) <= len(self.replicas) + 1
            )
        else:
            is_entitled = organisations(self.replicas) == {step.successor.org}
        follows = (
            (step.cluster, step.epoch) == (self.cluster, self.epoch + 1)
            and is_entitled
            and (step.set_back_to_ms is None or (step.set_back_to_ms < step.last_time_ms and self.replicas == [step.successor]))
            and 1 <= step.certified <= step.last_height
            and all(verifies(root, signed, signature) for _, root, signature in step.consents)
        )
        require(follows, "statement", "a takeover does not follow these replicas, or its root has not signed it")
        keyring = self.signers.keyring
        are_roots = all(root in keyring.roots.get(org, []) for org, root, _ in step.consents)
        require(are_roots and (is_system or step.successor in keyring.keys), "key", UNCERTIFIED)
        self.signers.add([step.successor], organisations(self.replicas), FIRST_RULES)
        self.earlier.append((step.last_height, self.replicas))
        (self.takeovers if step.set_back_to_ms is None else self.time_steps).append(step)
        self.epoch, self.replicas, self.fault_tolerant = step.epoch, [step.successor], False

    def step(self, checkpoint: Checkpoint, leaf: Leaf) -> None:
        """Moves on to the epoch that a leaf decided on, unless `take_over` has."""
        vote = leaf.transaction
        if isinstance(vote, TakeOver) and leaf.outcome.kind == APPENDED:
            return
        if not isinstance(vote, Reconfigure) or leaf.outcome.kind != RECONFIGURED or leaf.height != checkpoint.height:
            raise Invalid("statement", "a step does not end its epoch")
        count = len(vote.replicas)
        may_follow = (
            vote.epoch == self.epoch + 1
            and len({each.node for each in vote.replicas}) == len({each.key for each in vote.replicas}) == count
            and is_spread_well(self.replicas, vote.replicas)
        )
        require(may_follow, "statement", "these replicas cannot follow those before them")
        rules = max((u32(node)[2:] for node in vote.left if node >> 16 == 0x8000), default=FIRST_RULES)
        self.signers.add(vote.replicas + vote.origins, organisations(self.replicas), rules)
        self.signers.check(*vote.replicas)
        self.earlier.append((leaf.height, self.replicas))
        self.epoch, self.replicas = vote.epoch, vote.replicas
        self.fault_tolerant &= tolerates_a_fault(self.replicas)


def first_body(created_ms: int, *config: bytes) -> bytes:
    return u64(created_ms) + b"\1\1" + u32(1) + b"".join(config) + u32(0)


class Genesis:
    """The root of trust, from its JSON file."""

    def __init__(self, file: Json) -> None:
        def org_entry(org: Json) -> bytes:
            return string(org["id"]) + blob(bytes.fromhex(org["ca_certificate"])) + bytes.fromhex(org["root_key"])

        def member(node: Json) -> Member:
            return Member(node["id"], node["org"], bytes.fromhex(node["key"]))

        def node_entry(node: Json) -> bytes:
            connector = string(node["connector_address"]) if node.get("connector_address") else None
            return member(node).encode() + string(node["peer_address"]) + option(connector)

        orgs, nodes, approval = file["organisations"], file["nodes"], bytes([file.get("approval_percent", 50)])
        self.name: str = file["name"]
        self.rules = bytes(map(int, file.get("rules", "0.1").split(".")))
        self.nodes = [member(node) for node in nodes]
        self.system_replicas: list[int] = file["system_replicas"]
        encoded = string(self.name) + u64(file["created_ms"]) + listing(map(org_entry, orgs))
        encoded += listing(map(node_entry, nodes), self.rules) + listing(map(u32, self.system_replicas)) + approval
        self.network = tagged("waybill-genesis-v1", encoded)
        everyone = listing(string(org["id"]) for org in orgs)
        parts = (
            org_entry(org) + listing(node_entry(node) for node in nodes if node["org"] == org["id"]) for org in orgs
        )
        self.founding = listing(parts) + approval
        self.roots = {org["id"]: bytes.fromhex(org["root_key"]) for org in orgs}
        self.signatures: Json = file.get("signatures", {})
        self.changes: list[Change] = []
        for change in file.get("changes", []):
            # A garbled one certifies nothing.
            with suppress(ValueError, KeyError, Invalid):
                part = org_entry(change["organisation"]) + listing(map(node_entry, change["nodes"]))
                signatures = sorted(change.get("signatures", {}).items())
                role = bytes([ROLES[change["role"]]]) if "role" in change else b""
                consents = u32(len(signatures) | (FLAG if role else 0)) + role
                consents += b"".join(string(org) + bytes.fromhex(signature) for org, signature in signatures)
                self.changes.append(read_change(Reader(u64(change["revision"]) + part + consents)))
        self.system_body = first_body(
            file["created_ms"],
            SYSTEM + string("__system") + string(orgs[0]["id"]),
            everyone + everyone,
            listing(map(Member.encode, self.nodes), self.rules),
            u32(0) + b"\0",
            option(self.founding),
        )

    def unsigned_founders(self) -> dict[str, bytes]:
        """The founders' roots that have not signed it."""

        def has_signed(org: str, root: bytes) -> bool:
            signature = self.signatures.get(org, "")
            is_hex = isinstance(signature, str) and re.fullmatch("[0-9a-f]{128}", signature)
            return bool(is_hex) and verifies(root, tagged("waybill-consent-v1", self.network), bytes.fromhex(signature))

        return {org: root for org, root in self.roots.items() if not has_signed(org, root)}

    def system(self, changes: list[Change]) -> Ledger:
        """The system ledger in its first epoch, for a receipt with these changes."""
        keyring = Keyring(self.founding)
        for change in self.changes + changes:
            keyring.learn(change)
        signers = Signers(keyring, self.rules, self.nodes)
        return Ledger(
            self.network, SYSTEM, self.system_body, signers, placed(self.nodes, self.system_replicas)
        )


class Topic:
    """One whose creation is proved."""

    def __init__(self, genesis: Genesis, system: Ledger, leaf: Leaf, cards: list[Card]) -> None:
        if not isinstance(leaf.transaction, CreateTopic) or leaf.outcome.kind != RECORDED:
            raise Invalid("statement", "the entry creates no topic")
        self.genesis, self.system, self.owner, self.created = genesis, system, leaf.signer.org, leaf.transaction
        self.cards = verify_cards(cards, system.signers.keyring)
        self.created_ms = leaf.time_ms if self.created.created_ms is None else self.created.created_ms

    def partition(self, partition: int) -> Ledger:
        require(partition < len(self.created.placements), "statement", "the topic has no such partition")
        nodes, rules, policy = self.genesis.nodes, self.genesis.rules, self.created.policy
        for beginning in self.created.beginnings:
            if beginning.partition <= partition:
                nodes, rules, policy = beginning.nodes, beginning.rules, beginning.policy or policy
        ledger_id, settings = self.created.id + u32(partition), policy.settings
        limit = parse_unsigned(settings.get("max.message.bytes", ""), 31)
        conditions = b"" if rules == FIRST_RULES else encode_conditions(settings)
        flags = (1 if settings.get("message.timestamp.type") == "LogAppendTime" else 0) | (4 if conditions else 0)
        flags |= 32 if self.created.policy.has_files and rules >= ROOTED_RULES else 0
        body = first_body(
            self.created_ms,
            ledger_id + string(self.created.name) + string(self.owner),
            listing(map(string, policy.readers)) + listing(map(string, policy.writers)),
            listing(map(Member.encode, nodes), rules),
            u32(MESSAGE_BYTES_DEFAULT if limit is None else limit) + bytes([flags]) + conditions,
            option(None),
        )
        signers = Signers(self.system.signers.keyring, self.system.signers.rules, [])
        signers.add(nodes, organisations(self.system.replicas), rules)
        return Ledger(self.genesis.network, ledger_id, body, signers, placed(nodes, self.created.placements[partition]))


def parse_unsigned(text: str, bits: int) -> int | None:
    digits = re.fullmatch(r"\+?0*([0-9]{1,20})", text)
    return int(digits[1]) if digits and int(digits[1]) < 2**bits else None


def encode_conditions(settings: dict[str, str]) -> bytes:
    """Empty if the settings make none."""
    contract = None
    binding = re.fullmatch("([A-Za-z0-9._-]{1,249})@([0-9a-fA-F]{64})", settings.get("waybill.contract", ""))
    if binding and not re.fullmatch(r"\.\.?|[._]{2}system", binding[1]):
        contract = string(binding[1]) + bytes.fromhex(binding[2]) + b"\1"
    sealing = {"key-on-pull": b"\1", "key-on-receipt": b"\2"}.get(settings.get("waybill.sealing", ""))
    deadline_ms = parse_unsigned(settings.get("waybill.delivery.deadline.ms", ""), 64)
    parts = contract, sealing, None if deadline_ms is None else u64(deadline_ms)
    return b"".join(map(option, parts)) if any(parts) else b""
