"""What a client sends is checked, kept and returned: in any script, by curl, and in presigned URLs."""

import base64
import subprocess
from email.header import decode_header, make_header
from hashlib import md5, sha256
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from common import (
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
from refusals import KEY, S3, URL, ask, connect

GLOBEX = client(**GIVEN["globex"])
CREDENTIALS = Credentials(KEY["id"], KEY["secret"])
FILE = {"Bucket": "faithful", "Key": "Счёт/請求書 🧾"}
PATH = "/faithful/" + quote(FILE["Key"])
DISPOSITION = 'attachment; filename="請求書.pdf"'
WRONG_CRC = {"x-amz-checksum-crc32": checksum("CRC32", b"other")}
WRONG_MD5 = {"Content-MD5": base64.b64encode(md5(b"other").digest()).decode()}
WRONG_SHA = {"x-amz-content-sha256": sha256(b"other").hexdigest()}


def curl_command(path, *headers):
    login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY['id']}:{KEY['secret']}"]
    return ["curl", "-sS", *login, *(f"-H{header}" for header in headers), "-T", "-", URL + path]


def curl(path, body, *headers):
    """Uploads from a pipe, and returns the error's code if there is one."""
    answer = subprocess.check_output(curl_command(path, *headers), input=body, timeout=LIMIT_S)
    return ElementTree.fromstring(answer).findtext("Code") if answer else None


def get(path, headers=None):
    with connect() as connection:
        connection.request("GET", path, headers=headers or {})
        response = connection.getresponse()
        return response.headers, response.read()


def presigned(parameters):
    """Puts headers into the query, as the SDKs for JavaScript and Go do."""
    request = AWSRequest("PUT", f"{URL}{PATH}?{urlencode(parameters, quote_via=quote)}")
    S3SigV4QueryAuth(CREDENTIALS, "s3", "us-east-1").add_auth(request)
    return request.url


def utf8(header):
    """Python reads headers as Latin-1."""
    return header.encode("latin-1").decode()


def part_list(body):
    part = f'<Part><PartNumber>1</PartNumber><ETag>"{md5(body).hexdigest()}"</ETag></Part>'
    return f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"


