"""Whose a key is, by the word of the organisations' roots."""

from __future__ import annotations

from typing import NamedTuple

from crypto import tagged, verifies
from wire import Member, Reader, require

ROOTED_RULES = bytes([0, 3])
ROLES = {"core": 1, "member": 2, "voter": 3}
UNCERTIFIED = (
    "it relies on a key that its organisation's root has not certified. If the receipt was made before rules 0.3,"
    " export it again, or use a genesis file that has the network's changes"
)


class Part(NamedTuple):
    org: str
    root: bytes
    nodes: list[Member]


class Change(NamedTuple):
    part: Part
    role: int | None
    signed_fields: bytes
    consents: list[tuple[str, bytes]]


def read_part(data: Reader) -> Part:
    def node() -> Member:
        member, _peer_address, _connector_address = data.member(), data.string(), data.boolean() and data.string()
        return member

    org, _certificate, root = data.org(), data.take(data.u32()), data.take(32)
    return Part(org, root, data.many(node))


def read_change(data: Reader) -> Change:
    start = data.position
    _revision, part = data.u64(), read_part(data)
    fields, (has_role, count) = data.since(start), data.flagged()
    role = data.tag(*ROLES.values()) if has_role else None
    consents = [(data.org(), data.take(64)) for _ in range(count)]
    return Change(part, role, fields if role is None else fields + bytes([role]), consents)


class Keyring:
    """The keys of the genesis, and those that changes have certified."""

    def __init__(self, founding: bytes) -> None:
        self.founding, data = tagged("waybill-founding-v1", founding), Reader(founding)
        self.roots: dict[str, list[bytes]] = {}  # Oldest first.
        self.behind: dict[int, list[bytes]] = {}  # For each node, the roots up to the one that first certified it.
        self.present: set[str] = set()
        self.core: set[str] = set()
        self.owners: dict[int, str] = {}
        self.keys: set[Member] = set()
        self.taken: set[bytes] = set()
        for part in data.many(lambda: read_part(data)):
            self.admit(part, is_core=True)
        self.approval_percent = data.unsigned(1)

    def learn(self, change: Change) -> None:
        """A change without the signatures that it needs has no effect."""
        part, message = change.part, tagged("waybill-network-change-v1", self.founding + change.signed_fields)
        consents = dict(reversed(change.consents))

        def has_signed(org: str, root: bytes) -> bool:
            return org in consents and verifies(root, message, consents[org])

        if message in self.taken or (part.nodes and not has_signed(part.org, self.roots_of(part)[-1])):
            return
        was_member = part.org in self.present and part.org not in self.core
        is_core = not was_member if change.role is None else change.role == ROLES["core"]
        if not part.nodes or part.org not in self.present or is_core == was_member:
            needed = min(len(self.core) * self.approval_percent // 100 + 1, len(self.core))
            if sum(has_signed(org, self.roots[org][-1]) for org in self.core) < needed:
                return
        self.taken.add(message)
        self.present.discard(part.org)
        self.core.discard(part.org)
        if part.nodes:
            self.admit(part, is_core=is_core)

    def roots_of(self, part: Part) -> list[bytes]:
        """The organisation's roots before this part. The last of them signs it."""
        return self.roots.get(part.org, [part.root])

    def admit(self, part: Part, *, is_core: bool) -> None:
        if is_core:
            self.core.add(part.org)
        before = self.roots_of(part)
        self.roots[part.org] = before if before[-1] == part.root else [*before, part.root]
        self.present.add(part.org)
        for node in part.nodes:
            if node.org == part.org and self.owners.setdefault(node.node, node.org) == node.org:
                self.keys.add(node)
                self.behind.setdefault(node.node, before)


class Signers:
    """The nodes that one ledger has named, and which of them count."""

    def __init__(self, keyring: Keyring, rules: bytes, nodes: list[Member]) -> None:
        self.keyring, self.rules = keyring, rules
        self.named = sorted(keyring.keys) if rules >= ROOTED_RULES else nodes
        self.vouched: set[Member] = set()

    def add(self, nodes: list[Member], orderers: set[str], rules: bytes) -> None:
        self.rules = max(self.rules, rules)
        if self.rules >= ROOTED_RULES:
            self.vouched, nodes = set(), nodes + sorted(self.keyring.keys - set(self.named))
        else:
            uncertified = set(nodes) - self.keyring.keys
            self.vouched |= {node for node in uncertified if len(orderers) > 1 or node.org in orderers}
        self.named = sorted(nodes + self.named, key=lambda node: not self.counts(node))

    def counts(self, node: Member) -> bool:
        return node in self.keyring.keys or node in self.vouched

    def check(self, *nodes: Member) -> None:
        require(all(map(self.counts, nodes)), "key", UNCERTIFIED)
