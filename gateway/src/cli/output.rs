//! Writes a command's output, either for people or as JSON.
//!
//! It is not an error if the reader closes the pipe, as `head` does. With `--json`, standard output contains nothing
//! but JSON:
//!
//! - A list or a report prints a [document](Output::document) of its own.
//! - Any other command prints one object when it ends. The object has the command's [fields](Output::fields), and
//!   `result` holds the text that it would have [said](Output::say).
//!
//! The answer of a command about a topic names that topic in full: in JSON as `full_name`, and otherwise in a line on
//! standard error, unless the command line or the answer has the full name already.
//!
//! With `--json`, a failure is printed as the usual message and then as the last line of standard error:
//! `{"error": MESSAGE, "kind": KIND}`. That line does not go to standard output, where a script would take it for a row
//! of a list. The object for any work done before the failure is still printed, and has `error` and `kind` too.

use super::CliError;
use super::topic_names::TopicNames;
use hyper::HeaderMap;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::ExitCode;
use waybill_admin::dispatch::Format;
use waybill_admin::missing_evidence::MISSING_EVIDENCE_HEADER;
use waybill_protocol::text::{is_disruptive, plain};
use waybill_types::plural::agreeing;

/// The permissions of a result that anybody may read, subject to the umask, and of one that has records.
pub(super) const FOR_ALL: u32 = 0o666;
pub(super) const FOR_OWNER: u32 = 0o600;

/// The output of one command. It is passed as an argument, and is not global, because the simulator runs several
/// commands in one thread.
#[derive(Default)]
pub(super) struct Output {
    is_json: bool,
    /// With `--json`, the lines of `result`.
    said: RefCell<Vec<String>>,
    fields: RefCell<Map<String, Value>>,
    /// Whether the command writes standard output itself, so that nothing may follow.
    is_claimed: Cell<bool>,
    /// The command line as it was typed, beginning with the program.
    typed: Vec<OsString>,
    topics: TopicNames,
    /// The topics whose full names the user has been shown.
    named: RefCell<BTreeSet<String>>,
    /// The first failure to write, of a command that has gone on with its work.
    unwritten: RefCell<Option<CliError>>,
}

impl Output {
    pub fn new(is_json: bool, typed: Vec<OsString>) -> Self {
        Output { is_json, typed, ..Output::default() }
    }

    /// The command line as it was typed, beginning with the program.
    pub fn typed(&self) -> &[OsString] {
        &self.typed
    }

    /// The full names of the command's topics, which its connections fill in.
    pub fn topics(&self) -> &TopicNames {
        &self.topics
    }

    /// Says which topics are meant, unless the user has seen their full names. A command that may run for long calls
    /// this at its start, and any other leaves it to [`finish`](Self::finish).
    pub fn name_topics(&self) {
        for name in self.topics.all().into_iter().filter(|name| !self.typed.iter().any(|word| word == name.as_str())) {
            // Scripts take anything on standard error for a warning, so they are not told what cannot be otherwise.
            let is_needed = self.topics.is_mistakable(&name) || io::stderr().is_terminal();
            if is_needed && !self.is_json && self.named.borrow_mut().insert(name.clone()) {
                remark(&plain(&format!("The topic is {name}.")));
            }
        }
    }

    /// Warns of those of these options that were given, because they have no effect. `why` follows "since".
    pub fn warn_of_unused(&self, options: &[&str], why: &str) {
        let is_given = |option: &&str| {
            let names = self.typed.iter().filter_map(|word| word.to_str()?.split('=').next());
            names.take_while(|name| *name != "--").any(|name| name == *option)
        };
        let given = Vec::from_iter(options.iter().copied().filter(is_given));
        if !given.is_empty() {
            let has = agreeing(given.len(), "has", "have");
            complain(&format!("warning: {} {has} no effect, since {why}", given.join(", ")));
        }
    }

    /// Prints text for people, and notes which topics it names in full.
    fn print_text(&self, text: impl Display) -> Result<(), CliError> {
        let text = text.to_string();
        self.named.borrow_mut().extend(self.topics.all().into_iter().filter(|name| text.contains(name)));
        print(text)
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
            return self.print_text(text);
        }
        self.said.borrow_mut().push(text.to_string());
        Ok(())
    }

    /// Like [`say`](Self::say), for a command whose work must go on even if its output cannot be written. The command
    /// then fails at its end.
    pub fn say_and_go_on(&self, text: impl Display) {
        if let Err(error) = self.say(text) {
            self.unwritten.borrow_mut().get_or_insert(error);
        }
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
        if self.is_json { self.print_json(json!(value)) } else { self.print_text(text()) }
    }

    /// Prints a list or a report that has the right [format](Self::format) already.
    pub fn document(&self, text: impl Display) -> Result<(), CliError> {
        self.claim();
        let text = text.to_string();
        match self.topics.only().filter(|_| self.is_json).map(|_| serde_json::from_str(&text)) {
            Some(Ok(value)) => self.print_json(value),
            _ => self.print_text(text),
        }
    }

    fn print_json(&self, mut value: Value) -> Result<(), CliError> {
        self.claim();
        self.topics.add_to(&mut value);
        print(harmless_json(format!("{value:#}")))
    }

    /// Leaves standard output to the command, which streams a document or a file's bytes.
    pub fn claim(&self) {
        self.is_claimed.set(true);
    }

    /// Prints the collected JSON object, if any, and the error, and returns the process's exit code.
    pub fn finish(self, done: Result<(), CliError>) -> ExitCode {
        if done.is_ok() {
            self.name_topics();
        }
        let done = done.and_then(|()| self.unwritten.take().map_or(Ok(()), Err));
        let failure = |error: &CliError| json!({ "error": error.to_string(), "kind": error.kind() });
        let said = self.said.take();
        let has_done_anything = done.is_ok() || !said.is_empty() || !self.fields.borrow().is_empty();
        let mut printed = Ok(());
        if self.is_json && !self.is_claimed.get() && has_done_anything {
            self.fields(json!({ "result": said.join("\n").trim() }));
            done.as_ref().err().into_iter().for_each(|error| self.fields(failure(error)));
            let mut object = Value::Object(self.fields.take());
            self.topics.add_to(&mut object);
            printed = print(harmless_json(object.to_string()));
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

/// Creates or empties a file for a command's result. Standard output is not opened anew, since that would empty a file
/// to which the shell appends.
pub(super) fn create(path: &Path, mode: u32) -> io::Result<File> {
    if is_stdout(path) {
        return stdout_as_file();
    }
    File::options().write(true).create(true).truncate(true).mode(mode).open(path)
}

/// Standard output, unbuffered.
pub(super) fn stdout_as_file() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// Converts a path into a JSON string. `json!` would panic on a path that is not UTF-8.
pub(super) fn path(path: &Path) -> Value {
    path.to_string_lossy().into()
}

/// Quotes a word of a command that the user may paste into a shell, if it needs that.
pub(super) fn word(text: &(impl AsRef<OsStr> + ?Sized)) -> String {
    let bytes = text.as_ref().as_bytes();
    let Some(text) = str::from_utf8(bytes).ok().filter(|text| !text.contains(is_disruptive)) else {
        return format!("$'{}'", bytes.escape_ascii());
    };
    let is_plain = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:,=".contains(it));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Converts a failed write into an error. If the reader has closed the pipe, it instead exits the process with success.
/// A command that has other work to finish must therefore write to [`Stdout`].
pub(super) fn unwritten(error: io::Error) -> CliError {
    if error.kind() == ErrorKind::BrokenPipe {
        std::process::exit(0);
    }
    CliError::Output(error)
}
