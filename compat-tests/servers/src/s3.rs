//! This module runs an S3 server backed by a directory. It checks signatures, and can stop and restart at the same
//! address.
//!
//! Like some servers that speak S3, it has neither conditional writes nor the request that deletes many objects.
//! On request it also follows the rules of stores for records, which the server behind it lacks.

use crate::HeldPort;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use s3s::Body;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use tempfile::TempDir;
use tokio::sync::{oneshot, watch};

/// The name of the one bucket.
pub const BUCKET: &str = "payloads";

/// How the server misbehaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It answers 503 to requests with these methods.
    Refuses(&'static [&'static str]),
    /// It answers 503 to writes of keys that have this text.
    RefusesKeysWith(&'static str),
    /// It takes writes and carries them out when the fault is over, also if their clients have gone by then.
    HoldsWrites,
}

/// A running server.
#[derive(Debug)]
pub struct S3 {
    root: TempDir,
    shared: Arc<Shared>,
    port: HeldPort,
    serving: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

#[derive(Debug)]
struct Shared {
    /// One request at a time: a listing fails if a file is deleted meanwhile.
    service: tokio::sync::Mutex<S3Service>,
    fault: watch::Sender<Option<Fault>>,
    requests: Mutex<Vec<Method>>,
    rules: Mutex<Rules>,
    root: PathBuf,
}

#[derive(Debug, Default)]
struct Rules {
    is_locked: bool,
    overwrites: usize,
    /// The files of the objects that cannot be read.
    offline: Vec<PathBuf>,
    /// Keys that a directory cannot hold, as XML.
    also_listed: String,
    keeps_versions: bool,
}

impl S3 {
    /// A server with one bucket, at a port of the system's choice.
    pub fn start() -> Self {
        let root = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(root.path().join(BUCKET)).expect("a directory of ours");
        let mut builder = S3ServiceBuilder::new(s3s_fs::FileSystem::new(root.path()).expect("a directory of ours"));
        builder.set_auth(SimpleAuth::from_single("acme", "a secret"));
        let shared = Shared {
            service: builder.build().into(),
            fault: watch::Sender::new(None),
            requests: Mutex::default(),
            rules: Mutex::default(),
            root: root.path().to_owned(),
        };
        let s3 = S3 { root, shared: Arc::new(shared), port: HeldPort::default(), serving: Mutex::default() };
        s3.come_back();
        s3
    }

    /// Closes all connections and refuses new ones.
    pub fn go_away(&self) {
        if let Some((stop, serving)) = self.serving.lock().take() {
            drop(stop);
            serving.join().expect("the server's thread");
        }
    }

    /// Listens again.
    pub fn come_back(&self) {
        self.serve(TcpListener::bind(self.port.address()).expect("the same port"));
    }

    /// Begins a fault, or with `None` ends it.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.shared.fault.send_replace(fault);
    }

    /// From now on, an upload needs a checksum, as under S3's object lock, and cannot replace an object, as in an
    /// immutable container of Azure.
    pub fn lock(&self) {
        self.shared.rules.lock().is_locked = true;
    }

    /// How many uploads were refused because their object exists.
    pub fn overwrites(&self) -> usize {
        self.shared.rules.lock().overwrites
    }

    /// Moves all present objects to an offline tier, where only their metadata can be read.
    pub fn move_all_offline(&self) {
        self.shared.rules.lock().offline = self.objects("");
    }

    /// From now on, the answer to an upload names a version, as in a versioned bucket.
    pub fn keep_versions(&self) {
        self.shared.rules.lock().keeps_versions = true;
    }

    /// Adds a key with this size to all listings. It is for keys that no file can have, and cannot be read.
    pub fn list_also(&self, key: &str, size: u64) {
        let time = "<LastModified>2020-01-01T00:00:00Z</LastModified>";
        self.shared.rules.lock().also_listed +=
            &format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>");
    }

    /// Gives the objects below one prefix another, with their metadata.
    pub fn rename(&self, from: &str, to: &str) {
        let bucket = self.root.path().join(BUCKET);
        for file in self.objects(from) {
            let name = file.strip_prefix(bucket.join(from)).expect("an object below the prefix").display();
            // This is where `s3s-fs` keeps an object's metadata.
            let [before, after] = [from, to].map(|prefix| {
                let [bucket, key] = [BUCKET, &format!("{prefix}/{name}")].map(|it| URL_SAFE_NO_PAD.encode(it));
                self.root.path().join(format!(".bucket-{bucket}.object-{key}.metadata.json"))
            });
            std::fs::rename(before, after).expect("an object with metadata");
        }
        std::fs::rename(bucket.join(from), bucket.join(to)).expect("a directory of ours");
    }

    /// Waits until the requests that have arrived are carried out, except those that a fault holds.
    pub fn settle(&self) {
        // The lock is fair.
        drop(self.shared.service.blocking_lock());
    }

    /// How many requests with this method have arrived.
    pub fn requests(&self, method: &str) -> usize {
        self.shared.requests.lock().iter().filter(|seen| *seen == method).count()
    }

