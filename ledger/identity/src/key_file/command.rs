//! This module runs the operator's key command, which prints the secret that encrypts key files.
//!
//! The command runs without a shell and with a timeout, and the process caches the secret.

use parking_lot::Mutex;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use std::io::{self, ErrorKind, Read};
use std::ops::RangeInclusive;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

/// How long a command may take, unless `key.timeout.ms` says otherwise.
pub const TIMEOUT_MS_DEFAULT: u64 = 60_000;
/// The largest `key.timeout.ms`: a day, for a command that waits for a person.
pub const TIMEOUT_MS_MAX: u64 = 86_400_000;

/// The allowed length of a secret. The minimum, as hexadecimal digits, gives 128 bits.
const SECRET_CHARACTERS: RangeInclusive<usize> = 32..=4096;
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// How much of the command's standard error is quoted in an error message.
const QUOTED_CHARACTERS_MAX: usize = 400;
/// The length of the shortest tokens that the usual secret stores issue. Quoted output hides words that could be such a
/// token.
const TOKEN_CHARACTERS_MIN: usize = 20;
const POLL: Duration = Duration::from_millis(5);
/// How long a failure is cached, so that files read right after it do not each wait for a command that hangs.
const FAILURE_CACHED_FOR: Duration = Duration::from_secs(2);
const SHELL_OPERATORS: [&str; 7] = ["|", "||", "&&", ";", "<", ">", "&"];

/// A program, with its arguments, that prints the secret. It runs when the secret is first needed, and the process then
/// caches the secret.
#[derive(derive_more::Debug)]
#[debug("KeyCommand")]
pub struct KeyCommand {
    /// The program and its arguments, or the reason why the command must not run.
    words: Result<Vec<String>, String>,
    timeout: Duration,
    last: Mutex<Option<Outcome>>,
}

struct Outcome {
    secret: Result<Secret, String>,
    at: Instant,
    /// Whether two runs have printed the same secret.
    is_confirmed: bool,
}

/// The secret that a key command printed.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Secret")]
pub(super) struct Secret(Vec<u8>);

impl KeyCommand {
    /// Splits a line into words as a shell does, but expands nothing.
    pub fn parse(line: &str, timeout_ms: u64) -> Result<Self, String> {
        let words = shlex::split(line).ok_or("a quotation mark is not closed")?;
        if let Some(operator) = words.iter().find(|word| SHELL_OPERATORS.contains(&word.as_str())) {
            return Err(format!("no shell runs this command, so {operator} has no meaning: put it into a script"));
        }
        if words.is_empty() {
            return Err("it names no program".into());
        }
        Ok(KeyCommand { words: Ok(words), timeout: Duration::from_millis(timeout_ms), last: Mutex::default() })
    }

    /// Creates a command that never runs, and fails with `reason` whenever its secret is needed.
    pub fn refused(reason: String) -> Self {
        KeyCommand { words: Err(reason), timeout: Duration::ZERO, last: Mutex::default() }
    }

    /// Reads the command from an environment variable. Returns `None` if the variable is unset or empty.
    pub(super) fn from_variable(name: &str) -> Option<Self> {
        let line = env::var_os(name).filter(|line| !line.as_encoded_bytes().trim_ascii().is_empty())?;
        let timeout_ms = env::var("WAYBILL_KEY_TIMEOUT_MS").map_or(Ok(TIMEOUT_MS_DEFAULT), |text| {
            let timeout_ms = text.trim().parse().ok().filter(|it| (1..=TIMEOUT_MS_MAX).contains(it));
            timeout_ms.ok_or_else(|| format!("WAYBILL_KEY_TIMEOUT_MS is not a number from 1 to {TIMEOUT_MS_MAX}"))
        });
        let parsed = timeout_ms.and_then(|timeout_ms| Self::parse(line.to_str().ok_or("it is not UTF-8")?, timeout_ms));
        Some(parsed.unwrap_or_else(|reason| Self::refused(format!("{name} cannot be used: {reason}"))))
    }

    /// Makes sure that new keys can be encrypted.
    pub fn check(&self) -> Result<(), String> {
        self.confirmed_secret().map(drop)
    }

    /// Whether the command's last run failed. The failure may be temporary, as when a KMS is down.
    pub fn has_failed(&self) -> bool {
        self.words.is_ok() && self.last.lock().as_ref().is_some_and(|last| last.secret.is_err())
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        (&self.words, self.timeout) == (&other.words, other.timeout)
    }

    pub(super) fn secret(&self) -> Result<Secret, String> {
        let mut last = self.last.lock();
        last.take_if(|last| last.secret.is_err() && last.at.elapsed() > FAILURE_CACHED_FOR);
        let run = || Outcome { secret: self.run(), at: Instant::now(), is_confirmed: false };
        last.get_or_insert_with(run).secret.clone()
    }

