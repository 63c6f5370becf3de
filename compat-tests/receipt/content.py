"""The batches of format 3: their commitments, their records, and the manifests of files."""

from __future__ import annotations

import json
import re
from base64 import b64encode

from crypto import tagged
from seal import seal
from story import Story
from unpack import unpack
from wire import Invalid, Json, Reader, ascends, require, u64

ITEMS_MAX = 1 << 21
NAME_BYTES_MAX, METADATA_BYTES_MAX = 1024, 4096
MANIFEST_FIELDS = ["name", "size", "sha256", "metadata", "chunks", "root", "layout", "etag", "in_place"]


class Opened:
    """A batch that matches a commitment of `story`."""

    def __init__(self, data: Reader, story: Story) -> None:
        salt, key = data.take(32), data.take(32) if data.boolean() else None
        start, spaces = data.take(data.u32()), data.unsigned(2)
        require(spaces == 0xFFFF or not start.endswith(b" "), "malformed", "spaces at a batch's end are not counted")
        batch = start + b" " * spaces + data.take(1)
        payload = batch if key is None else seal(key, batch)
        self.commitment = tagged("waybill-batch-v1", u64(len(payload)) + payload + salt)
        self.is_sealed = key is not None
        self.is_rewritten(story)
        try:
            self.records = read_batch(Reader(batch), story.batch)
        except Invalid as error:
            raise Invalid("content", str(error)) from None

    def is_rewritten(self, story: Story) -> bool:
        require(story.sent["sealed"] == self.is_sealed, "content", "a batch has a key if and only if it is sealed")
        if self.commitment.hex() == story.sent["commitment"]:
            return False
        is_signed = not story.piece and story.is_rewritten_to(self.commitment)
        require(is_signed, "content", "a batch does not match the commitment that its sender signed")
        return True

    def to_json(self, story: Story) -> Json:
        """The field that a story of this batch gains."""
        is_rewritten = self.is_rewritten(story)
        story.opened = self.commitment
        records = [record for record in self.records if story.first <= record["offset"] <= story.last]
        if story.piece.get("kind") != "manifest":
            return {"content": {"rewritten": is_rewritten, "records": records}}
        try:
            file = read_manifest(*records)
        except (ValueError, TypeError, LookupError, AttributeError, RecursionError):
            raise Invalid("content", "a batch is not a file's manifest") from None
        return {"file": {**file, "checked_by": [org for level, org in story.events if level == "checked"]}}


def crc_of_byte(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[crc & 255 ^ byte] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def read_batch(data: Reader, offsets: range) -> list[Json]:
    _base_offset, length, _epoch, _magic, crc = data.take(8), data.u32(), data.take(4), data.tag(2), data.u32()
    is_intact = (length, crc) == (len(data.data) - 12, crc32c(data.data[data.position :]))
    require(is_intact, "content", "a batch has the wrong length or checksum")
    attributes, last_delta, base_ms = data.unsigned(2), data.u32(), data.i64()
    _max_ms, _producer, count = data.take(8), data.take(8 + 2 + 4), data.u32()
    require(count <= ITEMS_MAX and count - 1 <= last_delta < 2**31, "content", "a batch has too many records")
    plain, records, headers_left = Reader(unpack(attributes & 7, data.take(data.left()))), [], ITEMS_MAX - count
    for _ in range(count):
        records.append(read_record(Reader(plain.take(plain.zigzag())), offsets.start, base_ms, headers_left))
        headers_left -= len(records[-1]["headers"])
    plain.finish()
    order = [offsets.start - 1, *(record["offset"] for record in records), offsets.stop]
    require(ascends(order), "content", "records are out of order, or beyond their batch's offsets")
    return records


def shown(raw: bytes) -> str | Json:
    """A key, a value or a part of a header, as the JSON has it."""
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(raw).decode()}


def read_record(data: Reader, base_offset: int, base_ms: int, headers_max: int) -> Json:
    def part() -> str | Json | None:
        return None if (length := data.zigzag()) == -1 else shown(data.take(length))

    _attributes, timestamp_ms = data.take(1), min(max(base_ms + data.zigzag(), -(2**63)), 2**63 - 1)
    offset, key, value, count = base_offset + data.zigzag(), part(), part(), data.zigzag()
    require(0 <= count <= headers_max, "content", "a batch has too many headers")
    headers = [[part(), part()] for _ in range(count)]
    require(all(name is not None for name, _ in headers), "content", "a header has no name")
    data.finish()
    return {"offset": offset, "timestamp_ms": timestamp_ms, "key": key, "value": value, "headers": headers}


def read_manifest(record: Json) -> Json:
    """A field that is missing or of the wrong type raises one of Python's own errors."""
    # `int` refuses NaN and Infinity, which are not JSON.
    text, file = record["value"], json.loads(record["value"], parse_constant=int)
    names = [name for name, _ in json.loads(text, object_pairs_hook=list)]
    metadata = json.dumps(file["metadata"], ensure_ascii=False, separators=(",", ":"))
    checks = [
        text.startswith("{") and not record["headers"] and file["name"] == record["key"],
        all(names.count(name) <= 1 for name in MANIFEST_FIELDS),
        re.fullmatch("[^\0-\x1f\x7f-\x9f]+", file["name"]) and len(file["name"].encode()) <= NAME_BYTES_MAX,
        all(type(file[name]) is int and 0 <= file[name] < 2**64 for name in ("size", "chunks")),
        all(re.fullmatch("[0-9a-f]{64}", file[name]) for name in ("sha256", "root")),
        all(isinstance(value, str) for value in file["metadata"].values()),
        len(metadata.encode()) <= METADATA_BYTES_MAX,
        file.get("layout") is None or (type(file["layout"]) is int and -(2**63) <= file["layout"] < 2**63),
        file.get("etag") is None or re.fullmatch("[0-9a-fA-F-]{0,40}", file["etag"]),
        isinstance(file.get("in_place", False), bool),
    ]
    require(all(checks), "content", "a batch is not a file's manifest")
    return {name: file[name] for name in ("name", "size", "sha256", "metadata")}
