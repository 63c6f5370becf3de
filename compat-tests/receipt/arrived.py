"""A receipt as it arrives: bare, inside a certificate's page, or as text whose line ends or encoding a mail program has changed."""

from __future__ import annotations

import io
import re
from base64 import b64decode
from typing import BinaryIO

from formats import BUNDLE_FORMATS, TITLE_1
from wire import Invalid, require

TEXT_BYTES_MAX = 64 << 20
OPENING = 'id="waybill-receipt">'


def unwrap(file: BinaryIO) -> tuple[bytes, BinaryIO, bool]:
    """The receipt's first line, the rest of it, and whether it came in a certificate."""
    start = file.read(len(TITLE_1))
    if start[:-1] + b"\n" in BUNDLE_FORMATS:
        return start, file, False
    whole = start + file.read(TEXT_BYTES_MAX)
    require(len(whole) <= TEXT_BYTES_MAX, "malformed", "the file is larger than any receipt in text")
    text = decode(whole)
    is_certificate = not text.startswith(TITLE_1.decode()) and OPENING in text
    receipt = io.BytesIO(block(text) if is_certificate else text.encode().rstrip() + b"\n")
    return receipt.read(len(TITLE_1)), receipt, is_certificate


def decode(whole: bytes) -> str:
    """From UTF-8 or UTF-16, with a line feed at the end of each line. Without a mark, the first character tells which."""
    encoding = "utf-8"
    if re.match(rb"\xff\xfe|[\x01-\x7f]\x00", whole):
        encoding = "utf-16-le"
    elif re.match(rb"\xfe\xff|\x00[\x01-\x7f]", whole):
        encoding = "utf-16-be"
    try:
        return re.sub("\r\n?", "\n", whole.decode(encoding)).lstrip("\ufeff")
    except UnicodeDecodeError:
        raise Invalid("malformed", "the file is neither a binary receipt nor text") from None


def block(page: str) -> bytes:
    _, *found = page.split(OPENING)
    require(len(found) == 1, "malformed", "the certificate has more than one receipt")
    try:
        return b64decode(re.sub("[ \t\n\f]", "", found[0].partition("<")[0]), validate=True)
    except ValueError:
        raise Invalid("malformed", "the certificate is damaged: its data is not Base64") from None
