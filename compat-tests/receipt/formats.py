"""The file formats: text for one offset, and binary bundles with or without content."""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from functools import partial
from itertools import groupby
from typing import BinaryIO, TypeVar

from chosen import Chosen, digests_in
from content import Opened
from crypto import merkle_root, sha256, tagged
from keys import read_change
from ledger import Checkpoint, Countersignature, Genesis, Leaf, Ledger, Topic
from parties import RequiredRoots, read_card
from received import check_inclusions, read_inclusion
from story import LEVELS, Story, tell
from transactions import Entry
from wire import ORG, Invalid, Json, Reader, require, u32, u64

T = TypeVar("T")
U = TypeVar("U")

TITLE_1 = b"waybill-receipt@v1\n"
BUNDLE_FORMATS = {f"waybill-receipt@v{number}\n".encode(): number for number in (2, 3, 4)}
WHOLE_BATCH, CHOSEN_RECORDS = 1, 2
TEXT_BYTES_MAX, FRAME_BYTES_MAX, CONTENT_BYTES_MAX, CLAIMS_MAX = 1 << 20, 4 << 20, 128 << 20, 256
NUMBER = "(0|[1-9][0-9]{0,19})"
HEX = "[0-9a-f]"
DIGEST = "([A-Za-z0-9+/]{43}=)"
ENTRY_START = 8 + 8 + 1 + 32 + 4 + 8 + 8 + 4 + 32  # In a leaf, after height, time and header.
NOT_IN_TREE = "an entry is not in the checkpoint's tree"
ROOTS_TOO_EARLY = "only format 4 can have roots over records"
OTHER_NETWORK = "the receipt is of another network than the genesis"


class Text:
    """A cursor over the lines of format 1."""

    def __init__(self, text: str) -> None:
        self.text, self.position = text, 0

    def maybe(self, lines: str) -> re.Match[str] | None:
        found = re.compile(lines + "\n").match(self.text, self.position)
        self.position = found.end() if found else self.position
        return found

    def take(self, lines: str) -> tuple[str, ...]:
        if found := self.maybe(lines):
            return found.groups()
        line = self.text.count("\n", 0, self.position) + 1
        raise Invalid("malformed", f"unexpected text from line {line} on")

    def each(self, lines: str) -> Iterator[re.Match[str]]:
        while found := self.maybe(lines):
            yield found


def base64(text: str, size: int | None = None) -> bytes:
    try:
        data = b64decode(text)
    except ValueError:
        raise Invalid("malformed", "a value is not base64") from None
    require(b64encode(data).decode() == text and size in (None, len(data)), "malformed", "base64 is not canonical")
    return data


class Proof:
    """One leaf in format 1."""

    def __init__(self, text: Text) -> None:
        leaf, signature = text.take("entry (.*)\nsignature (.*)")
        self.leaf, self.signature = base64(leaf), base64(signature, 64)
        self.branch = [base64(line[1]) for line in text.each(f"branch {DIGEST}")]
        self.index = int(text.take(f"index {NUMBER}")[0])
        self.path = [base64(line[1]) for line in text.each(DIGEST)]
        text.take("")

    def verify(self, ledger: Ledger, checkpoint: Checkpoint) -> Leaf:
        root = merkle_root([(self.index, self.leaf)], checkpoint.tree_size, self.path)
        require(root == checkpoint.tree_root, "tree", NOT_IN_TREE)
        data = Reader(self.leaf)
        height, time_ms = data.u64(), data.u64()
        require(data.boolean(), "statement", "an entry has no signer")
        start = data.position
        cluster, _envelope, count, root = data.digest(), data.take(4 + 8 + 8), data.u32(), data.digest()
        header, entry = data.since(start), Entry(data)
        data.finish()
        require(cluster == ledger.cluster, "statement", "an entry was signed for another ledger")
        is_inside = merkle_root([(entry.place, entry.encoded_transaction)], count, self.branch) == root
        require(is_inside, "tree", "a transaction is not in its envelope")
        return ledger.leaf(height, time_ms, ledger.signer(header, self.signature), entry)


