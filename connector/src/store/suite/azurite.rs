//! This module runs Azurite, Microsoft's own emulator of Azure Blob Storage, with one account and one container. npm
//! installs it below `target`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) const CONTAINER: &str = "payloads";
const ACCOUNT: &str = "acme";

pub(super) struct Azurite {
    server: Child,
    /// `127.0.0.1:PORT`, with a port chosen by the system.
    address: String,
    key: String,
    _dir: TempDir,
}

impl Azurite {
    pub async fn start() -> Self {
        let program = installed().join("node_modules/azurite/dist/src/blob/main.js");
        let dir = tempfile::tempdir().unwrap();
        let key = STANDARD.encode("a secret of acme");
        let mut command = Command::new("node");
        command
            .arg(program)
            .args(["--blobHost", "127.0.0.1", "--blobPort", "0", "--silent", "--location"])
            .arg(dir.path());
        // Otherwise it reports each start to its vendor.
        command.arg("--disableTelemetry").env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{key}"));
        let mut server = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
        let listening = tokio::task::spawn_blocking(move || {
            lines.find_map(|line| {
                line.unwrap().split_once("successfully listens on http://").map(|(_, at)| at.to_owned())
            })
        });
        let address = listening.await.unwrap().expect("Azurite ended before it listened");
        let azurite = Azurite { server, address, key, _dir: dir };
        azurite.make_container().await;
        azurite
    }

    /// The environment variables that point a node at this server.
    pub fn environment(&self, variable: &str) -> Option<String> {
        match variable {
            "AZURE_STORAGE_ACCOUNT" => Some(ACCOUNT.into()),
            "AZURE_STORAGE_KEY" => Some(self.key.clone()),
            "AZURE_STORAGE_SERVICE_ENDPOINT" => Some(format!("http://{}/{ACCOUNT}", self.address)),
            _ => None,
        }
    }

    /// The client cannot create containers, so send one request signed with an account SAS.
    async fn make_container(&self) {
        let version = "2018-11-09";
        let until = "2099-01-01T00:00:00Z";
        let signed = format!("{ACCOUNT}\nc\nb\nc\n\n{until}\n\n\n{version}\n");
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &STANDARD.decode(&self.key).unwrap());
        let signature = STANDARD.encode(ring::hmac::sign(&key, signed.as_bytes()));
        let signature: String = url::form_urlencoded::byte_serialize(signature.as_bytes()).collect();
        let query = format!("restype=container&sv={version}&ss=b&srt=c&sp=c&se={until}&sig={signature}");
        let address = &self.address;
        let path = format!("/{ACCOUNT}/{CONTAINER}?{query}");
        let mut socket = TcpStream::connect(address).await.unwrap();
        let request =
            format!("PUT {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
    }
}

impl Drop for Azurite {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Installs what `connector/tests/azurite` pins, once, and returns its location. Several test processes may race here.
fn installed() -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/azurite");
    let place = waybill_test_servers::target_directory().join("azurite");
    fs::create_dir_all(&place).unwrap();
    let lock = File::create(place.join("lock")).unwrap();
    lock.lock().unwrap();
    let pinned = fs::read(source.join("package-lock.json")).unwrap();
    let stamp = place.join("stamp");
    if fs::read(&stamp).is_ok_and(|found| found == pinned) {
        return place;
    }
    for file in ["package.json", "package-lock.json"] {
        fs::copy(source.join(file), place.join(file)).unwrap();
    }
    let arguments = ["ci", "--omit=dev", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"];
    let installed =
        Command::new("npm").args(arguments).arg("--cache").arg(place.join("cache")).current_dir(&place).output();
    let installed = installed.expect("the tests need Node.js with npm");
    assert!(installed.status.success(), "npm: {}", String::from_utf8_lossy(&installed.stderr));
    fs::write(stamp, pinned).unwrap();
    place
}