class Fidelity(Case):
    def setUp(self):
        S3.create_bucket(Bucket="faithful")
        S3.delete_object(**FILE)

    def test_curl_uploads_from_a_pipe(self):
        for body in (noise(5_000_000), b""):
            self.assertIsNone(curl(PATH, body))
            self.assertTrue(read(S3, **FILE) == body)
        digest = f"x-amz-content-sha256: {sha256(b'abc').hexdigest()}"
        self.assertIsNone(curl(PATH, b"abc", digest))
        self.assertEqual(curl(PATH, b"ab", digest), "XAmzContentSHA256Mismatch")
        self.assertEqual(read(S3, **FILE), b"abc")

    def test_a_killed_curl_leaves_no_file(self):
        def is_open():
            return S3.list_multipart_uploads(Bucket="faithful", Prefix="killed").get("Uploads")

        with subprocess.Popen(curl_command("/faithful/killed"), stdin=subprocess.PIPE) as process:
            try:
                process.stdin.write(noise(5_000_000))
                process.stdin.flush()
                eventually("the upload's start", is_open)
            finally:
                process.kill()
        eventually("the upload's end", lambda: not is_open())
        self.assertEqual(names(S3, "faithful", Prefix="killed"), [])

    def test_metadata_in_any_script_reaches_a_partner(self):
        self.assertIsNone(curl(PATH + "2", b"a", "x-amz-meta-town: Köln 東京", f"Content-Disposition: {DISPOSITION}"))
        got = eventually("the file", lambda: GLOBEX.head_object(Bucket="faithful", Key=FILE["Key"] + "2"))
        self.assertEqual(str(make_header(decode_header(got["Metadata"]["town"]))), "Köln 東京")
        self.assertEqual(utf8(got["ContentDisposition"]), DISPOSITION)
        for_browser, _ = get(PATH + "2", {"Accept": "text/html"})
        self.assertEqual(utf8(for_browser["Content-Disposition"]), DISPOSITION)

    def test_a_download_can_get_a_name_in_any_script(self):
        S3.put_object(**FILE, ContentDisposition="inline")
        for operation in (S3.get_object, S3.head_object):
            got = operation(**FILE, ResponseContentDisposition=DISPOSITION)
            self.assertEqual(utf8(got["ContentDisposition"]), DISPOSITION)

    def test_repeated_and_unusual_headers_are_kept(self):
        unusual = {"Expires": "0", "x-amz-website-redirect-location": "/a", "x-amz-meta-b": "=?what?="}
        self.assertEqual(ask("PUT", PATH, b"a", unusual | {"x-amz-meta-a": "1", "X-Amz-Meta-A": "2"}), 200)
        headers, _ = get(PATH)
        self.assertEqual({name: headers[name] for name in unusual}, unusual)
        self.assertEqual(headers["x-amz-meta-a"], "1,2")

    def test_metadata_and_checksums_in_a_presigned_url_count(self):
        for wrong in (WRONG_CRC, WRONG_MD5):
            self.assertEqual(ask("PUT", presigned(wrong), b"a"), "BadDigest")
        self.assertEqual(ask("PUT", presigned({"x-amz-tagging": "a=b"}), b"a"), "NotImplemented")
        metadata = {"order": "7", "note": ""}
        version_4 = presigned({f"x-amz-meta-{name}": value for name, value in metadata.items()})
        version_2 = S3.generate_presigned_url("put_object", FILE | {"Metadata": metadata})
        for url in (version_4, version_2):
            self.assertEqual(ask("PUT", url, b"a"), 200)
            self.assertEqual(S3.head_object(**FILE)["Metadata"], metadata)
            for added in ("&x-amz-meta-more=1", "&x-amz-copy-source=faithful/a"):
                self.assertEqual(ask("PUT", url + added, b"a"), "SignatureDoesNotMatch")

    def test_a_url_from_the_sdk_for_javascript_takes_any_body(self):
        url = presigned({"x-amz-checksum-crc32": "AAAAAA==", "x-amz-sdk-checksum-algorithm": "CRC32"})
        self.assertEqual(ask("PUT", url, b"a"), 200)
        self.assertEqual(S3.head_object(**FILE, ChecksumMode="ENABLED")["ChecksumCRC32"], checksum("CRC32", b"a"))

    def test_a_checksum_in_an_http_trailer_counts(self):
        headers = {"Transfer-Encoding": "chunked", "Trailer": "x-amz-checksum-crc32"}
        for summed, outcome in ((b"b", "BadDigest"), (b"a", 200)):
            body = f"1\r\na\r\n0\r\nx-amz-checksum-crc32: {checksum('CRC32', summed)}\r\n\r\n"
            self.assertEqual(ask("PUT", PATH, body, headers), outcome)

    def test_a_damaged_list_deletes_nothing(self):
        S3.put_object(**FILE, Body=b"a")
        body = f"<Delete><Object><Key>{FILE['Key']}</Key></Object></Delete>".encode()
        for wrong in (WRONG_CRC, WRONG_MD5):
            self.assertEqual(ask("POST", "/faithful?delete", body, wrong), "BadDigest")
            request = AWSRequest("POST", URL + "/faithful?delete", wrong, body)
            S3SigV4Auth(CREDENTIALS, "s3", "us-east-1").add_auth(request)
            self.assertEqual(ask("POST", request.url, body, dict(request.headers)), "BadDigest")
        self.assertEqual(ask("POST", request.url, body + b" ", dict(request.headers)), "XAmzContentSHA256Mismatch")
        self.assertEqual(ask("POST", "/faithful?delete", body, WRONG_SHA), "XAmzContentSHA256Mismatch")
        self.assertEqual(read(S3, **FILE), b"a")

    def test_a_copy_checks_its_checksum_and_keeps_added_metadata(self):
        S3.put_object(**FILE, Body=b"a", ContentType="text/csv", Metadata={"a": "1", "b": "1"})
        copy = {"x-amz-copy-source": f"faithful/{FILE['Key']}".encode()}
        for wrong in (WRONG_CRC, WRONG_MD5):
            self.assertEqual(ask("PUT", PATH, headers=copy | wrong), "BadDigest")
        self.assertEqual(ask("PUT", PATH, headers=copy | {"x-amz-meta-b": "2", "Content-Type": "text/xml"}), 200)
        got = S3.head_object(**FILE)
        self.assertEqual((got["Metadata"], got["ContentType"]), ({"a": "1", "b": "2"}, "text/csv"))

    def test_no_step_of_an_upload_in_parts_ignores_what_it_is_sent(self):
        for wrong in (WRONG_CRC, WRONG_MD5):
            self.assertEqual(ask("POST", PATH + "?uploads", headers=wrong), "InvalidRequest")
        described = {"ContentDisposition": DISPOSITION, "Metadata": {"a": "1"}}
        begun = S3.create_multipart_upload(**FILE, **described, ChecksumAlgorithm="CRC32")
        self.assertEqual((begun["ChecksumAlgorithm"], begun["ChecksumType"]), ("CRC32", "COMPOSITE"))

        upload = f"{PATH}?uploadId={begun['UploadId']}"
        self.assertEqual(curl(upload + "&partNumber=1", b"a", "x-amz-meta-a: 2"), "InvalidArgument")
        self.assertIsNone(curl(upload + "&partNumber=1", b"a", "x-amz-meta-a: 1"))

        self.assertEqual(ask("POST", upload, part_list(b"a"), WRONG_MD5), "BadDigest")
        self.assertEqual(ask("POST", upload, part_list(b"a"), {"x-amz-meta-b": "2"}), 200)
        self.assertEqual(ask("POST", upload, part_list(b"a"), WRONG_CRC), "BadDigest")
        got = S3.head_object(**FILE)
        self.assertEqual((got["Metadata"], utf8(got["ContentDisposition"])), ({"a": "1", "b": "2"}, DISPOSITION))

    def test_a_listing_is_well_formed_and_continues_after_any_name(self):
        keys = ["odd/\ufffe", "odd/\uffff", "odd/🧾"]
        for key in keys:
            S3.put_object(Bucket="faithful", Key=key)
        self.assertEqual(names(S3, "faithful", Prefix="odd/"), keys)
        marker = ""
        for shown in ("odd/\ufffdFFFE", "odd/\ufffdFFFF", "odd/🧾"):
            _, page = get(f"/faithful?prefix=odd/&delimiter=%01&max-keys=1&marker={quote(marker)}")
            marker = ElementTree.fromstring(page).findtext("{*}Contents/{*}Key")
            self.assertEqual(marker, shown)

    def test_a_control_character_is_no_internal_error(self):
        for path, code in (("/faithful?max-keys=%01", "InvalidArgument"), ("/?prefix=%01", None)):
            self.assertEqual(ElementTree.fromstring(get(path)[1]).findtext("Code"), code)

    def test_a_file_of_xml_is_returned_untouched(self):
        body = b"<Error>\r\x01\xff</Error>"
        S3.put_object(**FILE, Body=body, ContentType="application/xml")
        self.assertEqual(read(S3, **FILE), body)

    def test_every_answer_has_an_id_of_its_own(self):
        ids = [operation(**FILE)["ResponseMetadata"]["RequestId"] for operation in (S3.put_object, S3.get_object)]
        for path in ("/none/a", "/faithful?max-keys=%01", "/%FF", "/faithful?x-amz-meta-%01=", PATH):
            headers, error = get(path, {"Range": "bytes=5-"})
            ids.append(headers["x-amz-request-id"])
            self.assertEqual(ElementTree.fromstring(error).findtext("RequestId"), ids[-1])
            self.assertEqual(headers["Content-Type"], "application/xml")
        self.assertEqual(len(set(ids)), len(ids))
