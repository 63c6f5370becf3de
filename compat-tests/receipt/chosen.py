"""The chosen records of format 4, and the roots that their parties have signed for them."""

from __future__ import annotations

from content import shown
from crypto import merkle_root, tagged
from ledger import Leaf
from story import Story
from transactions import Report
from wire import Invalid, Json, Reader, require, string, u32

ITEMS_MAX = 1 << 18


def digests_in(leaf: Leaf) -> list[bytes] | None:
    """The digests that a leaf signs, or None if it has no roots over records."""
    return leaf.transaction.digests if isinstance(leaf.transaction, Report) else None


class Chosen:
    """Exactly the records at the offsets of `stories`, which are about one batch."""

    def __init__(self, data: Reader, stories: list[Story]) -> None:
        self.commitment, self.count = data.digest(), data.u32()
        self.items_left = ITEMS_MAX
        self.records: list[Json] = []
        leaves = []
        for _ in range(self.count_items(data)):
            place, start = data.u32(), data.position
            _salt, record = data.digest(), self.read_record(data, stories[0].batch.start)
            self.records.append(record)
            leaves.append((place, data.since(start)))
        path = data.many(data.digest)
        data.finish()

        claimed = sum(story.last - story.first + 1 for story in stories)
        offsets = (offset for story in stories for offset in range(story.first, story.last + 1))
        is_exact = claimed == len(self.records) and list(offsets) == [record["offset"] for record in self.records]
        require(is_exact, "records", "the records are not exactly those at the offsets that the receipt is about")
        try:
            self.root = merkle_root(leaves, self.count, path)
        except Invalid:
            raise Invalid("records", "the records' path leads to no root") from None
        for story in stories:
            self.check_parties(story)

    def count_items(self, data: Reader) -> int:
        count = data.u32()
        self.items_left -= count
        require(self.items_left >= 0, "malformed", "there are more records and headers than a root covers")
        return count

    def read_record(self, data: Reader, base_offset: int) -> Json:
        def part() -> str | Json | None:
            return shown(data.take(data.u32())) if data.boolean() else None

        offset, timestamp_ms, key, value = base_offset + data.i64(), data.i64(), part(), part()
        headers = [[shown(data.take(data.u32())), part()] for _ in range(self.count_items(data))]
        return {"offset": offset, "timestamp_ms": timestamp_ms, "key": key, "value": value, "headers": headers}

    def check_parties(self, story: Story) -> None:
        """A party is bound only by its own root, so the sender and each receiver must have signed the digest."""
        require(not story.piece, "records", "a piece of a file has no root")
        offsets = b"".join(offset.to_bytes(8, "big", signed=True) for offset in (story.batch[0], story.batch[-1]))
        digest = tagged("waybill-records-v1", string(story.sender) + offsets + self.commitment + u32(self.count) + self.root)
        signers = set()
        for (_, org), leaf in story.events.items():
            if (digests := digests_in(leaf)) is not None:
                require(digest in digests, "records", f"what {org} has signed for the single records does not match them")
                signers.add(org)
        for level, org in story.events:
            is_party = level in ("sent", "received", "rechecked")
            require(org in signers or not is_party, "records", f"{org} has not signed for the single records")

    def to_json(self, story: Story) -> Json:
        """The field that a story of this batch gains."""
        is_rewritten = self.commitment.hex() != story.sent["commitment"]
        is_signed = not is_rewritten or story.is_rewritten_to(self.commitment)
        require(is_signed, "content", "the records are not of a payload that their sender signed")
        story.opened = self.commitment
        records = [record for record in self.records if story.first <= record["offset"] <= story.last]
        return {"content": {"rewritten": is_rewritten, "records": records, "chosen_from": self.count}}
