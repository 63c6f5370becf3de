//! Compiles the libraries that stories preload into processes, so that nothing compiles beside a running test.

use std::env;
use std::path::PathBuf;
use std::process::Command;

fn main() {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    for (source, library) in [("src/clock.c", "clock.so"), ("src/browser/loopback.c", "loopback.so")] {
        println!("cargo::rerun-if-changed={source}");
        let mut cc = Command::new("cc");
        cc.args(["-std=gnu23", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", source, "-o"]).arg(out.join(library));
        assert!(cc.status().expect("the tests need a C compiler").success(), "{source} does not compile");
    }
}
