//! Debian's kcat, installed on first use.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use crate::command::{self, Finished};
use crate::records::{Read, Record};
use crate::{binary, wait::LIMIT};

/// What kcat of Debian 12 needs beyond the libraries of every Debian system.
const PACKAGES: [&str; 6] = ["kcat", "librdkafka1", "libyajl2", "libsasl2-2", "liblz4-1", "libzstd1"];

/// Runs kcat with these arguments, feeds it `stdin`, and expects success.
#[track_caller]
pub fn kcat(arguments: &[&str], stdin: &[u8]) -> Finished {
    try_kcat(arguments, stdin).expect_success("kcat")
}

/// Runs kcat with these arguments, and returns the result even if it fails.
pub fn try_kcat(arguments: &[&str], stdin: &[u8]) -> Finished {
    let kcat = installed();
    command::run(kcat.command().args(arguments), stdin, LIMIT)
}

/// Everything in a topic, partition by partition, by one call of kcat that says how long each part is. `None` if kcat fails: a
/// node may not have heard of the topic yet.
pub fn read_all(broker: &str, topic: &str) -> Option<Vec<Read>> {
    let settings = [
        "fetch.message.max.bytes=20000000",
        "receive.message.max.bytes=100000000",
        // The end of a partition is told when a fetch comes back empty.
        "fetch.wait.max.ms=50",
    ];
    let mut call =
        vec!["-b", broker, "-C", "-t", topic, "-o", "beginning", "-e", "-q", "-f", "%p %o %T %K %S %k%s%h\n"];
    call.extend(settings.iter().flat_map(|setting| ["-X", setting]));
    let printed = Some(try_kcat(&call, b"")).filter(|read| read.status.success())?.stdout;
    let (mut rest, mut read) = (&printed[..], Vec::new());
    while !rest.is_empty() {
        read.push(parse(&mut rest));
    }
    read.sort_by_key(|read| (read.record.partition, read.offset));
    Some(read)
}

fn parse(rest: &mut &[u8]) -> Read {
    let mut number = || -> i64 {
        let end = rest.iter().position(|&byte| byte == b' ').expect("a number and a space");
        let (number, behind) = rest.split_at(end);
        *rest = &behind[1..];
        std::str::from_utf8(number).expect("digits").parse().expect("a number")
    };
    let partition = i32::try_from(number()).expect("a partition");
    let (offset, timestamp_ms, key, value) = (number(), number(), number(), number());
    // A length of -1 is null.
    let mut take = |length: i64| {
        let length = usize::try_from(length).ok()?;
        let (taken, behind) = rest.split_at(length);
        *rest = behind;
        Some(taken.to_vec())
    };
    let (key, value) = (take(key), take(value));
    let end = rest.iter().position(|&byte| byte == b'\n').expect("a line");
    let headers = String::from_utf8(rest[..end].to_vec()).expect("text");
    *rest = &rest[end + 1..];
    let header = |header: &str| {
        let (name, value) = header.split_once('=').expect("a name and a value");
        (name.to_owned(), (value != "NULL").then(|| value.as_bytes().to_vec()))
    };
    let headers = headers.split(',').filter(|header| !header.is_empty()).map(header).collect();
    Read { offset, record: Record { partition, key, value, headers, timestamp_ms } }
}

/// kcat's version and that of its librdkafka, as it tells them: `1.7.1, librdkafka 2.0.2`.
pub fn version() -> String {
    let told = kcat(&["-V"], b"").text();
    let after = |word: &str| {
        let version =
            told.split_once(word).and_then(|(_, rest)| rest.split([' ', ',', '\n']).find(|part| !part.is_empty()));
        version.unwrap_or_else(|| panic!("no {word} in {told}")).to_owned()
    };
    format!("{}, librdkafka {}", after("Version "), after("librdkafka "))
}

/// kcat, to be given arguments, for a call that goes on while others are made.
pub fn command() -> Command {
    installed().command()
}

struct Kcat {
    program: PathBuf,
    /// Where its libraries lie, if it was unpacked rather than installed.
    libraries: Option<PathBuf>,
}

impl Kcat {
    /// Cargo puts the folders of built libraries into the tests' search path, and librdkafka is among them, built for
    /// Rust without some codecs: kcat is to load the one that Debian made for it.
    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.env_remove("LD_LIBRARY_PATH");
        command.envs(self.libraries.iter().map(|libraries| ("LD_LIBRARY_PATH", libraries)));
        command
    }
}

fn installed() -> &'static Kcat {
    static KCAT: OnceLock<Kcat> = OnceLock::new();
    KCAT.get_or_init(|| {
        // Test binaries of several processes may get here together, and apt allows one at a time.
        let folder = binary::target_directory().join("kcat");
        fs::create_dir_all(&folder).expect("a folder in target/");
        let lock = File::create(folder.join("lock")).expect("a lock file");
        lock.lock().expect("a lock");
        find(&folder).unwrap_or_else(|| {
            let refusals = [apt_install(), unpack(&PACKAGES, &folder)];
            find(&folder).unwrap_or_else(|| panic!("kcat is missing and could not be installed: {refusals:#?}"))
        })
    })
}

fn find(folder: &Path) -> Option<Kcat> {
    let runs = |kcat: &Kcat| kcat.command().arg("-V").output().is_ok_and(|output| output.status.success());
    let unpacked = folder.join("root/usr");
    // One folder per architecture, and others.
    let folders = fs::read_dir(unpacked.join("lib")).into_iter().flatten().filter_map(Result::ok);
    let libraries = folders.map(|entry| entry.path()).find(|folder| folder.join("librdkafka.so.1").exists());
    let candidates = [
        Some(Kcat { program: "kcat".into(), libraries: None }),
        libraries.map(|folder| Kcat { program: unpacked.join("bin/kcat"), libraries: Some(folder) }),
    ];
    candidates.into_iter().flatten().find(runs)
}

/// As root, the ordinary way.
fn apt_install() -> Result<(), String> {
    quietly(Command::new("apt-get").args(["update", "-q"]))?;
    quietly(Command::new("apt-get").env("DEBIAN_FRONTEND", "noninteractive").args([
        "install",
        "-q",
        "-y",
        "--no-install-recommends",
        "kcat",
    ]))
}

/// As anybody else: the packages are fetched and unpacked below `target/`.
pub(crate) fn unpack(packages: &[&str], folder: &Path) -> Result<(), String> {
    quietly(Command::new("apt-get").arg("download").args(packages).current_dir(folder))?;
    let entries = fs::read_dir(folder).map_err(|error| error.to_string())?;
    for file in entries.filter_map(Result::ok).map(|entry| entry.path()) {
        if file.extension().is_some_and(|extension| extension == "deb") {
            quietly(Command::new("dpkg-deb").arg("-x").arg(&file).arg(folder.join("root")))?;
        }
    }
    Ok(())
}

pub(crate) fn quietly(command: &mut Command) -> Result<(), String> {
    let words = format!("{command:?}");
    if command.get_program() == "apt-get" || command.get_program() == "dpkg-deb" {
        let present = Command::new(command.get_program()).arg("--version").output();
        present.map_err(|error| format!("{words}: {error} (the tests install tools from Debian's packages)"))?;
    }
    let done = command::run(command, b"", Duration::from_secs(300));
    if done.status.success() { Ok(()) } else { Err(format!("{words}: {}", done.stderr.trim())) }
}
