//! Writes a command's output, either for people or as JSON.
//!
//! It is not an error if the reader closes the pipe, as `head` does. With `--json`, standard output contains nothing
//! but JSON:
//!
//! - A list or a report prints a [document](Output::document) of its own.
//! - Any other command prints one object when it ends. The object has the command's [fields](Output::fields), and
//!   `result` holds the text that it would have [said](Output::say).
//!
//! With `--json`, a failure is printed as the usual message and then as the last line of standard error:
//! `{"error": MESSAGE, "kind": KIND}`. That line does not go to standard output, where a script would take it for a row
//! of a list. The object for any work done before the failure is still printed, and has `error` and `kind` too.

use super::CliError;
use hyper::HeaderMap;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::cell::{Cell, RefCell};
use std::ffi::OsStr;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;
use waybill_admin::dispatch::Format;
use waybill_admin::missing_evidence::MISSING_EVIDENCE_HEADER;
use waybill_protocol::text::{is_disruptive, plain};

/// The output of one command. It is passed as an argument, and is not global, because the simulator runs several
/// commands in one thread.
pub(super) struct Output {
    is_json: bool,
    /// With `--json`, the lines of `result`.
    said: RefCell<Vec<String>>,
    fields: RefCell<Map<String, Value>>,
    /// Whether the command writes standard output itself, so that nothing may follow.
    is_claimed: Cell<bool>,
}

impl Output {
    pub fn new(is_json: bool) -> Self {
        Output { is_json, said: RefCell::default(), fields: RefCell::default(), is_claimed: Cell::new(false) }
    }

    /// Whether `--json` is given.
    pub fn is_json(&self) -> bool {
        self.is_json
    }

    /// The value of `format` for the node's routes that write a list.
    pub fn format(&self) -> Format {
        if self.is_json { Format::Json } else { Format::Table }
    }

    /// Prints a line for people. With `--json`, it becomes part of `result`.
    pub fn say(&self, text: impl Display) -> Result<(), CliError> {
        if !self.is_json {
            return print(text);
        }
        self.said.borrow_mut().push(text.to_string());
        Ok(())
    }

    /// Prints a line that somebody must see while the command waits. With `--json`, it goes to standard error.
    pub fn progress(&self, text: impl Display) {
        if self.is_json { remark(&text.to_string()) } else { say!(self, "{text}") }
    }

    /// Adds the fields of a JSON object to what `--json` prints. They replace earlier fields with the same names.
    pub fn fields(&self, object: Value) {
        debug_assert!(object.is_object(), "fields have names");
        if let Value::Object(fields) = object {
            self.fields.borrow_mut().extend(fields);
        }
    }

    /// Appends to the field with this name, which is a list.
    pub fn push(&self, name: &str, item: Value) {
        if self.is_json
            && let Value::Array(list) = self.fields.borrow_mut().entry(name).or_insert_with(|| json!([]))
        {
            list.push(item);
        }
    }

    /// Prints a list or a report, as JSON or as `text` gives it.
    pub fn show<T: Display>(&self, value: &impl Serialize, text: impl FnOnce() -> T) -> Result<(), CliError> {
        if self.is_json { self.document(harmless_json(format!("{:#}", json!(value)))) } else { print(text()) }
    }

    /// Prints a list or a report that has the right [format](Self::format) already.
    pub fn document(&self, text: impl Display) -> Result<(), CliError> {
        self.claim();
        print(text)
    }

    /// Leaves standard output to the command, which streams a document or a file's bytes.
    pub fn claim(&self) {
        self.is_claimed.set(true);
    }

    /// Prints the collected JSON object, if any, and the error, and returns the process's exit code.
    pub fn finish(self, done: Result<(), CliError>) -> ExitCode {
        let failure = |error: &CliError| json!({ "error": error.to_string(), "kind": error.kind() });
        let said = self.said.take();
        let has_done_anything = done.is_ok() || !said.is_empty() || !self.fields.borrow().is_empty();
        let mut printed = Ok(());
        if self.is_json && !self.is_claimed.get() && has_done_anything {
            self.fields(json!({ "result": said.join("\n").trim() }));
            done.as_ref().err().into_iter().for_each(|error| self.fields(failure(error)));
            printed = print(harmless_json(Value::Object(self.fields.take()).to_string()));
        }
        let Err(error) = done.and(printed) else { return ExitCode::SUCCESS };
        complain(&error.to_string());
        if self.is_json {
            remark(&harmless_json(failure(&error).to_string()));
        }
        error.exit_code()
    }
}

/// A writer for standard output that discards its data once the reader has closed the pipe. The command can then finish
/// its work, and its exit code still reflects the result.
pub(super) struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        unless_closed(io::stdout().write(bytes), bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        unless_closed(io::stdout().flush(), ())
    }
}

fn unless_closed<T>(result: io::Result<T>, discarded: T) -> io::Result<T> {
    result.or_else(|error| if error.kind() == ErrorKind::BrokenPipe { Ok(discarded) } else { Err(error) })
}

fn print(text: impl Display) -> Result<(), CliError> {
    Stdout.write_all(format!("{text}\n").as_bytes()).and_then(|()| Stdout.flush()).map_err(unwritten)
}

/// Prints an error or a warning. Unlike `eprintln!`, it does not panic if that fails.
pub(super) fn complain(text: &str) {
    let _ = writeln!(io::stderr(), "waybill: {text}");
}

/// Passes on a node's warnings that the evidence in its response may be incomplete. The command still succeeds.
pub(super) fn warn_of_missing_evidence(headers: &HeaderMap) {
    for warning in headers.get_all(MISSING_EVIDENCE_HEADER) {
        complain(&format!("warning: {}", plain(&String::from_utf8_lossy(warning.as_bytes()))));
    }
}

/// Prints a note to standard error, where a person sees it but a script that captures the output does not.
pub(super) fn remark(text: &str) {
    let _ = writeln!(io::stderr(), "{}", text.trim_end());
}

/// Escapes the control characters that serde_json leaves in strings, so that a partner's text cannot send commands to a
/// terminal.
pub(super) fn harmless_json(json: String) -> String {
    let is_left = |character: char| character >= '\u{7f}' && is_disruptive(character);
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if is_left(character) {
            escaped += &format!("\\u{:04x}", u32::from(character))
        } else {
            escaped.push(character)
        }
    }
    escaped
}

/// Whether this is one of the names of standard output.
pub(super) fn is_stdout(path: &Path) -> bool {
    ["/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"].iter().any(|name| path == Path::new(name))
}

/// Converts a path into a JSON string. `json!` would panic on a path that is not UTF-8.
pub(super) fn path(path: &Path) -> Value {
    path.to_string_lossy().into()
}

/// Quotes a word of a command that the user may paste into a shell, if it needs that.
pub(super) fn word(text: &(impl AsRef<OsStr> + ?Sized)) -> String {
    let text = text.as_ref().to_string_lossy();
    let is_plain = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:".contains(it));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Converts a failed write into an error. If the reader has closed the pipe, it instead exits the process with success.
/// A command that has other work to finish must therefore write to [`Stdout`].
pub(super) fn unwritten(error: io::Error) -> CliError {
    if error.kind() == ErrorKind::BrokenPipe {
        std::process::exit(0);
    }
    CliError::Output(error)
}
