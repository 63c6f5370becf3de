//! Runs Apicurio as a company's schema registry, and Confluent's serialisers and deserialisers. They need Maven,
//! Java, Python and npm.

use std::path::PathBuf;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

use crate::client::{Installed, JAVA_OPTIONS, Toolchain};
use crate::harness::{BackgroundProcess, Harness};
use crate::organisations::{Organisations, free_port};
use crate::wait::{LIMIT, eventually};
use crate::{command, http};

/// Where Apicurio serves Confluent's API.
const API: &str = "/apis/ccompat/v7";

/// Apicurio Registry, with its schemas in memory. It gives out ids from 1, and is killed when dropped.
#[derive(Debug)]
pub struct Apicurio {
    running: BackgroundProcess,
    address: String,
}

impl Apicurio {
    /// Starts it. Only [`Self::register`] and [`Self::wait_until_ready`] wait for it.
    pub fn spawn() -> Self {
        let port = free_port();
        let files = Harness::new();
        let (mut java, jar) = Self::java(port);
        java.arg(format!("-Djava.io.tmpdir={}", files.path().display())).arg("-jar").arg(jar);
        Apicurio { running: files.start("apicurio.log", &mut java), address: format!("127.0.0.1:{port}") }
    }

    /// A JVM with the options for this port, and the jar to give it. Apicurio is installed on first use.
    pub fn java(port: u16) -> (Command, PathBuf) {
        let installed = Installed::new("apicurio", "apicurio", Toolchain::Java, None).expect("Apicurio is installed");
        let mut java = Command::new("java");
        java.args(JAVA_OPTIONS).arg("-Dquarkus.http.host=127.0.0.1").arg(format!("-Dquarkus.http.port={port}"));
        java.args(["-Dquarkus.management.host=127.0.0.1", "-Dquarkus.management.port=0"]).env_remove("LD_LIBRARY_PATH");
        (java, installed.folder().join("target/dependency/quarkus-run.jar"))
    }

    /// Waits until it answers.
    pub fn wait_until_ready(&self) {
        let asked = || http::get(&self.address, &format!("{API}/subjects")).filter(|(status, _)| *status == 200);
        eventually("Apicurio is ready", LIMIT, asked);
    }

    /// For `schema.registry.url`.
    pub fn url(&self) -> String {
        format!("http://{}{API}", self.address)
    }

    /// Adds a version to a subject, and returns its id. `kind` is `AVRO`, `JSON` or `PROTOBUF`; a reference is a name,
    /// a subject and a version.
    #[track_caller]
    pub fn register(&self, subject: &str, kind: &str, schema: &str, references: &[(&str, &str, u32)]) -> u32 {
        self.wait_until_ready();
        let reference = |(name, subject, version): &(&str, &str, u32)| json!({"name": name, "subject": subject, "version": version});
        let request = json!({"schemaType": kind, "schema": schema, "references": Value::from_iter(references.iter().map(reference))});
        let path = format!("{API}/subjects/{subject}/versions");
        let (status, answer) = http::post(&self.address, &path, &request.to_string()).expect("an answer");
        assert_eq!(status, 200, "{answer}");
        serde_json::from_value(serde_json::from_str::<Value>(&answer).expect("JSON")["id"].take()).expect("an id")
    }

    /// Suspends it: connections are accepted, and get no answer.
    pub fn hang(&self) {
        self.running.hang();
    }

    /// Resumes it.
    pub fn wake(&self) {
        self.running.wake();
    }
}

/// Installs Apicurio and Confluent's libraries ahead of their first use.
pub fn install() {
    for (name, toolchain) in
        [("apicurio", Toolchain::Java), ("schemas-python", Toolchain::Python), ("schemas-js", Toolchain::Node)]
    {
        Installed::new(name, name, toolchain, None).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

/// The lines with which a node's `schema.listener` speaks plain HTTP, and needs no login.
pub const OPEN: &str = "schema.tls.enable = false\nschema.anonymous.enable = true";

/// Gives a node a `schema.listener` and these further lines, for its next start. Returns the listener's `host:port`.
pub fn configure(organisations: &Organisations, name: &str, lines: &str) -> String {
    let address = format!("127.0.0.1:{}", free_port());
    organisations.configure(name, &format!("schema.listener = '{address}'\n{lines}"));
    address
}

/// A key or a value that names this schema.
pub fn framed(id: u32, content: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), content].concat()
}

/// One of Confluent's libraries. `registry` has the Python client's settings, such as `url`; a format is `avro`, `json`
/// or `protobuf`.
#[derive(Clone, Copy, Debug)]
pub enum Confluent {
    /// `confluent-kafka`.
    Python,
    /// `@confluentinc/schemaregistry`.
    JavaScript,
}

impl Confluent {
    /// Python's serialisers, on values that each come with their topic and format.
    #[track_caller]
    pub fn serialise(registry: &Value, values: &[(&str, &str, Value)]) -> Vec<Vec<u8>> {
        let tasks =
            values.iter().map(|(topic, format, value)| json!({"topic": topic, "format": format, "value": value}));
        let decoded = |answer: Value| BASE64.decode(answer["bytes"].as_str().unwrap_or_else(|| panic!("{answer}")));
        Confluent::Python.run(registry, tasks.collect()).into_iter().map(|it| decoded(it).expect("Base64")).collect()
    }

    /// The value or the error for each record, which comes with its topic and format. One client, with one cache, reads
    /// all.
    pub fn deserialise(self, registry: &Value, records: &[(&str, &str, Vec<u8>)]) -> Vec<Result<Value, String>> {
        let task = |(topic, format, bytes): &(&str, &str, Vec<u8>)| json!({"topic": topic, "format": format, "bytes": BASE64.encode(bytes)});
        let outcome = |answer: Value| answer["error"].as_str().map_or(Ok(answer["value"].clone()), |it| Err(it.into()));
        self.run(registry, records.iter().map(task).collect()).into_iter().map(outcome).collect()
    }

    fn run(self, registry: &Value, tasks: Value) -> Vec<Value> {
        let (name, toolchain) = match self {
            Confluent::Python => ("schemas-python", Toolchain::Python),
            Confluent::JavaScript => ("schemas-js", Toolchain::Node),
        };
        let installed = Installed::new(name, name, toolchain, None).unwrap_or_else(|error| panic!("{name}: {error}"));
        let given = json!({"registry": registry, "tasks": tasks}).to_string();
        let finished = command::run(&mut installed.program(toolchain), given.as_bytes(), LIMIT).expect_success(name);
        serde_json::from_str(&finished.text()).expect("a list of answers")
    }
}
