//! Builds the suite once, below `target/compat/librdkafka/`.
//!
//! A stamp file records what it was built from.

use std::env;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use waybill_compat_tests::client::{Installed, JAVA_OPTIONS, Toolchain, compat_directory};
use waybill_compat_tests::{apt, command};

use crate::suites::sources;

/// `--disable-sasl` drops only Kerberos: PLAIN and SCRAM stay. The tests mostly wait, so optimising takes longer than
/// it saves.
const OPTIONS: [&str; 5] = [
    "--enable-curl",
    "--disable-sasl",
    "--disable-optimization",
    "--disable-debug-symbols",
    // GCC rejects a template in Debian's RapidJSON, although nothing instantiates it.
    "--CXXFLAGS=-Wno-template-body",
];

/// Without these libraries, tests would be skipped.
const NEEDED: [(&str, &str); 4] = [
    ("WITH_OAUTHBEARER_OIDC", "curl (libcurl4-openssl-dev)"),
    ("WITH_ZLIB", "zlib (zlib1g-dev)"),
    ("WITH_SSL", "OpenSSL (libssl-dev)"),
    ("WITH_RAPIDJSON", "RapidJSON (rapidjson-dev)"),
];

/// Kafka's scripts and their main classes. The last takes its class as an argument.
const SCRIPTS: [(&str, &str); 3] = [
    ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
    ("kafka-acls.sh", "org.apache.kafka.tools.AclCommand"),
    ("kafka-run-class.sh", ""),
];

/// A minute of compiling on two processors that have nothing else to do.
const BUILD_LIMIT: Duration = Duration::from_secs(1_800);

/// A built suite. No other process uses it while this lives.
#[derive(Debug)]
pub struct Suite {
    /// librdkafka's version.
    pub version: String,
    folder: PathBuf,
    kafka: OnceLock<PathBuf>,
    _lock: File,
}

impl Suite {
    /// The suite, for all stories of this process. Builds it, unless that has been done.
    pub fn shared() -> &'static Self {
        static SUITE: OnceLock<Suite> = OnceLock::new();
        SUITE.get_or_init(Self::built)
    }

    fn built() -> Self {
        let (version, original) = original();
        let folder = compat_directory().join("librdkafka");
        fs::create_dir_all(&folder).expect("a folder in target/");
        let lock = File::create(folder.join("lock")).expect("a lock file");
        lock.lock().expect("a lock");
        let suite = Self { version, folder, kafka: OnceLock::new(), _lock: lock };
        let stamp = format!("{} {}", suite.version, OPTIONS.join(" "));
        let stamp_file = suite.folder.join("stamp");
        if fs::read_to_string(&stamp_file).is_ok_and(|found| found == stamp) {
            return suite;
        }
        let _ = fs::remove_file(&stamp_file);
        let _ = fs::remove_dir_all(suite.source());
        sources::copy(&original, &suite.source());
        suite.make();
        fs::write(&stamp_file, stamp).expect("a stamp");
        suite
    }

    /// Where its tests are run.
    pub fn tests(&self) -> PathBuf {
        self.source().join("tests")
    }

    /// The search path of the libraries that were built with it.
    pub fn libraries(&self) -> String {
        format!("{}:{}", self.source().join("src").display(), self.source().join("src-cpp").display())
    }

    /// Where the tests' output is kept.
    pub fn logs(&self) -> PathBuf {
        self.folder.join("logs")
    }

    fn source(&self) -> PathBuf {
        self.folder.join("source")
    }

    /// A stand-in for a Kafka installation, with the scripts that tests call. Installed once per process.
    pub fn kafka(&self) -> &Path {
        self.kafka.get_or_init(|| self.install_kafka())
    }

    fn install_kafka(&self) -> PathBuf {
        let installed = Installed::new("librdkafka-tools", "librdkafka/tools", Toolchain::Java, None);
        let class_path = installed.unwrap_or_else(|error| panic!("Kafka's tools: {error}")).class_path();
        // Tests call `make java`, which must find nothing to do: both modes would compile at once.
        let programs = ["IncrementalRebalanceCli.java", "Murmur2Cli.java", "TransactionProducerCli.java"];
        let mut javac = Command::new("javac");
        finish(
            javac.args(["-proc:none", "-cp"]).arg(&class_path).args(programs).current_dir(self.tests().join("java")),
        );
        let kafka = self.folder.join("kafka");
        fs::create_dir_all(kafka.join("bin")).expect("a folder in target/");
        let java = format!("java {} -cp '{}':\"$CLASSPATH\"", JAVA_OPTIONS.join(" "), class_path.display());
        for (name, class) in SCRIPTS {
            let script = kafka.join("bin").join(name);
            fs::write(&script, format!("#!/bin/sh\nexec {java} {class} \"$@\"\n"))
                .and_then(|()| fs::set_permissions(&script, Permissions::from_mode(0o755)))
                .unwrap_or_else(|error| panic!("{}: {error}", script.display()));
        }
        kafka
    }

    fn make(&self) {
        let at_a_time = format!("-j{}", thread::available_parallelism().map_or(2, usize::from));
        let source = self.source();
        let headers = self.rapidjson();
        let command = |program: &OsStr, arguments: &[&str], folder: &Path| {
            let mut command = Command::new(program);
            command.args(arguments).current_dir(folder).envs(headers.iter().map(|path| ("CPLUS_INCLUDE_PATH", path)));
            finish(&mut command);
        };
        command(source.join("configure").as_os_str(), &OPTIONS, &source);
        let found = fs::read_to_string(source.join("config.h")).expect("what configure found");
        for (needed, package) in NEEDED {
            let line = format!("#define {needed} 1");
            assert!(found.lines().any(|found| found == line), "configure found no {package}: it is to be installed");
        }
        command("make".as_ref(), &[&at_a_time, "libs"], &source);
        command("make".as_ref(), &[&at_a_time, "test-runner"], &self.tests());
    }

    /// The folder of RapidJSON's headers, if the system has none: Debian's package, unpacked.
    fn rapidjson(&self) -> Option<PathBuf> {
        if Path::new("/usr/include/rapidjson/document.h").exists() {
            return None;
        }
        Some(apt::unpack("rapidjson-dev", &self.folder.join("rapidjson")).join("usr/include"))
    }
}

/// Where cargo keeps the crate's sources, and the version of librdkafka in them: `4.10.0+2.12.1` ships 2.12.1.
fn original() -> (String, PathBuf) {
    let (version, folder) = sources::package(&Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml"), "rdkafka-sys");
    let version = version.split_once('+').expect("librdkafka's version behind the crate's own").1;
    (version.to_owned(), folder.join("librdkafka"))
}

/// Cargo's search path for libraries is for cargo's programs.
fn finish(command: &mut Command) {
    let words = format!("{command:?}");
    command::run(command.env_remove("LD_LIBRARY_PATH"), b"", BUILD_LIMIT).expect_success(&words);
}
