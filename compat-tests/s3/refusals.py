"""Damaged bodies, presigned URLs, browsers, and what is not supported. The story looks for these files' names in the log."""

import base64
import contextlib
import http.client
import re
import socket
from hashlib import sha256

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from common import (
    DIGESTS,
    GIVEN,
    LIMIT_S,
    Case,
    checksum,
    client,
    eventually,
    names,
    noise,
    read,
)

URL, KEY = GIVEN["acme"]["url"], GIVEN["acme"]["key"]
S3, V4 = client(URL, KEY), client(URL, KEY, signature_version="s3v4")
FILE, PATH = {"Bucket": "guards", "Key": "hush-hush"}, "/guards/hush-hush"
SIGNER = SigV4Auth(Credentials(KEY["id"], KEY["secret"]), "s3", "us-east-1")


def connect():
    return contextlib.closing(http.client.HTTPConnection(URL.removeprefix("http://"), timeout=LIMIT_S))


def ask(method, path, body=None, headers=None):
    """Returns the error's code, or else the status."""
    with connect() as connection:
        connection.request(method, path.removeprefix(URL), body, headers or {})
        response = connection.getresponse()
        code = re.search(rb"<Code>(\w+)", response.read())
        return code[1].decode() if code else response.status


def signed(payload, headers):
    request = AWSRequest("PUT", URL + PATH, headers | {"X-Amz-Content-SHA256": payload})
    SIGNER.add_auth(request)
    return request


def signed_chunks(*chunks):
    """Frames a body as the SDK for Java does without TLS."""
    request = signed("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", {"x-amz-decoded-content-length": str(sum(map(len, chunks)))})
    signature, framed = request.headers["Authorization"][-64:], []
    start = ["AWS4-HMAC-SHA256-PAYLOAD", request.context["timestamp"], SIGNER.credential_scope(request)]
    for chunk in (*chunks, b""):
        signature = SIGNER.signature(
            "\n".join([*start, signature, sha256().hexdigest(), sha256(chunk).hexdigest()]), request
        )
        framed.append(f"{len(chunk):x};chunk-signature={signature}\r\n".encode() + chunk + b"\r\n")
    return framed, dict(request.headers)


