//! Creates a contract's Cargo project from sources embedded in the binary, and builds it.

use crate::cli::{CliError, Output};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use waybill_sandbox::{Module, Runtime, explain_floats};

/// The file with a contract's test cases.
pub const CASES: &str = "cases.toml";
const TOOLCHAIN: &str = "Contracts need Rust 1.63 or later for WebAssembly: `rustup target add wasm32-unknown-unknown`, \
    or Debian's cargo, libstd-rust-dev-wasm32 and lld";

macro_rules! embedded {
    ($file:literal) => {
        include_str!(concat!("../../../../contracts/", $file))
    };
}

#[derive(Debug, clap::Args)]
pub struct NewArguments {
    /// The directory to create.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Start from an example instead of the minimal template.
    #[arg(long, value_enum)]
    example: Option<Example>,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Example {
    /// Only records that fit a schema; masks a field and drops a header.
    Schema,
    /// A daily volume and business hours.
    Volume,
    /// Quarantines each batch until a second person releases it.
    SecondPerson,
}

pub fn create(NewArguments { directory, example }: NewArguments, out: &Output) -> Result<(), CliError> {
    let shown = directory.display();
    if fs::read_dir(&directory).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(CliError::Usage(format!("{shown} is not empty: name a new directory")));
    }
    let (source, cases) = match example {
        None => (embedded!("template.rs"), embedded!("cases/template.toml")),
        Some(Example::Schema) => (embedded!("schema.rs"), embedded!("cases/schema.toml")),
        Some(Example::Volume) => (embedded!("volume.rs"), embedded!("cases/volume.toml")),
        Some(Example::SecondPerson) => (embedded!("second-person.rs"), embedded!("cases/second-person.toml")),
    };
    let mut files = vec![
        ("Cargo.toml", embedded!("project.toml")),
        (".gitignore", "/target\n"),
        (CASES, cases),
        ("src/lib.rs", source),
        ("src/waybill.rs", embedded!("waybill.rs")),
    ];
    if example == Some(Example::Schema) {
        files.push(("src/json.rs", embedded!("json.rs")));
    }
    fs::create_dir_all(directory.join("src"))
        .and_then(|()| files.iter().try_for_each(|(name, text)| fs::write(directory.join(name), text)))
        .map_err(|error| CliError::Unwritable(directory.clone(), error))?;
    out.fields(json!({ "dir": shown.to_string(), "files": Vec::from_iter(files.iter().map(|(name, _)| name)) }));
    say!(out, "Created {shown}. Edit src/lib.rs and {CASES} there, then run: waybill contract test {shown}");
    Ok(())
}

/// Loads a contract's module, and returns it with the path of its file. If `path` is a project's directory, the project
/// is built first.
pub fn load(path: &Path) -> Result<(PathBuf, Module), CliError> {
    let file = if path.is_dir() { build(path)? } else { path.to_owned() };
    let bytes = fs::read(&file).map_err(|error| CliError::Unreadable(file.clone(), error))?;
    let module = Module::load(Runtime::default(), &bytes).map_err(|error| {
        let named = (path.is_dir() && explain_floats(&bytes).is_some()).then(|| floats_by_name(path)).flatten();
        CliError::file(&file, named.unwrap_or_else(|| error.explain(&bytes)))
    })?;
    Ok((file, module))
}

/// Names the functions that use floating point, which the sandbox refuses. This takes a second build, because the
/// release module is stripped and most of its functions are inlined.
fn floats_by_name(directory: &Path) -> Option<String> {
    let profile = [("CARGO_PROFILE_RELEASE_STRIP", "debuginfo"), ("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0")];
    explain_floats(&fs::read(compile(directory, &profile).ok()?).ok()?)
}

fn build(directory: &Path) -> Result<PathBuf, CliError> {
    let shown = directory.display();
    if !directory.join("Cargo.toml").is_file() || !directory.join("src").is_dir() {
        return Err(CliError::Usage(format!(
            "{shown} is not a contract's project: name one from `waybill contract new`, or a .wasm file"
        )));
    }
    let artifact = compile(directory, &[])?;
    // Name the file after the project's directory, because `install` names a contract after its file.
    let whole_path = directory.canonicalize().map_err(|error| CliError::file(directory, error))?;
    let module = directory.join(format!("{}.wasm", whole_path.file_name().unwrap_or("contract".as_ref()).display()));
    fs::copy(artifact, &module).map_err(|error| CliError::Unwritable(module.clone(), error))?;
    Ok(module)
}

/// Builds the project, and returns the path of the `.wasm` file. The compiler's messages go to standard error.
fn compile(directory: &Path, environment: &[(&str, &str)]) -> Result<PathBuf, CliError> {
    let shown = directory.display();
    let built = Command::new("cargo")
        .args(["rustc", "--quiet", "--lib", "--release", "--target", "wasm32-unknown-unknown"])
        // All projects have the same package name, and would overwrite each other in a shared target directory.
        .args(["--target-dir", "target", "--message-format", "json-render-diagnostics"])
        // A contract's memory is cleared for every call. With this small stack, instead of the default 1 MiB, the
        // memory starts as a single page.
        .args(["--", "-C", "link-arg=-zstack-size=16384"])
        .current_dir(directory)
        .envs(environment.iter().copied())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| CliError::Tool(format!("cargo cannot be run: {error}. {TOOLCHAIN}")))?;
    if !built.status.success() {
        return Err(CliError::Tool(format!("{shown} does not compile: see the messages above. {TOOLCHAIN}")));
    }
    let artifact = String::from_utf8_lossy(&built.stdout).lines().rev().find_map(wasm_artifact);
    artifact
        .ok_or_else(|| CliError::usage("cargo built no module: Cargo.toml needs crate-type = [\"cdylib\"] under [lib]"))
}

fn wasm_artifact(message: &str) -> Option<PathBuf> {
    let message: Value = serde_json::from_str(message).ok()?;
    let mut files = message["filenames"].as_array()?.iter().filter_map(Value::as_str);
    files.find(|file| file.ends_with(".wasm")).map(PathBuf::from)
}
