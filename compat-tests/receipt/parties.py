"""Who a story's signers are: their roots, and their own statements."""

from __future__ import annotations

import re
from typing import NamedTuple

from crypto import sha256, tagged, verifies
from keys import Keyring
from wire import Invalid, Json, Reader, ascends, require

FIELD_BYTES_MAX = 512
CONTROL = "[\0-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]"


class Card(NamedTuple):
    org: str
    fields: Json
    root: bytes
    signed_fields: bytes
    signature: bytes


def read_card(data: Reader) -> Card:
    start = data.position
    org, _revision = data.org(), data.u64()
    fields = {name: data.string() for name in ("legal_name", "address", "register_number")}
    root = data.take(32)
    return Card(org, fields, root, data.since(start), data.take(64))


def verify_cards(cards: list[Card], keyring: Keyring) -> dict[str, Json]:
    """The fields of each organisation's card."""
    require(ascends([card.org for card in cards]), "malformed", "cards are repeated or out of order")
    for org, fields, root, signed_fields, signature in cards:
        checks = [
            root in keyring.roots.get(org, []),
            verifies(root, tagged("waybill-card-v1", keyring.founding + signed_fields), signature),
            all(fields[name].strip(" ") for name in ("legal_name", "address")),
            all(len(text.encode()) <= FIELD_BYTES_MAX and not re.search(CONTROL, text) for text in fields.values()),
        ]
        require(all(checks), "card", f"the root of {org} has not signed its card, or its fields are not allowed")
    return {card.org: card.fields for card in cards}


class RequiredRoots:
    """The fingerprints that the verifier knows from elsewhere."""

    def __init__(self, required: list[tuple[str, bytes]], unsigned_founders: dict[str, bytes]) -> None:
        self.required, self.unsigned_founders = required, unsigned_founders
        self.missing = {org for org, _ in required}

    def check_genesis(self) -> None:
        for org, root in self.unsigned_founders.items():
            message = f"the genesis file names the required root of {org}, but that root has not signed it"
            require((org, sha256(root)) not in self.required, "root", message)

    def check(self, roots: dict[str, list[bytes]]) -> None:
        """Takes the roots behind the keys with which each organisation has signed in a story."""
        for org in {org for org, _ in self.required} & roots.keys():
            is_known = any((org, sha256(root)) in self.required for root in roots[org])
            require(is_known, "root", f"what it calls {org} is NOT the required organisation")
            self.missing.discard(org)

    def finish(self) -> None:
        if self.missing:
            raise Invalid("root", f"{min(self.missing)} has signed nothing in it")
