"""Seeded tests of what reads content. Run them in this folder: python3 -B -m unittest test_content"""

import gzip
import random
import unittest
from contextlib import suppress

from content import read_record
from seal import seal
from unpack import unpack
from wire import Invalid, Reader

PLAIN = b"ab" * 5 + b"cdefg"
SNAPPY = b"\x0f\x04ab\x11\x02\x10cdefg"
PACKED = [
    (1, gzip.compress(PLAIN, mtime=0)),
    (2, SNAPPY),
    (2, b"\x82SNAPPY\0" + bytes(8) + len(SNAPPY).to_bytes(4, "big") + SNAPPY),
    (3, b"\x04\x22\x4d\x18\x60\x40\x82\x0b\0\0\0\x24ab\x02\0\x50cdefg\0\0\0\0"),
]


class Content(unittest.TestCase):
    def test_sealing_gives_case_14_of_the_specification_of_gcm(self) -> None:
        expected = "cea7403d4d606b6e074ec5d3baf39d18d0d1c8a799996bf0265b98b5d48ab919"
        self.assertEqual(seal(bytes(32), bytes(16))[32:].hex(), expected)

    def test_copies_may_overlap_themselves(self) -> None:
        self.assertEqual({unpack(codec, packed) for codec, packed in PACKED}, {PLAIN})

    def test_a_match_beyond_the_limit_is_refused(self) -> None:
        block = b"\x1fa\x01\0" + b"\xff" * 600_000 + b"\0\0"
        with self.assertRaisesRegex(Invalid, "limit"):
            unpack(3, PACKED[3][1][:7] + len(block).to_bytes(4, "little") + block + bytes(4))

    def test_damage_raises_nothing_but_invalid(self) -> None:
        dice = random.Random(3)
        for _ in range(20_000):
            codec, packed = dice.choice([*PACKED, (0, b"\0\0\0\2k\2v\2\2h\1")])
            at = dice.randrange(len(packed))
            damaged = packed[:at] + dice.randbytes(dice.randrange(4)) + packed[at + dice.randrange(4) :]
            with suppress(Invalid):
                self.assertLessEqual(len(read_record(Reader(unpack(codec, damaged)), 0, 0, 1)["headers"]), 1)
