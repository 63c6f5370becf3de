"""Decompresses Kafka's four codecs, within a limit."""

from __future__ import annotations

import gzip
import io
import shutil
import subprocess
import tempfile
import zlib
from collections.abc import Callable

from wire import Invalid, Reader, require

PLAIN_BYTES_MAX = 128 << 20
TOO_LARGE = "a batch decompresses beyond the limit"


def unpack(codec: int, packed: bytes) -> bytes:
    codecs: list[Callable[[bytes], bytes]] = [bytes, read_gzip, read_snappy, read_lz4, read_zstd]
    require(codec < len(codecs), "content", "a batch has an unknown codec")
    plain = codecs[codec](packed) if packed else b""
    require(len(plain) <= PLAIN_BYTES_MAX, "content", TOO_LARGE)
    return plain


def read_gzip(packed: bytes) -> bytes:
    try:
        return gzip.GzipFile(fileobj=io.BytesIO(packed)).read(PLAIN_BYTES_MAX + 1)
    except (OSError, EOFError, zlib.error):
        raise Invalid("content", "a batch is not gzip") from None


def little(data: Reader, size: int) -> int:
    return int.from_bytes(data.take(size), "little")


def repeat(plain: bytearray, floor: int, distance: int, length: int) -> None:
    """Appends earlier output, from `floor` on. The copy may overlap itself."""
    require(0 < distance <= len(plain) - floor, "content", "a batch refers to bytes before its start")
    require(len(plain) + length <= PLAIN_BYTES_MAX, "content", TOO_LARGE)
    start = len(plain) - distance
    plain += (plain[start : start + length] * (length // distance + 1))[:length]


def read_snappy(packed: bytes) -> bytes:
    """One raw block, or the blocks of snappy-java."""
    is_framed, plain = packed.startswith(b"\x82SNAPPY\0"), bytearray()
    blocks = Reader(packed[16:] if is_framed else packed)
    while blocks.left():
        data, floor = Reader(blocks.take(blocks.u32() if is_framed else blocks.left())), len(plain)
        size = data.varint()
        while data.left():
            number, kind = divmod(data.unsigned(1), 4)
            if kind == 0:
                plain += data.take(1 + (number if number < 60 else little(data, number - 59)))
            elif kind == 1:
                repeat(plain, floor, number // 8 * 256 + data.unsigned(1), number % 8 + 4)
            else:
                repeat(plain, floor, little(data, 2 if kind == 2 else 4), number + 1)
        require(len(plain) - floor == size, "content", "a snappy block has another size than it says")
    return bytes(plain)


def read_lz4(packed: bytes) -> bytes:
    """One frame. Its checksums are skipped, since the commitment covers every byte."""
    frame, plain = Reader(packed), bytearray()
    magic, flags = little(frame, 4), frame.unsigned(1)
    require(magic == 0x184D2204 and flags & 0xC3 == 0x40, "content", "a batch is not an LZ4 frame")
    is_independent, has_block_sums, has_size, has_sum = (bool(flags & bit) for bit in (32, 16, 8, 4))
    frame.take(1 + 8 * has_size + 1)
    while header := little(frame, 4):
        is_stored, size = divmod(header, 1 << 31)
        if is_stored:
            plain += frame.take(size)
        else:
            read_lz4_block(Reader(frame.take(size)), plain, len(plain) if is_independent else 0)
        frame.take(4 * has_block_sums)
    frame.take(4 * has_sum)
    return bytes(plain)


def read_lz4_block(data: Reader, plain: bytearray, floor: int) -> None:
    def extended(length: int) -> int:
        goes_on = length == 15
        while goes_on:
            byte = data.unsigned(1)
            length, goes_on = length + byte, byte == 255
        return length

    while True:
        literals, match = divmod(data.unsigned(1), 16)
        plain += data.take(extended(literals))
        if not data.left():
            return
        repeat(plain, floor, little(data, 2), extended(match) + 4)


def read_zstd(packed: bytes) -> bytes:
    """By the reference implementation, since Python has none before 3.14."""
    # The program would also take other formats.
    is_zstd = packed[:4] == b"\x28\xb5\x2f\xfd" or packed[1:4] == b"\x2a\x4d\x18"
    require(is_zstd, "content", "a batch is not a zstd frame")
    if not (program := shutil.which("zstd")):
        raise OSError("the receipt has a batch in zstd: install the program `zstd`")
    with tempfile.TemporaryFile() as file:
        file.write(packed)
        file.seek(0)
        with subprocess.Popen([program, "-dqq"], stdin=file, stdout=subprocess.PIPE) as child:
            plain = child.stdout.read(PLAIN_BYTES_MAX + 1) if child.stdout else b""
    require(child.returncode == 0, "content", "a batch in zstd is damaged or too large")
    return plain
