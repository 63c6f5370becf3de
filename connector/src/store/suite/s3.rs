//! An S3 server backed by a directory. It checks signatures, and can stop and restart at the same address.

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

pub(super) const BUCKET: &str = "payloads";

pub(super) struct S3 {
    root: TempDir,
    service: S3Service,
    address: SocketAddr,
    serving: Mutex<Option<JoinHandle<()>>>,
}

impl S3 {
    /// A server with one bucket, at a port of the system's choice.
    pub async fn start() -> Self {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join(BUCKET)).unwrap();
        let mut builder = S3ServiceBuilder::new(s3s_fs::FileSystem::new(root.path()).unwrap());
        builder.set_auth(SimpleAuth::from_single("acme", "a secret"));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (service, address) = (builder.build(), listener.local_addr().unwrap());
        let serving = Mutex::new(Some(tokio::spawn(serve(service.clone(), listener))));
        S3 { root, service, address, serving }
    }

    /// Closes all connections and refuses new ones.
    pub async fn go_away(&self) {
        let serving = self.serving.lock().take().unwrap();
        serving.abort();
        assert!(serving.await.unwrap_err().is_cancelled());
    }

    pub async fn come_back(&self) {
        let listener = TcpListener::bind(self.address).await.unwrap();
        *self.serving.lock() = Some(tokio::spawn(serve(self.service.clone(), listener)));
    }

    /// The environment variables that point a node at this server.
    pub fn environment(&self, variable: &str) -> Option<String> {
        match variable {
            "AWS_ENDPOINT_URL" => Some(format!("http://{}", self.address)),
            "AWS_REGION" => Some("eu-central-1".into()),
            "AWS_ACCESS_KEY_ID" => Some("acme".into()),
            "AWS_SECRET_ACCESS_KEY" => Some("a secret".into()),
            _ => None,
        }
    }

    /// The server's root directory.
    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// The files behind the objects with this key prefix, in key order.
    pub fn objects(&self, below: &str) -> Vec<PathBuf> {
        let mut found = Vec::new();
        files(&self.root.path().join(BUCKET).join(below), &mut found);
        found.sort();
        found
    }
}

fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(dir) else { return };
    for path in entries.map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files(&path, found);
        } else {
            found.push(path);
        }
    }
}

async fn serve(service: S3Service, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        let (socket, _) = listener.accept().await.unwrap();
        let connection =
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service.clone());
        connections.spawn(async move { drop(connection.await) });
        while connections.try_join_next().is_some() {}
    }
}
