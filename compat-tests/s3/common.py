"""What the tests of the S3 endpoint share. `tests/files/s3.rs` starts the nodes, and describes them in GIVEN."""

import base64
import contextlib
import hashlib
import json
import os
import random
import time
import unittest

import boto3
from awscrt import checksums
from botocore.config import Config
from botocore.exceptions import ClientError

GIVEN = json.loads(os.environ["GIVEN"])
LIMIT_S = 90
DIGESTS = {
    "CRC32": lambda data: checksums.crc32(data).to_bytes(4),
    "CRC32C": lambda data: checksums.crc32c(data).to_bytes(4),
    "CRC64NVME": lambda data: checksums.crc64nvme(data).to_bytes(8),
    "SHA1": lambda data: hashlib.sha1(data).digest(),
    "SHA256": lambda data: hashlib.sha256(data).digest(),
}


def client(url, key, **config):
    return boto3.client(
        "s3",
        endpoint_url=url,
        aws_access_key_id=key["id"],
        aws_secret_access_key=key["secret"],
        verify=GIVEN.get("ca"),
        config=Config(**config),
    )


def noise(size):
    return random.Random(size).randbytes(size)


def checksum(algorithm, data):
    return base64.b64encode(DIGESTS[algorithm](data)).decode()


def eventually(what, ask):
    deadline = time.monotonic() + LIMIT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(ClientError, ConnectionRefusedError):
            if found := ask():
                return found
        time.sleep(0.1)
    raise AssertionError(f"waited in vain for {what}")


def names(s3, bucket, **options):
    return [file["Key"] for file in s3.list_objects_v2(Bucket=bucket, **options).get("Contents", [])]


def read(s3, **where):
    return s3.get_object(**where)["Body"].read()


class Case(unittest.TestCase):
    def refused(self, code, operation, **arguments):
        with self.assertRaises(ClientError) as caught:
            operation(**arguments)
        self.assertEqual(caught.exception.response["Error"]["Code"], code, caught.exception)