def read_note(text: Text, ledger: Ledger) -> tuple[Checkpoint, list[str]]:
    """A note up to its last replica's signature."""
    origin, epoch, size, root = text.take(f"(waybill/.*)/{NUMBER}\n{NUMBER}\n{DIGEST}")
    height, head, time_ms, state = text.take(f"height {NUMBER}\nhead {DIGEST}\ntime {NUMBER}\nstate {DIGEST}\n")
    checkpoint = Checkpoint(int(epoch), int(height), base64(head), int(time_ms), int(size), base64(root), base64(state))
    require(origin == ledger.origin, "ledger", "a checkpoint is of another ledger")
    ledger.check_epoch(checkpoint)
    indices = {}
    for index, (node, org, key) in enumerate(ledger.replicas):
        name = f"node-{node}.{org}"
        indices[name, sha256(name.encode() + b"\n\1" + key)[:4]] = index
    signatures = []
    for line in text.each("\N{EM DASH} ([^ \n]*) (.{92})"):
        signed = base64(line[2], 4 + 64)
        require((line[1], signed[:4]) in indices, "signer", "a checkpoint's signer is no replica")
        signatures.append((indices[line[1], signed[:4]], signed[4:]))
    return checkpoint, ledger.witnesses(checkpoint, signatures)


def read_countersignatures(text: Text) -> Iterator[Countersignature]:
    for line in text.each(f"\N{EM DASH} node-{NUMBER}\\.({ORG}) (.*)"):
        data = Reader(base64(line[3], 4 + 8 + 64))
        yield Countersignature(int(line[1]), line[2], data.take(4), data.u64(), data.take(64))


def read_steps(text: Text, ledger: Ledger) -> None:
    for line in text.each(f"epoch {NUMBER}"):
        proof = Proof(text)
        ledger.take_over(Entry(Reader(proof.leaf[ENTRY_START:])))
        checkpoint, _ = read_note(text, ledger)
        text.take("")
        ledger.step(checkpoint, proof.verify(ledger, checkpoint))
        require(ledger.epoch == int(line[1]), "statement", "a step begins another epoch than it says")


def read_encoded(text: Text, name: str, read: Callable[[Reader], T]) -> list[T]:
    """Lines of this name with one value each."""
    items = []
    for line in text.each(f"{name} (.*)\n"):
        data = Reader(base64(line[1]))
        items.append(read(data))
        data.finish()
    return items


def read_text(file: bytes, genesis: Genesis, required: RequiredRoots) -> Json:
    """Verifies a whole file of format 1."""
    content, _, digest = file.rpartition(b"digest ")
    is_whole = len(file) <= TEXT_BYTES_MAX and digest == tagged("waybill-receipt-v1", content).hex().encode() + b"\n"
    require(is_whole, "malformed", "the file is damaged: its digest does not fit")
    text = Text(Reader(content).string(len(content)))
    network = text.take(f"{TITLE_1.decode()}network (.*) ({HEX}{{64}})")
    name, topic_id, partition, offset = text.take(f"topic (.*) ({HEX}{{32}})\npartition {NUMBER}\noffset {NUMBER}\n")
    require(network == (genesis.name, genesis.network.hex()), "network", OTHER_NETWORK)

    system = genesis.system(read_encoded(text, "change", read_change))
    cards = read_encoded(text, "card", read_card)
    read_steps(text, system)
    (owner,), proof, (checkpoint, _) = text.take(f"created ({ORG})"), Proof(text), read_note(text, system)
    text.take("")
    topic = Topic(genesis, system, proof.verify(system, checkpoint), cards)
    is_named = (name, topic_id, owner) == (topic.created.name, topic.created.id.hex(), topic.owner)
    require(is_named, "statement", "the entry creates another topic")

    ledger = topic.partition(int(partition))
    read_steps(text, ledger)
    sections = [(line.groups(), Proof(text)) for line in text.each(f"({'|'.join(LEVELS)}) ({ORG})")]
    inclusions = read_encoded(text, "included", read_inclusion)
    checkpoint, witnesses = read_note(text, ledger)
    countersigners = ledger.countersigners(checkpoint, list(read_countersignatures(text)))
    text.take("")
    require(text.position == len(text.text), "malformed", "text follows the last checkpoint")
    story = tell(topic, int(offset), int(offset), [proof.verify(ledger, checkpoint) for _, proof in sections])
    require(all(digests_in(leaf) is None for leaf in story.events.values()), "malformed", ROOTS_TOO_EARLY)
    require([label for label, _ in sections] == list(story.events), "statement", "a label does not fit its entry")
    check_inclusions([(story, [proof.index for _, proof in sections])], inclusions)
    required.check(story.roots())
    return story.to_json(topic, ledger, witnesses, countersigners)


