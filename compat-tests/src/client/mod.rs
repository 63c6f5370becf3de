//! Describes a client of the matrix and what it cannot do, and gives tasks to the client's program.
//!
//! `compat-tests/README.md` describes the programs' input and output.

mod install;
mod table;
mod toolchain;
mod version;

use std::sync::OnceLock;
use std::time::Duration;

use serde_json::Value;

use crate::command::{self, Finished};

pub use install::{Installed, JAVA_OPTIONS, compat_directory};
pub use table::CLIENTS;
pub use toolchain::{Toolchain, full_demanded};
pub use version::pinned_kafka;

/// How long a program may work on one task. It gives up by itself after 60 seconds without progress.
const TASK_LIMIT: Duration = Duration::from_secs(180);

/// A Kafka client and its program.
#[derive(Debug)]
pub struct Client {
    /// Its name, which is that of its stories.
    pub name: &'static str,
    /// Its folder below `compat-tests/`.
    pub folder: &'static str,
    /// What runs it.
    pub toolchain: Toolchain,
    /// Its version, where the manifest leaves it open.
    pub version: Option<&'static str>,
    /// What it cannot do. It must pass everything else.
    pub cannot: Limits,
    installed: OnceLock<Result<Installed, String>>,
}

/// What a client's own interface does not offer. Each entry is a fact about the client, not about Waybill.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// It does not tell the offsets of records that it produced.
    pub offsets: bool,
    /// It has no idempotent producer.
    pub idempotence: bool,
    /// It writes or reads a header's null value as an empty one.
    pub null_headers: bool,
    /// How it keeps headers.
    pub headers: Headers,
    /// It reads an empty key, value or header value as null.
    pub empties: bool,
    /// It has no consumer groups.
    pub groups: bool,
    /// It has no TLS.
    pub tls: bool,
    /// SASL mechanisms that it lacks.
    pub mechanisms: &'static [&'static str],
    /// What it leaves out of the task `admin`.
    pub admin: &'static [&'static str],
}

/// How a client keeps a record's headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Headers {
    /// As Kafka does: a list, in which a name may come again.
    List,
    /// Those of one name together, at the first one's place.
    ByName,
    /// As a map: one of a name, in the order of the names.
    Map,
}

impl Limits {
    /// A client that can do everything.
    pub const NONE: Self = Self {
        offsets: false,
        idempotence: false,
        null_headers: false,
        headers: Headers::List,
        empties: false,
        groups: false,
        tls: false,
        mechanisms: &[],
        admin: &[],
    };
}

impl Client {
    const fn new(name: &'static str, toolchain: Toolchain, cannot: Limits) -> Self {
        Self::of_folder(name, name, toolchain, None, cannot)
    }

    const fn java(name: &'static str, version: &'static str, cannot: Limits) -> Self {
        Self::of_folder(name, "java", Toolchain::Java, Some(version), cannot)
    }

    const fn of_folder(
        name: &'static str,
        folder: &'static str,
        toolchain: Toolchain,
        version: Option<&'static str>,
        cannot: Limits,
    ) -> Self {
        Self { name, folder, toolchain, version, cannot, installed: OnceLock::new() }
    }

    /// The client of the table with this name.
    pub fn named(name: &str) -> &'static Self {
        CLIENTS.iter().find(|client| client.name == name).expect("a client of the table")
    }

    /// Its program, which is installed on first use.
    pub fn installed(&self) -> &Installed {
        let install = || Installed::new(self.name, self.folder, self.toolchain, self.version);
        let installed = self.installed.get_or_init(install).as_ref();
        installed.unwrap_or_else(|error| panic!("{} could not be installed: {error}", self.name))
    }

    /// Runs the program on a task, and returns the result even if it fails.
    pub fn try_task(&self, task: &Value) -> Finished {
        command::run(self.installed().program(self.toolchain).arg(task.to_string()), b"", TASK_LIMIT)
    }

    /// Runs the program on a task, which must succeed.
    #[track_caller]
    pub fn task(&self, task: &Value) {
        self.try_task(task).expect_success(&format!("{}: {task}", self.name));
    }
}
