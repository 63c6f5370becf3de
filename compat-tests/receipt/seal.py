"""Encrypts a batch as its sender did: AES-256 (FIPS 197) in GCM (NIST SP 800-38D). The receipt has the key, so timing is free."""

from __future__ import annotations

from crypto import tagged
from wire import u32

BLOCK = 16
ROUNDS = 14
# For each byte of a block, where ShiftRows takes it from.
SHIFTED = [5 * index % BLOCK for index in range(BLOCK)]
DOUBLE = bytes((byte << 1) ^ (0x11B if byte > 127 else 0) for byte in range(256))
# Bounds the memory of `keystream`.
BYTES_AT_ONCE = 1 << 20


def substitution() -> bytes:
    """The S-box: the inverse in the field, which 3 generates, and then the affine map."""
    powers = [1]
    while len(powers) < 255:
        powers.append(powers[-1] ^ DOUBLE[powers[-1]])
    inverses = [0] + [powers[-powers.index(byte)] for byte in range(1, 256)]
    spread = (x ^ x << 1 ^ x << 2 ^ x << 3 ^ x << 4 for x in inverses)
    return bytes((x ^ x >> 8 ^ 0x63) & 255 for x in spread)


SBOX = substitution()


def xor(*parts: bytes) -> bytes:
    total = 0
    for part in parts:
        total ^= int.from_bytes(part, "big")
    return total.to_bytes(len(parts[0]), "big")


def round_keys(key: bytes) -> list[bytes]:
    while len(key) < BLOCK * (ROUNDS + 1):
        word = key[-4:].translate(SBOX) if len(key) % BLOCK == 0 else key[-4:]
        if len(key) % 32 == 0:
            word = xor(word[1:] + word[:1], u32(1 << (23 + len(key) // 32)))
        key += xor(word, key[-32:-28])
    return [key[start : start + BLOCK] for start in range(0, len(key), BLOCK)]


def keystream(keys: list[bytes], counter: int, count: int) -> bytes:
    """Encrypts `count` consecutive counters side by side: `lanes[n]` has byte n of every block."""
    blocks = bytearray().join(number.to_bytes(BLOCK, "big") for number in range(counter, counter + count))
    lanes = [bytes(blocks[index::BLOCK]) for index in range(BLOCK)]
    for number, key in enumerate(keys):
        if number > 0:
            lanes = [lanes[index].translate(SBOX) for index in SHIFTED]
        if 0 < number < ROUNDS:
            columns = ([lanes[index & 12 | (index + row) & 3] for row in range(4)] for index in range(BLOCK))
            lanes = [xor(xor(a, b).translate(DOUBLE), b, c, d) for a, b, c, d in columns]
        lanes = [xor(lane, bytes([byte]) * count) for lane, byte in zip(lanes, key)]
    for index, lane in enumerate(lanes):
        blocks[index::BLOCK] = lane
    return bytes(blocks)


def ghash(key: bytes, ciphertext: bytes) -> bytes:
    # For each byte of a block, the product of each of its values with the key.
    tables, multiple = [], int.from_bytes(key, "big")
    for _ in range(BLOCK):
        table = [0]
        for _ in range(8):
            table = [product ^ bit for product in table for bit in (0, multiple)]
            multiple = multiple >> 1 ^ (0xE1 << 120 if multiple & 1 else 0)
        tables.append(table)
    data, total = ciphertext + bytes(-len(ciphertext) % BLOCK) + (8 * len(ciphertext)).to_bytes(BLOCK, "big"), 0
    for start in range(0, len(data), BLOCK):
        block, total = total ^ int.from_bytes(data[start : start + BLOCK], "big"), 0
        for table, byte in zip(tables, block.to_bytes(BLOCK, "big")):
            total ^= table[byte]
    return total.to_bytes(BLOCK, "big")


def seal(key: bytes, batch: bytes) -> bytes:
    """The sealed payload. Its nonce is zero, so counter 0 gives the key of GHASH, and counter 1 the mask of the tag."""
    keys, parts = round_keys(key), []
    for start in range(0, len(batch), BYTES_AT_ONCE):
        part = batch[start : start + BYTES_AT_ONCE]
        parts.append(xor(part, keystream(keys, 2 + start // BLOCK, len(part) // BLOCK + 1)[: len(part)]))
    ciphertext, first = b"".join(parts), keystream(keys, 0, 2)
    return tagged("waybill-data-key-v1", key) + ciphertext + xor(ghash(first[:BLOCK], ciphertext), first[BLOCK:])
