"""The paths from batches to the roots that their receivers have signed."""

from __future__ import annotations

from typing import NamedTuple

from crypto import merkle_root
from story import Story
from transactions import BatchesRoot, Report
from wire import Invalid, Reader, require, string

NOT_SIGNED_FOR = "the receiver has not signed for this batch, but for another at its offsets"


class Included(NamedTuple):
    place: int
    first: int
    rewritten: bytes | None


class Inclusion(NamedTuple):
    leaf_index: int
    batches: list[Included]
    path: list[bytes]


def read_inclusion(data: Reader) -> Inclusion:
    def included() -> Included:
        return Included(data.u32(), data.i64(), data.digest() if data.boolean() else None)

    return Inclusion(data.u64(), data.many(included), data.many(data.digest))


def check_inclusions(stories: list[tuple[Story, list[int]]], inclusions: list[Inclusion]) -> None:
    """Takes each story with the indices of its leaves, and notes in it the commitments that receivers have signed."""
    wanted: dict[int, tuple[BatchesRoot, list[tuple[Story, tuple[str, str]]]]] = {}
    for story, indices in stories:
        for index, (label, leaf) in zip(indices, story.events.items()):
            if isinstance(leaf.transaction, Report) and leaf.transaction.batches:
                wanted.setdefault(index, (leaf.transaction.batches, []))[1].append((story, label))
    require(len(inclusions) <= len(wanted), "malformed", "a path leads to no receiver's root")
    require([each.leaf_index for each in inclusions] == sorted(wanted), "commitment", NOT_SIGNED_FOR)
    for inclusion in inclusions:
        check_inclusion(inclusion, *wanted[inclusion.leaf_index])


def check_inclusion(inclusion: Inclusion, signed: BatchesRoot, events: list[tuple[Story, tuple[str, str]]]) -> None:
    sent = sorted({(story.batch[0], story.batch[-1], story.sender, story.sent["commitment"]) for story, _ in events})
    require([each.first for each in inclusion.batches] == [each[0] for each in sent], "commitment", NOT_SIGNED_FOR)
    leaves, commitments = [], {}
    for included, (first, last, sender, as_sent) in zip(inclusion.batches, sent):
        require((included.rewritten is not None) == (signed.revision > 0), "commitment", NOT_SIGNED_FOR)
        commitments[first] = included.rewritten or bytes.fromhex(as_sent)
        offsets = b"".join(offset.to_bytes(8, "big", signed=True) for offset in (first, last))
        leaves.append((included.place, string(sender) + offsets + commitments[first]))
    try:
        root = merkle_root(leaves, signed.size, inclusion.path)
    except Invalid:
        root = None
    require(root == signed.root, "commitment", NOT_SIGNED_FOR)
    for story, label in events:
        story.received[label] = commitments[story.batch[0]]