    /// The environment variables that point a node at this server.
    pub fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("AWS_ENDPOINT_URL", format!("http://{}", self.port.address())),
            ("AWS_REGION", "eu-central-1".into()),
            ("AWS_ACCESS_KEY_ID", "acme".into()),
            ("AWS_SECRET_ACCESS_KEY", "a secret".into()),
        ]
    }

    /// One of them.
    pub fn environment(&self, variable: &str) -> Option<String> {
        self.variables().into_iter().find_map(|(name, value)| (name == variable).then_some(value))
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

    fn serve(&self, listener: TcpListener) {
        let shared = self.shared.clone();
        let (stop, stopped) = oneshot::channel();
        listener.set_nonblocking(true).expect("a socket of ours");
        let serving = thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.spawn(accept(shared, listener));
            let _ = runtime.block_on(stopped);
        });
        *self.serving.lock() = Some((stop, serving));
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.go_away();
    }
}

fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            files(&path, found);
        } else {
            found.push(path);
        }
    }
}

async fn accept(shared: Arc<Shared>, listener: TcpListener) {
    let listener = tokio::net::TcpListener::from_std(listener).expect("a socket of ours");
    loop {
        let (socket, _) = listener.accept().await.expect("a connection");
        let shared = shared.clone();
        // A task of its own outlives the connection.
        let service = service_fn(move |request| tokio::spawn(answer(shared.clone(), request)));
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service));
    }
}

async fn answer(shared: Arc<Shared>, request: Request<Incoming>) -> Response<Body> {
    let failure = |status| Response::builder().status(status).body(Body::empty()).expect("a response");
    let (head, body) = request.into_parts();
    let Ok(body) = body.collect().await else { return failure(StatusCode::BAD_REQUEST) };
    shared.requests.lock().push(head.method.clone());
    let deletes_many = head.method == Method::POST && head.uri.query().is_some_and(|query| query.starts_with("delete"));
    if deletes_many || head.method == Method::PUT && head.headers.contains_key("if-none-match") {
        return failure(StatusCode::NOT_IMPLEMENTED);
    }
    let mut fault = shared.fault.subscribe();
    if matches!(*fault.borrow(), Some(Fault::Refuses(methods)) if methods.contains(&head.method.as_str())) {
        return failure(StatusCode::SERVICE_UNAVAILABLE);
    }
    if head.method == Method::PUT {
        if matches!(*fault.borrow(), Some(Fault::RefusesKeysWith(text)) if head.uri.path().contains(text)) {
            return failure(StatusCode::SERVICE_UNAVAILABLE);
        }
        drop(fault.wait_for(|fault| *fault != Some(Fault::HoldsWrites)).await);
    }
    if let Some((status, code)) = shared.broken_rule(&head) {
        let body = Body::from(format!("<Error><Code>{code}</Code><Message>{}</Message></Error>", head.uri));
        return Response::builder().status(status).body(body).expect("a response");
    }
    let is_listing = head.uri.query().is_some_and(|query| query.contains("list-type=2"));
    let names_version = head.method == Method::PUT && shared.rules.lock().keeps_versions;
    let answer = shared.service.lock().await.call(Request::from_parts(head, body.to_bytes().into())).await;
    let mut answer = answer.unwrap_or_else(|_| failure(StatusCode::INTERNAL_SERVER_ERROR));
    if names_version {
        answer.headers_mut().insert("x-amz-version-id", 1.into());
    }
    if let Some(listing) = answer.body().bytes().filter(|_| is_listing) {
        let end = "</ListBucketResult>";
        let more = format!("{}{end}", shared.rules.lock().also_listed);
        *answer.body_mut() = String::from_utf8_lossy(&listing).replace(end, &more).into();
    }
    answer
}

impl Shared {
    /// Returns the status and the code with which a request is refused, if it is.
    fn broken_rule(&self, request: &Parts) -> Option<(StatusCode, &'static str)> {
        let mut rules = self.rules.lock();
        let file = self.root.join(request.uri.path().trim_start_matches('/'));
        let has_checksum = request.headers.keys().any(|name| name.as_str().starts_with("x-amz-checksum-"));
        let names_algorithm = request.headers.contains_key("x-amz-sdk-checksum-algorithm");
        let is_part = request.uri.query().is_some_and(|query| query.contains("uploadId"));
        let suits_lock = has_checksum && (names_algorithm || is_part);
        match request.method {
            _ if names_algorithm && !has_checksum => Some((StatusCode::BAD_REQUEST, "InvalidRequest")),
            Method::GET if rules.offline.contains(&file) => Some((StatusCode::FORBIDDEN, "InvalidObjectState")),
            Method::PUT if rules.is_locked && !suits_lock => Some((StatusCode::BAD_REQUEST, "InvalidRequest")),
            Method::PUT | Method::POST if rules.is_locked && file.is_file() => {
                rules.overwrites += 1;
                Some((StatusCode::CONFLICT, "BlobImmutableDueToPolicy"))
            }
            _ => None,
        }
    }
}
