#!/usr/bin/env python3
"""Verifies a Waybill receipt offline, as docs/reference/receipt-format.md specifies.

It shares no code with Waybill, and needs only Python 3.9 or later, and the program `zstd` for content in that codec.
The exit status is 0 for a valid receipt, 1 for an invalid one, and 2 if a file cannot be used.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import re
import sys
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import BinaryIO

import formats
from arrived import unwrap
from ledger import Genesis
from parties import RequiredRoots
from wire import Invalid, Json

# The Gregorian calendar repeats after this time.
MS_PER_400_YEARS = 146_097 * 86_400_000


def stories(arrived: BinaryIO, genesis: Genesis, required: RequiredRoots) -> Iterator[Json]:
    """Yields each story once it is proved."""
    required.check_genesis()
    title, file, is_certificate = unwrap(arrived)
    if is_certificate:
        print("PAGE NOT CHECKED: this verifier reads the certificate's receipt, and not the text that it displays.", file=sys.stderr)
    if title == formats.TITLE_1:
        yield formats.read_text(title + file.read(formats.TEXT_BYTES_MAX), genesis, required)
    elif title in formats.BUNDLE_FORMATS:
        yield from formats.read_bundle(file, genesis, required, formats.BUNDLE_FORMATS[title])
    else:
        raise Invalid("malformed", "its first line is neither waybill-receipt@v1 nor waybill-receipt@v2, @v3 or @v4")
    required.finish()


def compared(proved: Iterator[Json], path: Path) -> Iterator[Json]:
    """Passes the stories on, and fails at their end unless one has this file."""
    digest, size, is_found = hashlib.sha256(), 0, False
    with path.open("rb") as file:
        while part := file.read(1 << 20):
            digest.update(part)
            size += len(part)
    for story in proved:
        is_found |= "file" in story and (story["file"]["size"], story["file"]["sha256"]) == (size, digest.hexdigest())
        yield story
    if not is_found:
        raise Invalid("file", f"{path} is NOT the file of this receipt: none has its SHA-256, {digest.hexdigest()}")


def print_content(story: Json) -> None:
    """Other people's text is printed as JSON, so that it cannot forge a line."""
    if file := story.get("file"):
        print(f"  file {json.dumps(file['name'])}, {file['size']} bytes, SHA-256 {file['sha256']}")
        print(f"  the whole file was checked by {', '.join(file['checked_by']) or 'NOBODY'}")
    if story["events"][0]["details"].get("piece", {}).get("in_place"):
        print("  SENT IN PLACE: erasure does not touch the sender's original of the file")
    if content := story.get("content"):
        rechecks = [event["details"] for event in story["events"] if event["level"] == "rechecked"]
        if content["rewritten"] and not any(each["signed_for"] == "rewritten" for each in rechecks):
            print("  REWRITTEN: that these records were in the original batch rests on its sender's word")
        for record in content["records"]:
            fields = dict(record)
            time_ms = fields.pop("timestamp_ms")
            print(f"  record {utc(time_ms) if time_ms >= 0 else 'without a time'} {json.dumps(fields)}")


def print_parties(story: Json) -> None:
    """Who has signed, and for what."""
    for party in story["parties"]:
        stated = f"is, by its own statement, {json.dumps(party['card'])}" if party["card"] else "has not stated a legal name"
        print(f"  {party['organisation']} {stated}")
        print(f"    its root's fingerprint: {' '.join(re.findall('.{8}', party['root_fingerprint']))}")
    sent = story["events"][0]
    forms: dict[str, list[str]] = {}
    for event in story["events"]:
        if "signed_for" in event["details"]:
            forms.setdefault(event["organisation"], []).append(event["details"]["signed_for"])
    shown = {"rewritten"} if story.get("content", {}).get("rewritten") else {"sent"}
    if "content" not in story and "file" not in story:
        shown = {"sent", "rewritten"}
    sender, certified = sent["organisation"], {party["organisation"] for party in story["parties"]}
    is_chosen = "chosen_from" in story.get("content", {})  # Then each receiver has signed for the records themselves.
    for org, signed in forms.items():
        if not is_chosen and not shown.intersection(signed if shown == {"rewritten"} else signed[:1]):
            if signed[0] == "offsets":
                print(f"  ONLY OFFSETS: {org} signed for offsets. Which content they had rests on the replicas and witnesses")
            else:
                print(f"  ANOTHER FORM: {org} signed for the batch before or after a rewrite, and not as it is shown")
        elif certified >= {sender, org}:
            print(f"  which bytes {sender} sent, and that {org} received them, rests on the keys of these two alone")
        has_read = is_chosen or any((event["level"], event["organisation"]) == ("checked", org) for event in story["events"])
        if sent["details"]["sealed"] and not has_read:
            print(f"  ONLY CIPHERTEXT: the batch is sealed, and the signature of {org} does not prove that it had the key")
    if story["txn_end_missing"]:
        print("  the batch is part of a TRANSACTION whose end is not shown")


def orderers(organisations: list[str], replicas: int) -> str:
    if len(organisations) > 1:
        return f"{len(organisations)} organisations together ({', '.join(organisations)})"
    return f"{organisations[0]} alone, on " + ("one node" if replicas == 1 else f"{replicas} of its own nodes")