    /// Returns the secret, once a second run has printed the same one. If the command generated a new secret each time,
    /// the keys encrypted with it would be lost.
    pub(super) fn confirmed_secret(&self) -> Result<Secret, String> {
        let secret = self.secret()?;
        if let Some(last) = self.last.lock().as_mut().filter(|last| !last.is_confirmed) {
            if self.run()? != secret {
                return Err(
                    "the key command prints a different secret each time: it must print one that is stored".into()
                );
            }
            last.is_confirmed = true;
        }
        Ok(secret)
    }

    fn run(&self) -> Result<Secret, String> {
        let words = self.words.as_ref().map_err(String::clone)?;
        let (program, arguments) = words.split_first().ok_or("the key command names no program")?;
        // Errors name only the program, because its arguments may contain a token.
        let failed = |what: String| format!("the key command `{program}` {what}");
        // A core dump would write the decrypted keys to disk.
        set_dumpable_behavior(DumpableBehavior::NotDumpable)
            .map_err(|error| failed(format!("was not run, since core dumps cannot be switched off: {error}")))?;
        let mut command = Command::new(program);
        // Run in `/`, so that the same command line works in a service and in any operator's shell. Remove
        // `NOTIFY_SOCKET`, because systemd expects notifications only from the node.
        command.args(arguments).current_dir("/").env_remove("NOTIFY_SOCKET");
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| {
            failed(format!("cannot be started: {error}. Give its absolute path, or add it to PATH"))
        })?;
        let mut output = Vec::new();
        let mut errors = Vec::new();
        let ended = wait(&mut child, self.timeout, &mut output, &mut errors);
        if !matches!(ended, Ok(Some(_))) {
            let _ = child.kill().and_then(|()| child.wait());
        }
        let said = quote(&errors, &output);
        match ended.map_err(|error| failed(format!("cannot be read: {error}")))? {
            // The wait ends early if the command prints too much. Report that as a wrong secret, not as a time-out.
            _ if output.len() > OUTPUT_BYTES_MAX => Secret::printed(&output).map_err(failed),
            Some(status) if status.success() => Secret::printed(&output).map_err(failed),
            Some(status) => {
                let is_misplaced =
                    |word: &String| word.starts_with('~') || Path::new(word).is_relative() && Path::new(word).exists();
                let remedy =
                    if arguments.iter().any(is_misplaced) { ". It runs in /, so give it absolute paths" } else { "" };
                Err(failed(format!("has failed ({status}){said}{remedy}")))
            }
            None => Err(failed(format!("has not ended within {} ms (key.timeout.ms){said}", self.timeout.as_millis()))),
        }
    }
}

