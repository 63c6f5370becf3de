//! Says why stored data cannot be used, in a form that callers can decide by.
//!
//! Only the code that has checked the bytes can tell damage from a failing system call or from another release's
//! format, so it names the [`Cause`]. A [`Fault`] carries that through layers that pass on any error, also inside an
//! [`io::Error`]. An error that nobody has classified is [`Cause::Unknown`], and never damage.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;

/// Why stored data cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Synced records of the journal are altered or gone, or so is a note or a snapshot that stands for such records.
    JournalDamaged {
        /// Where the damage begins, if the records before that place may be usable.
        from: Option<JournalPlace>,
    },
    /// Rows of the archive are altered or gone.
    ArchiveDamaged,
    /// A small file fails its checksums.
    FileDamaged,
    /// The operating system has refused or failed a call, for example for lack of permission, space or file
    /// descriptors. That says nothing about the data.
    System,
    /// The data passes its checksum, but this release cannot read it.
    OtherFormat,
    /// Nothing is known but the error's text.
    Unknown,
}

/// A place in a journal. Places of one journal are ordered as its records are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JournalPlace {
    /// The segment's file.
    pub file: PathBuf,
    /// The offset in that file.
    pub offset: u64,
}

/// An error that knows its cause.
pub trait Diagnose: Display {
    /// Returns the cause.
    fn diagnose(&self) -> Cause;
}

/// Any error, reduced to its cause and its text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Fault {
    /// What decisions may depend on.
    pub cause: Cause,
    /// What people are told.
    pub text: String,
}

impl Fault {
    /// Gives a text a cause.
    pub fn new(cause: Cause, text: impl Display) -> Self {
        Fault { cause, text: text.to_string() }
    }

    /// Keeps the cause that an error knows.
    pub fn of(error: impl Diagnose) -> Self {
        Fault::new(error.diagnose(), error)
    }

    /// Wraps an error whose cause is not known.
    pub fn unknown(text: impl Display) -> Self {
        Fault::new(Cause::Unknown, text)
    }

    /// Puts the name of a file, or of whatever else has failed, before the text.
    pub fn at(self, place: impl Display) -> Self {
        Fault { text: format!("{place}: {}", self.text), ..self }
    }
}

impl From<Fault> for io::Error {
    fn from(fault: Fault) -> Self {
        let kind = match fault.cause {
            Cause::System | Cause::Unknown => io::ErrorKind::Other,
            _ => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, fault)
    }
}

impl Diagnose for io::Error {
    fn diagnose(&self) -> Cause {
        match self.get_ref().and_then(|inner| inner.downcast_ref::<Fault>()) {
            Some(fault) => fault.cause.clone(),
            None if self.raw_os_error().is_some() => Cause::System,
            None => Cause::Unknown,
        }
    }
}

impl<E: Diagnose> Diagnose for &E {
    fn diagnose(&self) -> Cause {
        (**self).diagnose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_survives_an_io_error_and_is_never_read_from_a_text() {
        let damage = Fault::new(Cause::FileDamaged, "it is damaged (os error 5)");
        assert_eq!(Fault::of(io::Error::from(damage.clone())), damage);
        assert_eq!(io::Error::from_raw_os_error(24).diagnose(), Cause::System);
        assert_eq!(io::Error::new(io::ErrorKind::InvalidData, "it is damaged").diagnose(), Cause::Unknown);
    }
}
