//! Standard output and standard error. A reader that has gone, as `head` does, is not an error.

use super::CliError;
use std::ffi::OsStr;
use std::io::{self, ErrorKind, Write};

/// Standard output that discards what nobody reads any more. The command finishes its work, and its exit code stays true.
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

/// Prints a line.
pub(super) fn say(text: std::fmt::Arguments<'_>) -> Result<(), CliError> {
    Stdout.write_all(format!("{text}\n").as_bytes()).and_then(|()| Stdout.flush()).map_err(unwritten)
}

/// Prints an error or a warning. Unlike `eprintln!`, it does not panic if that fails.
pub(super) fn complain(text: &str) {
    let _ = writeln!(io::stderr(), "waybill: {text}");
}

/// Prints what a person should read, and a script that takes the output should not get.
pub(super) fn remark(text: &str) {
    let _ = writeln!(io::stderr(), "{}", text.trim_end());
}

/// Quotes a word of a command that the user may paste into a shell, if it needs that.
pub(super) fn word(text: &(impl AsRef<OsStr> + ?Sized)) -> String {
    let text = text.as_ref().to_string_lossy();
    let is_plain = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:".contains(it));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Describes a failed write. If the reader has gone, the process ends here with success: a command that has more to do than to
/// print writes to [`Stdout`].
pub(super) fn unwritten(error: io::Error) -> CliError {
    if error.kind() == ErrorKind::BrokenPipe {
        std::process::exit(0);
    }
    CliError::Output(error)
}