class Extract:
    """Some transactions of one envelope in format 2."""

    def __init__(self, data: Reader, cluster: bytes) -> None:
        self.height, self.time_ms, first_leaf = data.u64(), data.u64(), data.u64()
        envelope, count, self.signature = data.take(4 + 8 + 8), data.u32(), data.take(64)
        self.entries = [(first_leaf + entry.place, entry) for entry in data.many(lambda: Entry(data))]
        transactions = [(entry.place, entry.encoded_transaction) for _, entry in self.entries]
        self.header = cluster + envelope + u32(count) + merkle_root(transactions, count, data.many(data.digest))
        start = u64(self.height) + u64(self.time_ms) + b"\1" + self.header
        self.leaves = [(index, start + entry.encoded) for index, entry in self.entries]


def read_certified(data: Reader, ledger: Ledger) -> tuple[Checkpoint, list[str], dict[int, Leaf]]:
    checkpoint = Checkpoint(data.u32(), data.u64(), data.digest(), data.u64(), data.u64(), data.digest(), data.digest())
    witnesses = ledger.witnesses(checkpoint, data.many(lambda: (data.unsigned(1), data.take(64))))
    extracts, path = data.many(lambda: Extract(data, ledger.cluster)), data.many(data.digest)
    root = merkle_root([leaf for extract in extracts for leaf in extract.leaves], checkpoint.tree_size, path)
    require(root == checkpoint.tree_root, "tree", NOT_IN_TREE)
    leaves = {}
    for extract in extracts:
        signer = ledger.signer(extract.header, extract.signature)
        for index, entry in extract.entries:
            leaves[index] = ledger.leaf(extract.height, extract.time_ms, signer, entry)
    return checkpoint, witnesses, leaves


def read_single(data: Reader, ledger: Ledger) -> tuple[Checkpoint, Leaf]:
    checkpoint, _, leaves = read_certified(data, ledger)
    require(len(leaves) == 1, "malformed", "a step or a creation has more than one entry")
    return checkpoint, leaves.popitem()[1]


def skip_certified(data: Reader) -> list[Entry]:
    """Returns its entries, which are not proved."""
    data.take(4 + 8 + 32 + 8 + 8 + 32 + 32)
    data.take(data.u32() * (1 + 64))
    extracts, _path = data.many(lambda: Extract(data, b"")), data.many(data.digest)
    return [entry for extract in extracts for _, entry in extract.entries]


def read_step(data: Reader, ledger: Ledger) -> None:
    start = data.position
    for entry in skip_certified(data)[:1]:
        ledger.take_over(entry)
    data.position = start
    ledger.step(*read_single(data, ledger))


def read_trailing(data: Reader, first: Callable[[Reader], T], second: Callable[[Reader], U]) -> tuple[list[T], list[U]]:
    """The two lists that may end a frame."""
    lists = read_if_there(data, first), read_if_there(data, second)
    data.finish()
    return lists


