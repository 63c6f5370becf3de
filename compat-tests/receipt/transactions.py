"""The transactions that a receipt can hold."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import NamedTuple, Union

from wire import FIRST_RULES, SYSTEM, Json, Member, Reader, require

APPENDED, DUPLICATE, RECORDED, REJECTED, RECONFIGURED = range(1, 6)
SEALED = 1 << 14
DECLARED, PIECE = 0x80, 0x40
DROP_REASONS = dict(enumerate(["deleted", "replaced", "expired", "abandoned", "withdrawn", "refused", "erased"], 1))


class Outcome(NamedTuple):
    kind: int
    number: int = 0  # The base offset, or why it was rejected.


class Send(NamedTuple):
    txn: tuple[int, int] | None  # Producer and number.
    details: Json


class Request(NamedTuple):
    signer: int
    asked: tuple[int, int]
    signed_fields: bytes
    signature: bytes


class BatchesRoot(NamedTuple):
    revision: int
    size: int
    root: bytes


@dataclass
class Report:
    """A statement about ranges of offsets, about the whole batch that has one offset, or about files."""

    level: str
    org: str | None = None  # None: the signer's own.
    ranges: list[tuple[int, int]] = field(default_factory=list)
    batch: int | None = None
    senders_word: bool = False
    details: Json = field(default_factory=dict)
    request: Request | None = None
    files: list[int] = field(default_factory=list)
    payloads: list[tuple[range, bytes]] = field(default_factory=list)  # Rewritten batches, and their new commitments.
    batches: BatchesRoot | None = None
    digests: list[bytes] | None = None  # Of roots over the records of batches.


class Marker(NamedTuple):
    txn: tuple[int, int]
    commits: bool


class Expired(NamedTuple):
    org: str
    txn: tuple[int, int]


class Reconfigure(NamedTuple):
    epoch: int
    replicas: list[Member]
    origins: list[Member]
    left: list[int]


class Consent(NamedTuple):
    org: str
    root: bytes
    signature: bytes


class TakeOver(NamedTuple):
    cluster: bytes
    epoch: int
    successor: Member
    certified: int
    ledger: bytes
    last_height: int
    last_time_ms: int
    next_offset: int
    without: list[str]
    set_back_to_ms: int | None
    signed_fields: bytes
    consents: list[Consent]  # That of the successor's own root is the last.


class Policy(NamedTuple):
    readers: list[str]
    writers: list[str]
    settings: dict[str, str]
    has_files: bool


class Beginning(NamedTuple):
    partition: int
    rules: bytes
    nodes: list[Member]
    policy: Policy | None


class CreateTopic(NamedTuple):
    name: str
    id: bytes
    placements: list[list[int]]
    policy: Policy
    beginnings: list[Beginning]
    created_ms: int | None = None  # None: the leaf's time.


Transaction = Union[Send, Report, Marker, Expired, Reconfigure, TakeOver, CreateTopic]


def read_send(data: Reader) -> Send:
    data.u32()  # Connector.
    details: Json = {"commitment": data.digest().hex(), "size_bytes": data.u32(), "record_count": data.u32()}
    details.update(sealed=bool(data.unsigned(2) & SEALED), module=None, input=None)
    data.take(8 + 8)  # Timestamps.
    kind = data.tag(*(flags | producer for flags in (0, DECLARED, PIECE, DECLARED | PIECE) for producer in range(3)))
    if kind & DECLARED:
        module, _runtime, _principal = data.digest(), data.tag(1), data.digest()
        details.update(module=module.hex(), input=data.digest().hex() if data.boolean() else None)
    if kind & PIECE:
        details["piece"] = read_piece(data)
    txn = None
    if producer_kind := kind % PIECE:
        producer, _epoch, _sequence = data.i64(), data.take(2), data.take(4)
        txn = (producer, data.u64()) if producer_kind == 2 else None
    return Send(txn, {**details, "transactional": txn is not None})


def read_piece(data: Reader) -> Json:
    file, kind = data.i64() if data.boolean() else None, ["note", "chunk", "manifest"][data.tag(1, 2, 3) - 1]
    if kind == "chunk":
        data.take(8 + 4 + 4)  # Writer, index and size.
    if kind == "manifest":
        skip_guard(data)
    return {"kind": kind, "file": file, "in_place": kind != "note" and data.boolean()}


def skip_guard(data: Reader) -> None:
    _slot, _seen = data.take(2), data.boolean() and data.u64()


def read_drop_files(data: Reader) -> Report:
    files, reason = data.many(data.i64), DROP_REASONS[data.tag(*DROP_REASONS)]
    if data.boolean():
        skip_guard(data)
    return Report("dropped", files=files, details={"reason": reason})


def read_files_checked(data: Reader) -> Report:
    return Report("checked", ranges=[data.offsets()])


def read_retrieve(data: Reader) -> Report:
    is_signed, length = data.flagged()
    report = Report("retrieved", data.org(length), [data.offsets()], senders_word=True)
    if is_signed:
        signer, fields = data.u32(), data.take(8 + 8 + 8 + 16)
        report.request = Request(signer, Reader(fields).offsets(), fields, data.take(64))
    else:
        data.digest()
    report.details["requested_by_node"] = report.request.signer if report.request else None
    return report


def read_receive(data: Reader) -> Report:
    offsets, _salts = data.offsets(), data.digest()
    return Report("received", ranges=[offsets])


def read_receive_batches(data: Reader) -> Report:
    return replace(read_receive(data), batches=BatchesRoot(data.u32(), data.u32(), data.digest()))


def read_receive_again(data: Reader) -> Report:
    return replace(read_receive_batches(data), level="rechecked")


def read_record_roots(data: Reader) -> Report:
    offsets, revision = data.offsets(), data.u32()
    return Report("re-itemised" if revision else "itemised", ranges=[offsets], digests=data.many(data.digest))


def read_commit(data: Reader) -> Report:
    _group, position = data.digest(), data.i64()
    return Report("committed", ranges=[(0, position - 1)])


def read_refuse(data: Reader) -> Report:
    return Report("refused", data.org(), batch=data.i64(), senders_word=True, details={"reason": data.unsigned(2)})


def read_topic(data: Reader) -> CreateTopic:
    def policy() -> Policy:
        readers, writers = data.many(data.org), data.many(data.org)
        settings = data.many(lambda: (data.string(), data.string()))
        return Policy(readers, writers, dict(settings), ("waybill.content", "files") in settings)

    def beginning() -> Beginning:
        (has_policy, partition), (has_rules, count) = data.flagged(), data.flagged()
        rules = data.take(2) if has_rules else FIRST_RULES
        return Beginning(partition, rules, [data.member() for _ in range(count)], policy() if has_policy else None)

    create, add_partitions, publish, repeat = 1, 3, 15, 25
    change = data.tag(create, add_partitions, publish, repeat)
    name, topic_id, placements = data.string(), data.take(16), data.many(lambda: data.many(data.u32))
    topic = CreateTopic(name, topic_id, placements, policy(), data.many(beginning))
    if change == create:
        return topic
    created_ms = data.u64()
    if change == add_partitions:
        _height = data.u64()
    else:
        _settings = data.many(lambda: (data.string(), data.string()))
    if change == publish:
        _moves = data.many(lambda: (data.u32(), data.many(data.u32)))
    if change == repeat:
        _proof = data.take(data.u32())
    return topic._replace(created_ms=created_ms)


def read_reconfigure(data: Reader) -> Reconfigure:
    return Reconfigure(data.u32(), data.many(data.member), data.many(data.member), data.many(data.u32))


def read_take_over(data: Reader) -> TakeOver:
    start = data.position
    cluster, epoch, successor, certified = data.digest(), data.u32(), data.member(), data.u64()
    ledger, height, _, time_ms, next_offset, _ = data.take(20), data.u64(), data.take(32 + 32), data.u64(), data.i64(), data.take(8 + 32)
    has_options, count = data.flagged()
    without = [data.org() for _ in range(count)]
    set_back_to_ms, root = read_take_over_options(data) if has_options else None, data.take(32)
    signed_fields, own = data.since(start), Consent(successor.org, root, data.take(64))
    others = data.many(lambda: Consent(data.org(), data.take(32), data.take(64))) if ledger == SYSTEM else []
    consents = [*others, own]
    return TakeOver(cluster, epoch, successor, certified, ledger, height, time_ms, next_offset, without, set_back_to_ms, signed_fields, consents)


def read_take_over_options(data: Reader) -> int | None:
    """Returns the time to which the ledger is set back."""
    default_gap, gap_max = 2_000_000_000, 2_140_000_000
    skipped, set_back_to_ms = data.u32(), data.u64() if data.boolean() else None
    is_valid = 1 <= skipped <= gap_max and (skipped, set_back_to_ms) != (default_gap, None)
    require(is_valid, "malformed", "a takeover's gap is out of range, or its defaults are not left out")
    return set_back_to_ms


def read_erase(data: Reader) -> Report:
    return Report("erased", ranges=[data.offsets()], details={"text": data.string()}, senders_word=data.boolean())


def read_destroy(data: Reader) -> Report:
    offsets, kept = data.offsets(), data.string() if data.boolean() else None
    return Report("destroyed" if kept is None else "kept", ranges=[offsets], details={"text": kept})


def read_rewrite(data: Reader) -> Report:
    _height, batches = data.u64(), data.many(lambda: (data.offsets(), data.digest(), data.digest(), data.u32()))
    payloads = [(range(first, last + 1), after) for (first, last), _before, after, _size in batches]
    return Report("rewritten", ranges=[batch[0] for batch in batches], senders_word=True, payloads=payloads)


def read_marker(data: Reader) -> Marker:
    producer, _epoch, number = data.i64(), data.take(2), data.u64()
    return Marker((producer, number), data.boolean())


def read_expired(data: Reader) -> Expired:
    return Expired(data.org(), (data.i64(), data.u64()))


def read_decide(data: Reader) -> Report:
    release, reject, expire = 1, 2, 3
    offset, ruling, _principal = data.i64(), data.tag(release, reject, expire), data.digest()
    details = {"text": data.string(), "expired": ruling == expire}
    return Report("released" if ruling == release else "rejected", batch=offset, details=details)


def read_dispute(data: Reader) -> Report:
    receiver, offsets, _salts = data.org(), data.offsets(), data.digest()
    return Report("disputed", receiver, [offsets], senders_word=True)


def read_not_served(data: Reader) -> Report:
    return Report("not-served", ranges=[data.offsets()], details={"demanded_ms": data.u64(), "deadline_ms": data.u64()})


def read_answer(data: Reader) -> Report:
    return Report("answered", data.org(), [data.offsets()], senders_word=True, details={"text": data.string()})


READERS: dict[int, Callable[[Reader], Transaction]] = {
    1: read_send,
    2: read_retrieve,
    3: read_receive,
    4: read_commit,
    5: read_refuse,
    7: read_topic,
    9: read_reconfigure,
    11: read_erase,
    12: read_destroy,
    13: read_rewrite,
    14: read_marker,
    15: read_expired,
    17: read_decide,
    20: read_dispute,
    22: read_not_served,
    23: read_answer,
    35: read_take_over,
    41: read_drop_files,
    42: read_files_checked,
    44: read_receive_batches,
    45: read_receive_again,
    46: read_record_roots,
}


class Entry:
    """A transaction with its place in its envelope and its outcome: the end of every leaf."""

    def __init__(self, data: Reader) -> None:
        start = data.position
        self.place = data.u32()
        self.transaction = READERS[data.tag(*READERS)](data)
        self.encoded_transaction = data.since(start + 4)
        kind = data.tag(APPENDED, DUPLICATE, RECORDED, REJECTED, RECONFIGURED)
        if kind in (APPENDED, DUPLICATE):
            self.outcome = Outcome(kind, data.i64())
        else:
            self.outcome = Outcome(kind, data.unsigned(2) if kind == REJECTED else 0)
        self.encoded = data.since(start)
