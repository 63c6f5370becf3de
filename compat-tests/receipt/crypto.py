"""SHA-256 trees (RFC 6962) and the verification of Ed25519 (RFC 8032). No secret is handled, so timing is free."""

from __future__ import annotations

import hashlib

from wire import ascends, require

P = 2**255 - 19
GROUP_ORDER = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, P) % P

# Projective coordinates X, Y, Z.
Point = tuple[int, int, int]


def sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def tagged(tag: str, data: bytes) -> bytes:
    return sha256(tag.encode() + b"\0" + data)


def merkle_root(leaves: list[tuple[int, bytes]], size: int, path: list[bytes]) -> bytes:
    """The root that a shared path leads to from leaves, which are given by index and content."""
    unused = path[::-1]

    def subtree(inside: list[tuple[int, bytes]], start: int, end: int) -> bytes:
        if not inside:
            require(unused, "tree", "a Merkle path is too short")
            return unused.pop()
        if end - start == 1:
            return sha256(b"\0" + inside[0][1])
        middle = start + 2 ** ((end - start - 1).bit_length() - 1)
        below = [leaf for leaf in inside if leaf[0] < middle]
        if below:
            left, right = subtree(below, start, middle), subtree(inside[len(below) :], middle, end)
        else:
            right, left = subtree(inside, middle, end), subtree(below, start, middle)
        return sha256(b"\1" + left + right)

    require(leaves and ascends([*(index for index, _ in leaves), size]), "tree", "leaves do not ascend in their tree")
    root = subtree(leaves, 0, size)
    require(not unused, "tree", "a Merkle path is too long")
    return root


def add(one: Point, other: Point) -> Point:
    """The curve's addition law with the denominators multiplied out. It also doubles."""
    (x1, y1, z1), (x2, y2, z2) = one, other
    xx, yy, zz = x1 * x2 % P, y1 * y2 % P, z1 * z2 % P
    square, twist = zz * zz, D * xx * yy
    under_x, under_y = (square + twist) % P, (square - twist) % P
    return zz * (x1 * y2 + x2 * y1) * under_y % P, zz * (yy + xx) * under_x % P, under_x * under_y % P


def decompress(encoded: int) -> Point | None:
    parity, y = divmod(encoded, 2**255)
    square = (y * y - 1) * pow(D * y * y + 1, -1, P) % P
    candidate = pow(square, (P + 3) // 8, P)
    for x in candidate, candidate * pow(2, (P - 1) // 4, P) % P:
        if x * x % P == square:
            return x if x % 2 == parity else -x, y, 1
    return None


BASE = decompress(4 * pow(5, -1, P) % P)


def verifies(key: bytes, message: bytes, signature: bytes) -> bool:
    """Whether [s]B - [k]A encodes to the signature's R: the equation without the cofactor."""
    r, s = (int.from_bytes(half, "little") for half in (signature[:32], signature[32:]))
    minus_key = decompress(int.from_bytes(key, "little") ^ 2**255)
    if BASE is None or minus_key is None or s >= GROUP_ORDER:
        return False
    k = int.from_bytes(hashlib.sha512(signature[:32] + key + message).digest(), "little") % GROUP_ORDER
    summands = {(1, 0): BASE, (0, 1): minus_key, (1, 1): add(BASE, minus_key)}
    total = (0, 1, 1)
    for bit in reversed(range(GROUP_ORDER.bit_length())):
        total = add(total, total)
        if summand := summands.get((s >> bit & 1, k >> bit & 1)):
            total = add(total, summand)
    x, y = (coordinate * pow(total[2], -1, P) % P for coordinate in total[:2])
    return r == x % 2 * 2**255 + y