def read_if_there(data: Reader, item: Callable[[Reader], T]) -> list[T]:
    if not data.left():
        return []
    items = data.many(partial(item, data))
    require(items or data.left(), "malformed", "a frame ends with an empty list")
    return items


def read_countersignature(data: Reader) -> Countersignature:
    return Countersignature(data.u32(), data.org(), data.take(4), data.u64(), data.take(64))


class Frames:
    def __init__(self, file: BinaryIO) -> None:
        self.file, self.checksum = file, bytes(8)

    def read(self, bytes_max: int = FRAME_BYTES_MAX) -> Reader:
        """The next body, which is empty at the end."""
        length = Reader(self.file.read(4)).u32()
        require(length <= bytes_max, "malformed", "a frame is too large")
        body = self.file.read(length)
        self.checksum = tagged("waybill-receipt-v2", self.checksum + body)[:8]
        is_intact = self.file.read(8) == self.checksum
        require(is_intact, "malformed", "the file is damaged or cut short: a checksum does not fit")
        require(body or not self.file.read(1), "malformed", "the file goes on after its end")
        return Reader(body)


def read_contents(frames: Frames, stories: list[Story], version: int) -> Iterator[Json]:
    """What the batches after a section add to each of its stories."""
    for _, group in groupby(stories, lambda story: story.batch):
        of_batch, data = list(group), frames.read(CONTENT_BYTES_MAX)
        kind = data.tag(0, WHOLE_BATCH, CHOSEN_RECORDS) if version == 4 else data.tag(0, WHOLE_BATCH)
        opened = Opened(data, of_batch[0]) if kind == WHOLE_BATCH else Chosen(data, of_batch) if kind else None
        data.finish()
        yield from (opened.to_json(story) if opened else {} for story in of_batch)


def read_bundle(file: BinaryIO, genesis: Genesis, required: RequiredRoots, version: int) -> Iterator[Json]:
    """Verifies what follows the title of format 2, 3 or 4, one frame at a time."""
    frames = Frames(file)
    head = frames.read()
    require(head.digest() == genesis.network, "network", OTHER_NETWORK)
    # The changes come last, and are needed first.
    start = head.position
    for _ in range(head.u32() + 1):
        skip_certified(head)
    changes, cards = read_trailing(head, read_change, read_card)
    system = genesis.system(changes)
    head.position = start
    for _ in range(head.u32()):
        read_step(head, system)
    topic = Topic(genesis, system, read_single(head, system)[1], cards)

    ledger, reached = None, (-1, 0)
    while (data := frames.read()).left():
        partition = data.u32()
        if ledger is None or ledger.partition != partition:
            ledger = topic.partition(partition)
        for _ in range(data.u32()):
            read_step(data, ledger)
        checkpoint, witnesses, leaves = read_certified(data, ledger)
        require(version == 4 or all(digests_in(leaf) is None for leaf in leaves.values()), "malformed", ROOTS_TOO_EARLY)
        claims = [(data.offsets(), data.many(data.u64)) for _ in range(data.u32())]
        countersignatures, inclusions = read_trailing(data, read_countersignature, read_inclusion)
        countersigners = ledger.countersigners(checkpoint, countersignatures)
        require(1 <= len(claims) <= CLAIMS_MAX, "malformed", "a section has no claims, or too many")
        stories = []
        for (first, last), indices in claims:
            require(reached < (partition, first) and first <= last, "malformed", "claims overlap or are out of order")
            require(leaves.keys() >= set(indices), "statement", "an entry is missing")
            reached = partition, last
            stories.append(tell(topic, first, last, [leaves[index] for index in indices]))
        check_inclusions([(story, indices) for story, (_, indices) in zip(stories, claims)], inclusions)
        for story, content in zip(stories, read_contents(frames, stories, version) if version > 2 else [{}] * len(stories)):
            required.check(story.roots())
            yield story.to_json(topic, ledger, witnesses, countersigners) | content
    require(ledger, "malformed", "the file has no evidence")