class Refusals(Case):
    def setUp(self):
        S3.create_bucket(Bucket="guards")
        S3.delete_object(**FILE)

    def test_a_body_that_fails_a_checksum_is_no_file(self):
        for algorithm in DIGESTS:
            self.assertEqual(
                ask("PUT", PATH, b"a", {f"x-amz-checksum-{algorithm}": checksum(algorithm, b"b")}), "BadDigest"
            )
        self.assertEqual(ask("PUT", PATH, b"a", {"Content-MD5": base64.b64encode(bytes(16))}), "BadDigest")
        self.assertEqual(ask("PUT", PATH, b"a", {"Content-MD5": "short"}), "InvalidDigest")
        for body in (b"a", b""):
            self.assertEqual(ask("PUT", PATH, body, dict(signed("0" * 64, {}).headers)), "XAmzContentSHA256Mismatch")
        self.assertEqual(names(S3, "guards"), [])

    def test_a_truncated_body_is_no_file(self):
        with connect() as connection:
            connection.request("PUT", PATH, noise(1_200_000), {"Content-Length": "1200001"})
            connection.sock.shutdown(socket.SHUT_WR)
            with contextlib.suppress(ConnectionError):
                self.assertEqual(connection.getresponse().status, 400)
        self.assertEqual(names(S3, "guards"), [])

    def test_chunks_make_a_file_only_if_all_are_there_and_right(self):
        trailed = {"x-amz-decoded-content-length": "2", "x-amz-trailer": "x-amz-checksum-crc32"}
        self.assertEqual(ask("PUT", PATH, b"2\r\nab\r\n", trailed), "IncompleteBody")
        self.assertEqual(ask("PUT", PATH, b"2\r\nab\r\n0\r\n\r\n", trailed), "IncompleteBody")
        self.assertEqual(
            ask("PUT", PATH, b"2\r\nab\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n", trailed), "BadDigest"
        )
        framed, headers = signed_chunks(bytes(5 << 20))
        self.assertEqual(ask("PUT", PATH, b"".join(framed), headers), "MaxMessageLengthExceeded")
        framed, headers = signed_chunks(b"one", b"two")
        self.assertEqual(ask("PUT", PATH, framed[0], headers), "IncompleteBody")
        self.assertEqual(ask("PUT", PATH, b"".join(framed).replace(b"two", b"six"), headers), "SignatureDoesNotMatch")
        self.assertEqual(names(S3, "guards"), [])
        self.assertEqual((ask("PUT", PATH, b"".join(framed), headers), read(S3, **FILE)), (200, b"onetwo"))

    def test_a_presigned_url_does_only_what_was_signed(self):
        for signer, added in ((S3, "SignatureDoesNotMatch"), (V4, "AccessDenied")):
            put, get = (signer.generate_presigned_url(operation, FILE) for operation in ("put_object", "get_object"))
            self.assertEqual(ask("PUT", put, b"a"), 200)
            self.assertEqual(ask("GET", get, headers={"Sec-Fetch-Site": "cross-site"}), 200)
            self.assertEqual(ask("DELETE", get), "SignatureDoesNotMatch")
            self.assertEqual(ask("PUT", put, headers={"x-amz-copy-source": PATH}), added)
            brief = signer.generate_presigned_url("get_object", FILE, 1)
            eventually("its expiry", lambda url=brief: ask("GET", url) == "AccessDenied")
        self.assertEqual(
            ask("GET", V4.generate_presigned_url("get_object", FILE, 10**6)), "AuthorizationQueryParametersError"
        )
        twice = S3.generate_presigned_url("get_object", FILE) + "&tagging&tagging"
        self.assertEqual(ask("GET", twice), "InvalidArgument")
        self.refused("InvalidAccessKeyId", client(URL, KEY | {"id": "WB0"}).list_buckets)

    def test_web_pages_are_not_let_in_and_a_file_is_not_shown_as_one(self):
        anonymous = client(URL, {"id": "anonymous", "secret": "anonymous"})
        anonymous.put_object(**FILE, Body=b"<h1>", ContentType="text/html", ContentDisposition="inline")
        for headers in (
            {"Origin": "null"},
            {"Sec-Fetch-Site": "same-site"},
            {"Host": "site.example", "User-Agent": "Mozilla/5.0"},
        ):
            for url in (PATH, anonymous.generate_presigned_url("get_object", FILE)):
                self.assertEqual(ask("GET", url, headers=headers), "AccessDenied")
        with connect() as connection:
            connection.request("GET", PATH, headers={"Accept": "text/html", "Sec-Fetch-Site": "none"})
            headers = connection.getresponse().headers
        self.assertEqual((headers["Content-Disposition"], headers["X-Content-Type-Options"]), ("attachment", "nosniff"))
        self.assertIn("sandbox", headers["Content-Security-Policy"])

    def test_what_is_not_supported_is_refused_and_not_ignored(self):
        for option in (
            {"ServerSideEncryption": "AES256"},
            {"WriteOffsetBytes": 1},
            {"ACL": "public-read"},
            {"Tagging": "a=b"},
        ):
            self.refused("NotImplemented", S3.put_object, **FILE, **option)
        self.refused("MetadataTooLarge", S3.put_object, **FILE, Metadata={"a": "b" * 2048})
        self.refused("NoSuchVersion", S3.delete_object, **FILE, VersionId="3")
        self.assertEqual(ask("PUT", PATH + "%0A"), "InvalidArgument")
        self.assertEqual(ask("PUT", PATH + "?renameObject"), "NotImplemented")
        self.assertEqual(ask("GET", PATH + "?part&partNumber=1&uploadId=1"), "NotImplemented")
        self.assertEqual(ask("DELETE", "/guards?metadataConfiguration"), "NotImplemented")
        self.assertEqual(
            ask("POST", "/guards", b"-", {"Content-Type": "multipart/form-data; boundary=a"}), "NotImplemented"
        )
        self.assertEqual(ask("POST", "/guards?delete", b"<Delete><Object><Key>hush-hush"), "MalformedXML")
        self.assertEqual(names(S3, "guards"), [])
