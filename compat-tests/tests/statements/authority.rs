//! Provides a time-stamping authority, which is `openssl ts -reply` behind an HTTP server.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::wait::LIMIT;

const CONFIG: &str = "[tsa]\ndefault_tsa = test\n[test]\nserial = serial\nsigner_cert = signer.pem\nsigner_key = signer.key\n\
                      signer_digest = sha256\ndefault_policy = 1.2.3.4.1\ndigests = sha256\nclock_precision_digits = 3\n";

pub struct Authority {
    dir: PathBuf,
    listener: TcpListener,
    pub is_down: AtomicBool,
    asked_at: Mutex<Vec<Instant>>,
}

impl Authority {
    /// With a root, an intermediate CA and a signer, all valid for two days. It sends only the signer's certificate.
    pub fn new(dir: &Path) -> Self {
        fs::create_dir(dir).unwrap();
        fs::write(dir.join("tsa.cnf"), CONFIG).unwrap();
        fs::write(dir.join("serial"), "01\n").unwrap();
        let new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
        let signer = "-CA middle.pem -CAkey middle.key -addext extendedKeyUsage=critical,timeStamping -addext basicConstraints=CA:false";
        openssl(dir, &format!("{new} -subj /CN=root -keyout root.key -out root.pem")).expect_success("the root");
        openssl(
            dir,
            &format!("{new} -subj /CN=middle -keyout middle.key -out middle.pem -CA root.pem -CAkey root.key"),
        )
        .expect_success("the intermediate CA");
        openssl(dir, &format!("{new} -subj /CN=signer -keyout signer.key -out signer.pem {signer}"))
            .expect_success("the signer");
        Authority {
            dir: dir.to_owned(),
            listener: TcpListener::bind("127.0.0.1:0").unwrap(),
            is_down: AtomicBool::new(false),
            asked_at: Mutex::default(),
        }
    }

    pub fn url(&self) -> String {
        format!("http://{}/tsr", self.listener.local_addr().unwrap())
    }

    /// The file of `root`, `middle` or `signer`.
    pub fn certificate(&self, name: &str) -> PathBuf {
        self.dir.join(name).with_extension("pem")
    }

    /// The time between the last two requests.
    pub fn last_pause(&self) -> Duration {
        let [earlier, later] = *self.asked_at.lock().unwrap().last_chunk().expect("two requests");
        later - earlier
    }

    /// Answers while `story` runs.
    pub fn serving(&self, story: impl FnOnce()) {
        struct Stop<'a>(&'a Authority, &'a AtomicBool);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                self.1.store(true, Ordering::Relaxed);
                TcpStream::connect(self.0.listener.local_addr().unwrap()).expect("our own port");
            }
        }
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = Stop(self, &is_over);
            let connections = self.listener.incoming().take_while(|_| !is_over.load(Ordering::Relaxed));
            scope.spawn(|| connections.for_each(|connection| self.answer(connection.unwrap())));
            story();
        });
    }

    /// Whether `openssl ts -verify` accepts a day's time stamp.
    pub fn verifies(&self, checksums: &Path) -> bool {
        let data = checksums.display();
        let stamp = checksums.with_extension("tsr");
        openssl(
            &self.dir,
            &format!("ts -verify -data {data} -in {} -CAfile root.pem -untrusted middle.pem", stamp.display()),
        )
        .status
        .success()
    }

    fn answer(&self, mut connection: TcpStream) {
        let mut request = BufReader::new(&connection);
        let lines = request.by_ref().lines().map(|line| line.unwrap().to_lowercase());
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        assert_eq!(head[0], "post /tsr http/1.1");
        assert!(head.contains(&"content-type: application/timestamp-query".to_owned()), "{head:?}");
        let mut query =
            vec![0; head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap().parse().unwrap()];
        request.read_exact(&mut query).unwrap();
        self.asked_at.lock().unwrap().push(Instant::now());
        if self.is_down.load(Ordering::Relaxed) {
            return;
        }
        fs::write(self.dir.join("query"), query).unwrap();
        let reply = openssl(&self.dir, "ts -reply -config tsa.cnf -queryfile query").expect_success("a reply").stdout;
        let head = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: application/timestamp-reply\r\nContent-Length: {}\r\n\r\n",
            reply.len()
        );
        connection.write_all(&[head.as_bytes(), &reply].concat()).unwrap();
    }
}

fn openssl(dir: &Path, words: &str) -> Finished {
    command::run(Command::new("openssl").args(words.split(' ')).current_dir(dir), b"", LIMIT)
}