impl Secret {
    /// Parses a command's output. The format is strict, so that an error message, or the `null` of a missing field,
    /// cannot become the secret.
    pub fn printed(output: &[u8]) -> Result<Self, String> {
        // The command may print a file that an editor saved, so decode the output like a text file.
        let text = waybill_storage::text_file::decode(output).unwrap_or_default();
        let line = text.as_bytes().trim_ascii();
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=-_".contains(byte);
        if SECRET_CHARACTERS.contains(&line.len()) && line.iter().all(is_allowed) {
            return Ok(Secret(line.to_vec()));
        }
        Err(format!(
            "has printed {} bytes that are not a valid secret: it must print one line of {} to {} characters of Base64 or hexadecimal, \
             such as a stored output of `openssl rand -base64 32`",
            output.len(),
            SECRET_CHARACTERS.start(),
            SECRET_CHARACTERS.end()
        ))
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Waits for the child to exit, and collects its output. Returns `None` if it takes too long or prints too much. This
/// does not wait for the pipes to close, since a command may leave an agent running.
fn wait(
    child: &mut Child,
    timeout: Duration,
    output: &mut Vec<u8>,
    errors: &mut Vec<u8>,
) -> io::Result<Option<ExitStatus>> {
    let (mut stdout, mut stderr) = child.stdout.take().zip(child.stderr.take()).ok_or(ErrorKind::BrokenPipe)?;
    let deadline = Instant::now() + timeout;
    loop {
        let ended = child.try_wait()?;
        drain(&mut stdout, output)?;
        drain(&mut stderr, errors)?;
        errors.drain(..errors.len().saturating_sub(OUTPUT_BYTES_MAX));
        if ended.is_some() || output.len() > OUTPUT_BYTES_MAX || Instant::now() >= deadline {
            return Ok(ended);
        }
        thread::sleep(POLL);
    }
}

/// Reads the bytes that are available in a pipe, without blocking.
fn drain(pipe: &mut (impl Read + AsFd), into: &mut Vec<u8>) -> io::Result<()> {
    fcntl_setfl(&*pipe, OFlags::NONBLOCK)?;
    match pipe.take(OUTPUT_BYTES_MAX as u64 + 1).read_to_end(into) {
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        _ => Ok(()),
    }
}

/// Formats the end of the command's standard error as one line. Words that repeat its standard output, or could be a
/// secret, are hidden.
fn quote(errors: &[u8], output: &[u8]) -> String {
    let errors = String::from_utf8_lossy(errors);
    let output = String::from_utf8_lossy(output);
    let could_be_secret = |word: &str| {
        let mut runs = word.split(|it: char| !it.is_ascii_alphanumeric() && !"+/=-_".contains(it));
        // Paths and the names of errors are long too, but rarely have digits.
        let length_min =
            |run: &str| if run.starts_with('/') { *SECRET_CHARACTERS.start() } else { TOKEN_CHARACTERS_MIN };
        runs.any(|run| run.len() >= length_min(run) && run.contains(|it: char| it.is_ascii_digit()))
            || output.split_whitespace().any(|printed| printed.len() >= 16 && word.contains(printed))
    };
    let words = errors.split(|it: char| it.is_whitespace() || it.is_control()).filter(|word| !word.is_empty());
    let line = words.map(|word| if could_be_secret(word) { "[hidden]" } else { word }).collect::<Vec<_>>().join(" ");
    let end: String = line.chars().skip(line.chars().count().saturating_sub(QUOTED_CHARACTERS_MAX)).collect();
    if end.is_empty() { end } else { format!(": {end}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "q1Jp0Zb3+Yx9/TT2cE4uV7nA5sKdLw8HfGm6RiOy0Xk=";

    fn command(line: &str) -> KeyCommand {
        KeyCommand::parse(line, TIMEOUT_MS_DEFAULT).unwrap()
    }

    #[test]
    fn a_command_that_fails_hangs_or_prints_rubbish_is_named_with_the_reason_and_no_secret() {
        for (line, reason) in [
            ("/no/such/program --token x", "`/no/such/program` cannot be started"),
            ("sh -c 'echo vault is sealed >&2; exit 2'", "`sh` has failed (exit status: 2): vault is sealed"),
            (&format!("sh -xc 'echo {SECRET}; false'"), "echo [hidden]"),
            (&format!("sh -c 'echo {SECRET} >&2; false'"), ": [hidden]"),
            ("sh -c 'echo token=hvs.abcDEF123456789012345678 >&2; false'", ": [hidden]"),
            ("cat Cargo.toml", "It runs in /, so give it absolute paths"),
            ("true", "has printed 0 bytes that are not a valid secret"),
            ("echo null", "has printed 5 bytes"),
            ("echo No value was found at secret/data/waybill", "not a valid secret"),
            (&format!("echo secret: {SECRET}"), "not a valid secret"),
            ("yes", "not a valid secret"),
            ("head -c 32 /dev/zero", "not a valid secret"),
        ] {
            let command = command(line);
            let error = command.secret().unwrap_err();
            assert!(error.contains(reason) && !error.contains(SECRET) && command.has_failed(), "{line}: {error}");
        }
        let error = KeyCommand::parse("sleep 600", 50).unwrap().secret().unwrap_err();
        assert!(error.contains("has not ended within 50 ms (key.timeout.ms)"), "{error}");
        assert!(command("sh -c 'head -c 33 /dev/urandom | base64'").check().unwrap_err().contains("each time"));
    }

    #[test]
    fn no_shell_reads_the_line() {
        let words = command(r#"age -d "/a b/$(id)" '$HOME' *"#).words.unwrap();
        assert_eq!(words, ["age", "-d", "/a b/$(id)", "$HOME", "*"]);
        for (line, reason) in [("vault read | jq", "into a script"), ("age 'x", "not closed"), (" ", "no program")] {
            assert!(KeyCommand::parse(line, 1).unwrap_err().contains(reason));
        }
    }

    #[test]
    fn the_secret_is_asked_for_once_and_a_talkative_command_does_not_block() {
        let dir = tempfile::tempdir().unwrap();
        let runs = dir.path().join("runs");
        let line = format!("sh -c 'echo >>{}; head -c 300000 /dev/zero >&2; echo {SECRET}'", runs.display());
        let command = command(&line);
        assert_eq!(command.secret().unwrap().bytes(), SECRET.as_bytes());
        assert_eq!(command.secret().unwrap().bytes(), SECRET.as_bytes());
        assert_eq!(std::fs::read(runs).unwrap(), b"\n");
    }
}
