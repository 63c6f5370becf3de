//! Lists the languages in which the clients are written, and checks whether this machine has their tools.

use std::env;
use std::sync::OnceLock;

use crate::command;

/// What must already be on the machine to install and run a client. The tests do not install it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Toolchain {
    /// CPython with `venv` and `pip`.
    Python,
    /// Node.js with npm.
    Node,
    /// Go.
    Go,
    /// A JDK, and Maven.
    Java,
    /// Cargo, which runs this.
    Rust,
}

impl Toolchain {
    /// Fails the test unless it is on this machine.
    pub fn require(self) {
        // npm and Maven take half a second to print their version.
        static FOUND: [OnceLock<()>; 5] = [const { OnceLock::new() }; 5];
        let (need, probes): (_, &[&[&str]]) = match self {
            Self::Python => ("Python with venv", &[&["python3", "-c", "import venv, ensurepip"]]),
            Self::Node => ("Node.js with npm", &[&["node", "--version"], &["npm", "--version"]]),
            Self::Go => ("Go", &[&["go", "version"]]),
            Self::Java => ("a JDK and Maven", &[&["javac", "-version"], &["mvn", "--version"]]),
            Self::Rust => return,
        };
        FOUND[self as usize].get_or_init(|| probes.iter().for_each(|probe| command::require(probe, need)));
    }
}

/// Whether suites run whole and every client reads what every other wrote: `WAYBILL_COMPAT_FULL=1`, as in `just full`.
pub fn full_demanded() -> bool {
    env::var_os("WAYBILL_COMPAT_FULL").is_some_and(|value| value == "1")
}