def utc(time_ms: int) -> str:
    """Such as 2023-11-14T22:13:20.000Z. A ledger can have any number, and `datetime` ends with the year 9999."""
    cycles, rest_ms = divmod(time_ms, MS_PER_400_YEARS)
    time = datetime(1970, 1, 1, tzinfo=timezone.utc) + timedelta(milliseconds=rest_ms)
    return f"{time.year + 400 * cycles:04}-{time:%m-%dT%H:%M:%S}.{rest_ms % 1000:03}Z"


def place_in_time(event: Json) -> tuple[bool, int, bool]:
    """The sending comes first. Among equal times, the steps of a delivery come before what followed it."""
    return event["level"] != "sent", event["time_ms"], event["level"] not in ("retrieved", "received", "checked", "failed-check")


def print_text(proved: Iterator[Json]) -> None:
    for story in proved:
        print("Topic {topic}, partition {partition}, offsets {first_offset} to {last_offset}".format_map(story))
        for event in sorted(story["events"], key=place_in_time):
            print("  {level:16} {time}  {organisation}, signed by {signed_by}".format(time=utc(event["time_ms"]), **event))
        print_content(story)
        print_parties(story)
        warning = "" if story["fault_tolerant"] else " (NOT FAULT TOLERANT for offsets, order and times)"
        print(f"  sequenced by {', then by '.join(orderers(**each) for each in story['ordered_by'])}")
        print(f"  witnessed by {', '.join(story['witnesses'])}{warning}")
        for each in story["takeovers"]:
            without = "".join(f"; {org} was not waited for" for org in each["without"])
            print("  TAKEN OVER by {organisation} (node {node}), with a gap from offset {first_skipped_offset}".format_map(each) + without)
        for each in story["founded_anew"]:
            print(f"  the system ledger was RE-CREATED by {each['organisation']}, on the word of {', '.join(each['roots'])}")
        for each in story["time_set_back"]:
            print(f"  TIME SET BACK by {each['organisation']}, from {utc(each['from_ms'])} to {utc(each['to_ms'])}")
        if story["times_contradict"]:
            print("  TIMES CONTRADICT: an event is dated after a countersignature that covers it")
        for each in story["countersigned_by"]:
            print(f"  countersigned by {each['organisation']} (node {each['node']}) at {utc(each['time_ms'])}")
        if not story["countersigned_by"] and len(last := story["ordered_by"][-1]["organisations"]) == 1:
            print(f"  NOT COUNTERSIGNED: order and times rest on the word of {last[0]}")
        if not story["keys_certified"]:
            print("  KEYS NOT CERTIFIED: the replicas have named keys for which the receipt has no root's signature")
    print("The receipt is valid.")


def print_json(proved: Iterator[Json]) -> None:
    print('{"stories":[', end="")
    try:
        for number, story in enumerate(proved):
            print("," if number else "", json.dumps(story), sep="\n", end="")
    except Invalid as error:
        print(f'],"valid":false,"reason":"{error.reason}","message":{json.dumps(str(error))}}}')
        raise
    print('],"valid":true}')


def required_root(text: str) -> tuple[str, bytes]:
    org, _, fingerprint = text.partition("=")
    digits = re.sub(r"[\s:-]", "", fingerprint)
    if not re.fullmatch("[0-9a-fA-F]{64}", digits):
        raise argparse.ArgumentTypeError("write the organisation, `=` and the 64 hexadecimal digits of its root's fingerprint")
    return org.strip(), bytes.fromhex(digits)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path, help="the receipt")
    parser.add_argument("--genesis", type=Path, required=True, help="the network's genesis file")
    parser.add_argument("--json", action="store_true", help="print what `waybill receipt verify --json` prints")
    parser.add_argument("--file", type=Path, dest="sent", help="fail unless this is the file that was sent")
    parser.add_argument(
        "--require-root",
        type=required_root,
        action="append",
        default=[],
        metavar="ORG=FINGERPRINT",
        help="fail unless this organisation has signed, and only with keys that go back to this root",
    )
    arguments = parser.parse_args()
    try:
        genesis = Genesis(json.loads(arguments.genesis.read_text(encoding="utf-8-sig")))
        required = RequiredRoots(arguments.require_root, genesis.unsigned_founders() if arguments.require_root else {})
    except (OSError, ValueError, LookupError, TypeError, AttributeError, OverflowError) as error:
        parser.error(f"{arguments.genesis} is not a readable genesis file ({type(error).__name__}: {error})")
    try:
        with arguments.file.open("rb") as file:
            proved = stories(file, genesis, required)
            proved = compared(proved, arguments.sent) if arguments.sent else proved
            (print_json if arguments.json else print_text)(proved)
    except OSError as error:
        parser.error(str(error))
    except Invalid as error:
        verdict = "" if error.reason == "file" else f"{arguments.file} proves nothing: "
        print(f"{verdict}{error} ({error.reason})", file=sys.stderr)
        return 1
    if arguments.sent and not arguments.json:
        print(f"{arguments.sent} is the file that was sent.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
