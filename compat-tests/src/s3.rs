//! Creates access keys for the S3 endpoint, and runs the S3 clients of `compat-tests/s3`.

use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;
use serde_json::Value;

use crate::organisations::{Organisations, free_port};
use crate::wait::LIMIT;
use crate::{binary, command, conda, http};

const PACKAGES: &str = include_str!("../s3/packages.txt");

/// An access key.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Key {
    /// Its id.
    pub id: String,
    /// Its secret.
    pub secret: String,
}

impl Key {
    /// Creates one at a Kafka listener that needs no login.
    pub fn create(kafka: &str, user: &str) -> Self {
        let words = ["s3", "key", "create", "--json", "--user", user, "--bootstrap-server", kafka];
        let created = command::run(&mut binary::command(&words), b"", LIMIT).expect_success("a new key");
        serde_json::from_slice(&created.stdout).expect("a key")
    }

    /// The status of a presigned request for the buckets, over plain HTTP.
    pub fn status_at(&self, endpoint: &str) -> Option<u16> {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, self.secret.as_bytes());
        let expires = u32::MAX;
        let signature = BASE64_STANDARD.encode(hmac::sign(&key, format!("GET\n\n\n{expires}\n/").as_bytes()));
        let path =
            format!("/?AWSAccessKeyId={}&Expires={expires}&Signature={}", self.id, signature.replace('+', "%2B"));
        http::get(endpoint, &path).map(|(status, _)| status)
    }
}

/// Gives a node an endpoint with these further settings, and returns its address.
pub fn configure(organisations: &Organisations, name: &str, lines: &str) -> String {
    let address = format!("127.0.0.1:{}", free_port());
    organisations.configure(name, &format!("s3.listener = '{address}'\n{lines}"));
    address
}

/// Installs aws-cli, boto3, curl, DuckDB and rclone from conda-forge, once. Returns the folder of their programs.
pub fn installed() -> PathBuf {
    conda::installed("s3", PACKAGES)
}

/// Runs the tests of one Python module. They get `given`, and none of this machine's settings or credentials.
pub fn run(module: &str, given: &Value) {
    let programs = installed();
    let home = tempfile::tempdir().expect("a directory");
    let mut python = Command::new(programs.join("python"));
    python.args(["-B", "-m", "unittest", "--durations", "5", module]).current_dir(&home).env_clear();
    python.env("PATH", format!("{}:/usr/bin:/bin", programs.display())).env("HOME", home.path());
    python.env("PYTHONPATH", Path::new(env!("CARGO_MANIFEST_DIR")).join("s3")).env("GIVEN", given.to_string());
    python.envs([("AWS_EC2_METADATA_DISABLED", "true"), ("AWS_DEFAULT_REGION", "us-east-1"), ("LANG", "C.UTF-8")]);
    println!("{}", command::run(&mut python, b"", 6 * LIMIT).expect_success(module).stderr);
}
