"""boto3 uses each operation, on a topic whose name S3 would not allow."""

from datetime import timedelta
from hashlib import md5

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

S3, GLOBEX = client(**GIVEN["acme"]), client(**GIVEN["globex"])
BUCKET = "Lab_Results"


def at(name):
    return {"Bucket": BUCKET, "Key": name}


def begin(name, **options):
    return at(name) | {"UploadId": S3.create_multipart_upload(**at(name), **options)["UploadId"]}


def part(upload, number, body, **options):
    sent = S3.upload_part(**upload, PartNumber=number, Body=body, **options)
    return {"PartNumber": number} | {name: value for name, value in sent.items() if name != "ResponseMetadata"}


def paged(operation, expression, **options):
    pages = S3.get_paginator(operation).paginate(**options, PaginationConfig={"PageSize": 1})
    return [found for found in pages.search(expression) if found]


class Operations(Case):
    @classmethod
    def setUpClass(cls):
        S3.create_bucket(Bucket=BUCKET)

    def test_a_partner_reads_a_file_with_its_metadata_and_changes_nothing(self):
        described = {"ContentType": "text/csv", "ContentLanguage": "de", "Metadata": {"order": "7"}}
        S3.put_object(**at("shared"), Body=b"a,b", **described)
        got = eventually("the file", lambda: GLOBEX.get_object(**at("shared")))
        self.assertEqual({name: got[name] for name in described}, described)
        self.assertEqual((got["Body"].read(), got["ETag"]), (b"a,b", f'"{md5(b"a,b").hexdigest()}"'))
        GLOBEX.create_bucket(Bucket=BUCKET)
        self.refused("AccessDenied", GLOBEX.put_object, **at("shared"), Body=noise(300_000))
        self.refused("AccessDenied", GLOBEX.delete_object, **at("shared"))
        self.refused("AccessDenied", GLOBEX.delete_bucket, Bucket=BUCKET)
        self.refused("BucketNotEmpty", S3.delete_bucket, Bucket=BUCKET)

    def test_buckets_are_the_topics_of_files(self):
        self.assertEqual({BUCKET, "records"} & set(paged("list_buckets", "Buckets[].Name")), {BUCKET})
        self.assertIsNone(S3.get_bucket_location(Bucket=BUCKET)["LocationConstraint"])
        self.refused("BucketAlreadyExists", S3.create_bucket, Bucket="records")
        self.refused("InvalidBucketName", S3.create_bucket, Bucket="x" * 250)
        self.refused("NoSuchBucket", S3.list_objects_v2, Bucket="none")
        self.refused("NoSuchKey", S3.get_object, **at("none"))

    def test_ranges(self):
        data = noise(1_100_000)
        S3.put_object(**at("ranged"), Body=data)
        for asked, expected in {
            "1048570-1048580": data[1048570:1048581],
            "-3": data[-3:],
            "1099999-9999999": data[-1:],
        }.items():
            self.assertEqual(read(S3, **at("ranged"), Range=f"bytes={asked}"), expected)
        self.assertEqual(S3.head_object(**at("ranged"), Range="bytes=5-")["ContentRange"], "bytes 5-1099999/1100000")
        self.refused("InvalidRange", S3.get_object, **at("ranged"), Range="bytes=1100000-")
        self.refused("InvalidPartNumber", S3.get_object, **at("ranged"), PartNumber=2)

    def test_conditions(self):
        file = at("conditional")
        self.refused("NoSuchKey", S3.put_object, **file, IfMatch='"0"')
        etag = S3.put_object(**file, Body=b"1", IfNoneMatch="*")["ETag"]
        modified = S3.head_object(**file)["LastModified"]
        earlier = modified - timedelta(seconds=1)
        self.refused("304", S3.get_object, **file, IfNoneMatch=f'"0", {etag}')
        self.refused("304", S3.head_object, **file, IfModifiedSince=modified)
        self.refused("PreconditionFailed", S3.get_object, **file, IfUnmodifiedSince=earlier)
        self.refused("PreconditionFailed", S3.put_object, **file, IfNoneMatch="*")
        for operation in (S3.get_object, S3.put_object, S3.delete_object):
            self.refused("PreconditionFailed", operation, **file, IfMatch='"0"')
        self.assertEqual(read(S3, **file, IfMatch=etag, IfUnmodifiedSince=earlier), b"1")
        S3.delete_object(**file, IfMatch=etag)
        self.refused("404", S3.head_object, **file)
        S3.delete_object(**file)

    def test_listings_and_deleting_many(self):
        keys = ["l/", "l/ a+b%20<&> ", "l/../x", "l/d/1", "l/d/2", "l/é"]
        for key in keys:
            S3.put_object(**at(key))
        for operation in ("list_objects", "list_objects_v2"):
            self.assertEqual(paged(operation, "Contents[].Key", Bucket=BUCKET, Prefix="l/"), keys)
            found = paged(
                operation, "Contents[].Key || CommonPrefixes[].Prefix", Bucket=BUCKET, Prefix="l/", Delimiter="/"
            )
            self.assertEqual(found, [*keys[:2], "l/../", "l/d/", "l/é"])
        self.assertEqual(names(S3, BUCKET, Prefix="l/", StartAfter="l/d/1"), keys[4:])
        self.assertFalse(S3.list_objects_v2(Bucket=BUCKET, MaxKeys=0)["IsTruncated"])
        objects = [{"Key": keys[0], "ETag": '"0"'}] + [{"Key": key} for key in keys[1:]]
        deleted = S3.delete_objects(Bucket=BUCKET, Delete={"Objects": objects})
        self.assertEqual((deleted["Deleted"], deleted["Errors"][0]["Code"]), (objects[1:], "PreconditionFailed"))
        self.assertEqual(names(S3, BUCKET, Prefix="l/"), keys[:1])

    def test_parts_in_any_order_make_one_file_however_often_it_is_completed(self):
        upload, bodies = begin("parts"), {7: b"end", 5: b"left out", 2: noise(1_100_000)}
        outdated = part(upload, 2, b"first attempt")
        last, _, first = (part(upload, number, body) for number, body in bodies.items())
        self.assertEqual(paged("list_parts", "Parts[].Size", **upload), [1_100_000, 8, 3])
        self.refused("404", S3.head_object, **at("parts"))
        for code, parts in {"InvalidPartOrder": [last, first], "InvalidPart": [outdated], "MalformedXML": []}.items():
            self.refused(code, S3.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts})
        for _ in range(2):
            done = S3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [first, last]}, IfNoneMatch="*")
            self.assertEqual(done["ETag"], f'"{md5(md5(bodies[2]).digest() + md5(b"end").digest()).hexdigest()}-2"')
        self.refused("NoSuchUpload", S3.complete_multipart_upload, **upload, MultipartUpload={"Parts": [first]})
        self.refused("NoSuchUpload", S3.abort_multipart_upload, **upload)
        self.assertTrue(eventually("the file", lambda: read(GLOBEX, **at("parts"))) == bodies[2] + b"end")

    def test_uploads_are_listed_and_aborted(self):
        uploads = [begin(name) for name in ("u/a", "u/a", "u/d/1", "u/d/2")]
        both = "Uploads[].UploadId || CommonPrefixes[].Prefix"
        found = paged("list_multipart_uploads", both, Bucket=BUCKET, Prefix="u/", Delimiter="/")
        self.assertEqual(found, [uploads[0]["UploadId"], uploads[1]["UploadId"], "u/d/"])
        self.refused("NoSuchUpload", S3.list_parts, **uploads[0] | at("another"))
        self.refused("InvalidArgument", S3.upload_part, **uploads[0], PartNumber=10_001)
        S3.abort_multipart_upload(**uploads[0])
        self.refused("NoSuchUpload", S3.upload_part, **uploads[0], PartNumber=1)

    def test_checksums_of_parts_become_the_files(self):
        kinds = [(it, "FULL_OBJECT") for it in DIGESTS if "CRC" in it] + [
            (it, "COMPOSITE") for it in DIGESTS if "64" not in it
        ]
        for algorithm, kind in kinds:
            upload, field = begin("summed", ChecksumAlgorithm=algorithm, ChecksumType=kind), f"Checksum{algorithm}"
            parts = [
                part(upload, number, body, ChecksumAlgorithm=algorithm) for number, body in ((1, b"ab"), (2, b"c"))
            ]
            composite = checksum(algorithm, DIGESTS[algorithm](b"ab") + DIGESTS[algorithm](b"c")) + "-2"
            expected = composite if kind == "COMPOSITE" else checksum(algorithm, b"abc")
            S3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}, **{field: expected})
            got = S3.get_object(**at("summed"))
            self.assertEqual((got[field], got["ChecksumType"], got["Body"].read()), (expected, kind, b"abc"))

    def test_copies(self):
        source = at("source +?ü")
        etag = S3.put_object(**source, Body=b"0123456789", Metadata={"a": "1"})["ETag"]
        self.assertEqual(S3.copy_object(**at("copy"), CopySource=source)["CopyObjectResult"]["ETag"], etag)
        S3.copy_object(**source, CopySource=source, MetadataDirective="REPLACE", Metadata={"b": "2"})
        self.assertEqual([S3.head_object(**it)["Metadata"] for it in (at("copy"), source)], [{"a": "1"}, {"b": "2"}])
        self.refused("PreconditionFailed", S3.copy_object, **at("copy"), CopySource=source, CopySourceIfNoneMatch=etag)
        self.refused("PreconditionFailed", S3.copy_object, **at("copy"), CopySource=source, IfNoneMatch="*")
        upload = begin("copy")
        copy = upload | {"PartNumber": 1, "CopySource": source}
        self.refused("InvalidArgument", S3.upload_part_copy, **copy, CopySourceRange="bytes=2-10")
        etag = S3.upload_part_copy(**copy, CopySourceRange="bytes=2-4")["CopyPartResult"]["ETag"]
        S3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
        self.assertEqual(read(S3, **at("copy")), b"234")
