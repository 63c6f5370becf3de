//! Starts ChromeDriver or geckodriver, and holds one WebDriver session with it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use waybill_test_servers::free_port;

use super::Engine;
use crate::harness::{BackgroundProcess, Harness};
use crate::wait::LIMIT;
use crate::{command, conda};

const ARGUMENTS: [&str; 14] = [
    "--headless",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--lang=en-US",
    "--window-size=1280,900",
    "--remote-debugging-pipe",
    // No traffic beyond loopback: names below .example lead there, and every other fails without a look-up.
    "--host-resolver-rules=MAP *.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
    "--no-proxy-server",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-features=MediaRouter,DialMediaRouteProvider",
];

#[derive(Debug)]
pub(super) struct Driver {
    running: BackgroundProcess,
    port: u16,
    session: String,
}

/// Installs geckodriver, which Debian lacks, and returns the program.
pub fn geckodriver() -> PathBuf {
    conda::installed("geckodriver", "geckodriver=0.37.1").join("geckodriver")
}

fn chromium_capabilities() -> Value {
    // Chromium refuses to start as root with its sandbox.
    let as_root = rustix::process::geteuid().is_root().then_some("--no-sandbox");
    json!({
        "acceptInsecureCerts": true,
        "goog:loggingPrefs": { "browser": "SEVERE" },
        "goog:chromeOptions": { "args": ARGUMENTS.into_iter().chain(as_root).collect::<Vec<_>>() },
    })
}

fn firefox_capabilities() -> Value {
    // No traffic beyond loopback: plain.example leads there, and every other name fails without a look-up.
    let preferences = json!({
        "network.dns.disabled": true,
        "network.dns.localDomains": "plain.example",
        "network.trr.mode": 5,
        "network.proxy.type": 0,
    });
    json!({ "acceptInsecureCerts": true, "moz:firefoxOptions": { "args": ["-headless"], "prefs": preferences } })
}

impl Driver {
    pub fn start(engine: Engine) -> Self {
        let (mut command, listening, capabilities) = match engine {
            Engine::Chromium => {
                command::require(
                    &["chromedriver", "--version"],
                    "Chromium and ChromeDriver (chromium, chromium-driver)",
                );
                (Command::new("chromedriver"), "started successfully", chromium_capabilities())
            }
            Engine::Firefox => {
                command::require(&["firefox", "--version"], "Firefox (firefox-esr)");
                (Command::new(geckodriver()), "Listening on", firefox_capabilities())
            }
        };
        // For the profile, and the browser's temporary files.
        let directory = Harness::new();
        let library = directory.path().join("loopback.so");
        std::fs::write(&library, include_bytes!(concat!(env!("OUT_DIR"), "/loopback.so"))).expect("a file of ours");
        // With port 0 ChromeDriver takes one that is free for IPv6, and exits if another test has that number for IPv4.
        let port = free_port();
        command.arg(format!("--port={port}")).env_remove("LD_LIBRARY_PATH").env("LD_PRELOAD", library).process_group(0);
        command.envs(["HOME", "TMPDIR", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"].map(|name| (name, directory.path())));
        let mut driver = Driver { running: directory.start("driver.log", &mut command), port, session: String::new() };
        driver.running.wait_for("the driver listens", |it| it.log().contains(listening).then_some(()));
        let started = driver.call("POST", "/session", Some(json!({ "capabilities": { "alwaysMatch": capabilities } })));
        driver.session = started.expect("the browser starts")["sessionId"].as_str().expect("a session").to_owned();
        driver
    }

    #[track_caller]
    pub fn get(&self, command: &str) -> Value {
        self.call("GET", &format!("/session/{}/{command}", self.session), None).expect(command)
    }

    #[track_caller]
    pub fn post(&self, command: &str, parameters: Value) -> Value {
        self.try_post(command, parameters).expect(command)
    }

    pub fn try_post(&self, command: &str, parameters: Value) -> Result<Value, String> {
        self.call("POST", &format!("/session/{}/{command}", self.session), Some(parameters))
    }

    fn call(&self, method: &str, path: &str, body: Option<Value>) -> Result<Value, String> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).expect("the driver listens");
        stream.set_read_timeout(Some(LIMIT)).expect("a socket");
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{}\r\nContent-Length: {}\r\n\r\n{body}",
            self.port,
            body.len()
        );
        stream.write_all(request.as_bytes()).expect("the driver reads");
        // The driver keeps the connection open, so the length tells where the answer ends.
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map(|line| line.expect("the driver answers").to_ascii_lowercase());
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
        let mut answer: Value = serde_json::from_reader(reader.take(length.expect("a length"))).expect("JSON");
        let value = answer["value"].take();
        if head[0].contains(" 200 ") { Ok(value) } else { Err(value["message"].to_string()) }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.running.kill_group();
    }
}
