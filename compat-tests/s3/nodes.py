"""boto3 at three nodes of one organisation, over TLS."""

import time
from concurrent.futures import ThreadPoolExecutor

from botocore.exceptions import ClientError
from common import (
    DIGESTS,
    GIVEN,
    Case,
    checksum,
    client,
    eventually,
    names,
    noise,
    read,
)

NODES = [client(url, GIVEN["alice"]) for url in GIVEN["urls"]]
BOB, CAROL = (client(GIVEN["urls"][0], GIVEN[user]) for user in ("bob", "carol"))


def at(name):
    return {"Bucket": "shared", "Key": name}


def race(turn, condition):
    """Two writers at each node. Returns the body and ETag of those that win."""

    def write(writer):
        body = f"{turn} {writer}".encode()
        try:
            return body, NODES[writer % 3].put_object(**at("lock"), Body=body, **condition)["ETag"]
        except ClientError as error:
            if error.response["Error"]["Code"] != "PreconditionFailed":
                raise
            return None

    with ThreadPoolExecutor(6) as pool:
        return [won for won in pool.map(write, range(6)) if won]


class Nodes(Case):
    @classmethod
    def setUpClass(cls):
        NODES[0].create_bucket(Bucket="shared")
        eventually("the bucket", lambda: [node.head_bucket(Bucket="shared") for node in NODES])

    def test_one_of_racing_conditional_writes_wins_and_every_node_reads_it(self):
        condition = {"IfNoneMatch": "*"}
        for turn in range(6):
            [(body, etag)] = race(turn, condition)
            self.assertEqual([read(node, **at("lock")) for node in NODES], [body] * 3)
            condition = {"IfMatch": etag}
            if turn % 3 == 2:
                NODES[1].delete_object(**at("lock"), **condition)
                self.assertEqual(names(NODES[2], "shared", Prefix="lock"), [])
                condition = {"IfNoneMatch": "*"}

    def test_an_upload_moves_between_nodes_and_all_may_complete_it_at_once(self):
        upload = at("moving") | {"UploadId": NODES[0].create_multipart_upload(**at("moving"))["UploadId"]}
        parts = [
            {"PartNumber": n, "ETag": NODES[n].upload_part(**upload, PartNumber=n, Body=noise(n << 20))["ETag"]}
            for n in (1, 2)
        ]
        with ThreadPoolExecutor(3) as pool:
            done = pool.map(
                lambda node: node.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}), NODES
            )
            self.assertEqual(len({answer["ETag"] for answer in done}), 1)
        self.assertTrue(read(NODES[0], **at("moving")) == noise(1 << 20) + noise(2 << 20))

    def test_checksums_come_as_trailers(self):
        s3, trailers = client(GIVEN["urls"][0], GIVEN["alice"]), set()
        s3.meta.events.register("before-send", lambda request, **_: trailers.add(request.headers["X-Amz-Trailer"]))
        for size, algorithm in enumerate(DIGESTS):
            data = noise(size * 50_000)
            s3.put_object(**at("summed"), Body=data, ChecksumAlgorithm=algorithm)
            got = NODES[1].get_object(**at("summed"))
            self.assertEqual(
                (got[f"Checksum{algorithm}"], got.get("ContentEncoding")), (checksum(algorithm, data), None)
            )
            self.assertTrue(got["Body"].read() == data)
        self.assertEqual(len(trailers), len(DIGESTS))

    def test_acls_are_those_of_the_keys_user(self):
        alice, file = NODES[0], {"Bucket": "guarded", "Key": "a"}
        alice.put_object(**file, Body=b"a")
        self.assertEqual((alice.head_object(**file)["ContentLength"], read(BOB, **file)), (1, b"a"))
        self.refused("AccessDenied", alice.get_object, **file)
        self.refused("AccessDenied", alice.list_objects_v2, Bucket="guarded")
        self.refused("AccessDenied", alice.copy_object, **at("copied"), CopySource=file)
        self.refused("AccessDenied", alice.delete_bucket, Bucket="guarded")
        for operation in (BOB.put_object, BOB.delete_object, BOB.create_multipart_upload, CAROL.get_object):
            self.refused("AccessDenied", operation, **file)
        self.assertEqual([bucket["Name"] for bucket in CAROL.list_buckets()["Buckets"]], ["shared"])

    def test_a_quota_slows_a_copy_whose_client_is_kept_waiting(self):
        etag, start = NODES[0].put_object(**at("slow"), Body=noise(130_000))["ETag"], time.monotonic()
        copied = CAROL.copy_object(**at("slower"), CopySource=at("slow"))
        self.assertGreater(time.monotonic() - start, 10)
        self.assertEqual(copied["ResponseMetadata"]["HTTPHeaders"]["transfer-encoding"], "chunked")
        self.assertEqual(copied["CopyObjectResult"]["ETag"], etag)
