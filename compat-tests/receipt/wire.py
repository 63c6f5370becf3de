"""Waybill's binary encoding."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, TypeVar

T = TypeVar("T")
Json = dict[str, Any]

FLAG = 0x8000_0000
FIRST_RULES = bytes([0, 1])
SYSTEM = b"waybill-system\0\0" + bytes(4)  # The id of the system ledger.
ORG = "[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"


class Invalid(Exception):
    """The file proves nothing. `reason` is one of the specification's words."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason


def require(condition: object, reason: str, message: str) -> None:
    if not condition:
        raise Invalid(reason, message)


def ascends(items: list[Any]) -> bool:
    return all(before < after for before, after in zip(items, items[1:]))


def u32(number: int) -> bytes:
    return number.to_bytes(4, "big")


def u64(number: int) -> bytes:
    return number.to_bytes(8, "big")


def blob(data: bytes) -> bytes:
    return u32(len(data)) + data


def string(text: str) -> bytes:
    return blob(text.encode())


def option(encoded: bytes | None) -> bytes:
    return b"\0" if encoded is None else b"\1" + encoded


def listing(encoded: Iterable[bytes], rules: bytes = FIRST_RULES) -> bytes:
    items = list(encoded)
    return (u32(len(items)) if rules == FIRST_RULES else u32(len(items) | FLAG) + rules) + b"".join(items)


class Member(NamedTuple):
    node: int
    org: str
    key: bytes

    def encode(self) -> bytes:
        return u32(self.node) + string(self.org) + self.key


class Reader:
    """A cursor over encoded values."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.position = 0

    def take(self, count: int) -> bytes:
        self.position += count
        require(count >= 0 and self.position <= len(self.data), "malformed", "the input ends inside a value")
        return self.data[self.position - count : self.position]

    def since(self, start: int) -> bytes:
        return self.data[start : self.position]

    def left(self) -> int:
        return len(self.data) - self.position

    def finish(self) -> None:
        require(self.position == len(self.data), "malformed", "bytes are left over")

    def unsigned(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def u32(self) -> int:
        return self.unsigned(4)

    def u64(self) -> int:
        return self.unsigned(8)

    def i64(self) -> int:
        return int.from_bytes(self.take(8), "big", signed=True)

    def varint(self) -> int:
        number = 0
        for shift in range(0, 64, 7):
            goes_on, bits = divmod(self.unsigned(1), 128)
            number |= bits << shift
            if not goes_on:
                return number % 2**64
        raise Invalid("malformed", "a number has no end")

    def zigzag(self) -> int:
        half, is_negative = divmod(self.varint(), 2)
        return ~half if is_negative else half

    def tag(self, *known: int) -> int:
        tag = self.unsigned(1)
        require(tag in known, "malformed", f"unknown tag {tag}")
        return tag

    def boolean(self) -> bool:
        return self.tag(0, 1) == 1

    def flagged(self) -> tuple[bool, int]:
        number = self.u32()
        return number >= FLAG, number % FLAG

    def digest(self) -> bytes:
        return self.take(32)

    def offsets(self) -> tuple[int, int]:
        return self.i64(), self.i64()

    def string(self, length: int | None = None) -> str:
        try:
            return self.take(self.u32() if length is None else length).decode()
        except UnicodeDecodeError:
            raise Invalid("malformed", "a text is not UTF-8") from None

    def org(self, length: int | None = None) -> str:
        name = self.string(length)
        require(re.fullmatch(ORG, name), "malformed", "an organisation's name is not well formed")
        return name

    def member(self) -> Member:
        return Member(self.u32(), self.org(), self.take(32))

    def many(self, item: Callable[[], T]) -> list[T]:
        return [item() for _ in range(self.u32())]
