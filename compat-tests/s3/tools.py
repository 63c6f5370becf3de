"""aws-cli, rclone and DuckDB write at acme, and read at globex."""

import os
import subprocess
import sys
import urllib.request
from pathlib import Path

import duckdb
from common import GIVEN, LIMIT_S, Case, client, eventually, names, noise

GLOBEX = client(**GIVEN["globex"])
TREE = {"empty": b"", "a b+c/ü &%41=.txt": b"odd", "large": noise(8_400_000)}
RCLONE = {
    f"RCLONE_CONFIG_{org.upper()}_{name}": value
    for org in ("acme", "globex")
    for name, value in {
        "TYPE": "s3",
        "PROVIDER": "Other",
        "ENDPOINT": GIVEN[org]["url"],
        "ACCESS_KEY_ID": GIVEN[org]["key"]["id"],
        "SECRET_ACCESS_KEY": GIVEN[org]["key"]["secret"],
    }.items()
}


def run(line, stdin="", **variables):
    env = os.environ | RCLONE | variables
    ended = subprocess.run(
        line.split(), input=stdin, env=env, text=True, capture_output=True, timeout=LIMIT_S, check=False
    )
    assert ended.returncode == 0 and "ERROR" not in ended.stderr, f"{line}: {ended.stderr}"
    return ended.stdout


def aws(org, line):
    url, key = GIVEN[org]["url"], GIVEN[org]["key"]
    return run(f"aws --endpoint-url {url} s3 {line}", AWS_ACCESS_KEY_ID=key["id"], AWS_SECRET_ACCESS_KEY=key["secret"])


def tree(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in Path(root).rglob("*") if path.is_file()}


def arrive(bucket, expected):
    eventually(f"the files of {bucket}", lambda: names(GLOBEX, bucket) == sorted(expected))


def database(org):
    url, key = GIVEN[org]["url"], GIVEN[org]["key"]
    # conda-forge builds the extension, so it lacks DuckDB's signature.
    connection = duckdb.connect(config={"autoinstall_known_extensions": False, "allow_unsigned_extensions": True})
    connection.load_extension(str(next(Path(sys.prefix, "duckdb").rglob("httpfs.duckdb_extension"))))
    connection.sql(f"""CREATE SECRET (TYPE s3, KEY_ID '{key["id"]}', SECRET '{key["secret"]}',
        ENDPOINT '{url.removeprefix("http://")}', URL_STYLE 'path', USE_SSL false)""")
    return connection


class Tools(Case):
    @classmethod
    def setUpClass(cls):
        for name, content in TREE.items():
            Path("out", name).parent.mkdir(parents=True, exist_ok=True)
            Path("out", name).write_bytes(content)

    def test_aws_cli(self):
        aws("acme", "mb s3://cli --no-sign-request")
        aws("acme", "sync out s3://cli")
        aws("acme", "mv s3://cli/large s3://cli/moved")
        moved = {name.replace("large", "moved"): content for name, content in TREE.items()}
        arrive("cli", moved)
        aws("globex", "sync s3://cli by-cli")
        self.assertTrue(tree("by-cli") == moved)
        with urllib.request.urlopen(aws("globex", "presign s3://cli/empty").strip()) as response:
            self.assertEqual(response.read(), b"")
        aws("acme", "rb --force s3://cli")
        self.refused("404", client(**GIVEN["acme"]).head_bucket, Bucket="cli")

    def test_rclone(self):
        run("rclone copy out acme:rclone --s3-upload-cutoff 5M")
        arrive("rclone", TREE)
        run("rclone check out globex:rclone")
        run("rclone copy globex:rclone by-rclone")
        self.assertTrue(tree("by-rclone") == TREE)
        self.assertEqual(Path("by-rclone/large").stat().st_mtime_ns, Path("out/large").stat().st_mtime_ns)
        run("rclone purge acme:rclone")

    def test_duckdb(self):
        client(**GIVEN["acme"]).create_bucket(Bucket="lake")
        rows = "SELECT range AS n, range % 2 AS half FROM range(100000)"
        database("acme").sql(f"COPY ({rows}) TO 's3://lake/numbers' (FORMAT parquet, PARTITION_BY half)")
        arrive("lake", [f"numbers/half={half}/data_0.parquet" for half in (0, 1)])
        sums = database("globex").sql("SELECT sum(n) FROM 's3://lake/numbers/*/*.parquet' GROUP BY half ORDER BY half")
        self.assertEqual(sums.fetchall(), [(sum(range(half, 100000, 2)),) for half in (0, 1)])
