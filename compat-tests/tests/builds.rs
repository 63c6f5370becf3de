//! Downloads and builds the tools that the ignored stories need, below `target/`.
//!
//! A story does this on first use, but a build would slow it down. Each step is therefore also a test of its own, which
//! `.ci/run` and `.ci/full` run before the stories.

use waybill_compat_tests::client::CLIENTS;
use waybill_compat_tests::{browser, release, s3, schemas};

use crate::{logins, matrix, suites};

#[test]
#[ignore = "needs a JDK, Maven and libssl-dev"]
fn librdkafka_and_java_are_installed() {
    let clients = CLIENTS.iter().filter(|client| client.name == "rdkafka" || client.name.starts_with("java-"));
    clients.for_each(|client| _ = client.installed());
}

#[test]
#[ignore = "needs Python, Node.js, Go, a JDK, Maven and libssl-dev"]
fn every_client_is_installed() {
    CLIENTS.iter().for_each(|client| _ = client.installed());
    matrix::installed_tools();
    logins::company::installed_provider();
    schemas::install();
    browser::axe();
}

#[test]
#[ignore = "needs micromamba"]
fn s3s_clients_are_installed() {
    s3::installed();
}

#[test]
#[ignore = "needs micromamba"]
fn geckodriver_is_installed() {
    browser::geckodriver();
}

#[test]
#[ignore = "needs micromamba"]
fn kubernetes_is_installed() {
    matrix::kubernetes::installed();
}

#[test]
#[ignore = "needs root and debootstrap"]
fn a_root_of_debian_is_made() {
    matrix::debian::root();
}

#[test]
#[ignore = "needs git and the repository's history"]
fn the_last_release_is_built() {
    release::FOURTH.binary();
}

#[test]
#[ignore = "needs git and the repository's history"]
fn older_releases_are_built() {
    [release::FIRST, release::SECOND, release::THIRD].into_iter().for_each(|release| _ = release.binary());
}

#[test]
#[ignore = "needs libssl-dev, libcurl4-openssl-dev, zlib1g-dev and rapidjson-dev"]
fn librdkafkas_suite_is_built() {
    suites::build();
}

#[test]
#[ignore = "needs Go"]
fn franz_gos_suite_is_built() {
    suites::franz_go::built();
}
