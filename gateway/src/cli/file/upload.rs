//! Uploads files' bytes to the node. The command keeps no state between runs, because the node knows how far each
//! upload has got.

use super::hash;
use super::inputs::Input;
use super::order::Turn;
use super::pipe::{self, Producer};
use super::progress::{Meter, Progress};
use crate::cli::CliError;
use crate::cli::remote::{Remote, RemoteError, from_json, malformed};
use bytes::Bytes;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::pin::pin;
use std::time::{Duration, Instant};
use waybill_admin::operations::files::{
    Append, BYTES_AT_ONCE, Begin, Complete, Find, Put, PutSmall, Sent, Stage, StageSmall, Submit, Submitted, pack,
};
use waybill_admin::wire::Hex;
use waybill_ledger::manifest::Metadata;
use waybill_types::digest::Hasher;

/// While we wait for input, empty writes keep the connection from being closed as idle.
const KEEP_ALIVE_EVERY: Duration = Duration::from_millis(500);
/// The node abandons small files two minutes after they were staged, so those that have waited this long are staged
/// again.
const STAGED_FOR: Duration = Duration::from_secs(90);
const EMPTY: &str = "the input is empty, and would replace a file that is not: if that is meant, add --allow-empty";
const CHANGED: &str = "it has changed while it was being sent: send it again";

pub(super) struct Uploader<'a> {
    pub topic: &'a str,
    pub metadata: Metadata,
    /// The program and arguments whose output replaces standard input. It is empty without `--from-command`.
    pub command: &'a [PathBuf],
    pub allows_empty: bool,
    /// Whether the node can stage files and submit them later. A node of release 0.3 cannot, and commits files as they
    /// arrive.
    pub can_stage: bool,
    pub progress: &'a Progress,
}

impl Uploader<'_> {
    /// Sends files that fit into one request, and returns those that have not failed.
    pub async fn small<'a>(
        &self,
        remote: &mut Remote,
        inputs: &'a [Input],
        turn: &Turn<'_>,
    ) -> Result<Vec<(&'a Input, Sent)>, CliError> {
        let mut readable = Vec::new();
        let mut files = Vec::new();
        let mut contents = Vec::new();
        for input in inputs {
            if let Some(bytes) = self.progress.outcome(&input.name, read_whole(input))? {
                readable.push(input);
                files.push((input.name.clone(), bytes.len()));
                contents.push(bytes);
            }
        }
        let resend_before = readable.iter().map(|input| input.resend_before).collect();
        let body =
            pack(&Put { topic: self.topic.into(), metadata: self.metadata.clone(), files, resend_before }, &contents);
        let outcomes = remote.retrying(async |remote| self.put(remote, &body, turn).await).await?;
        self.progress.advance(inputs.iter().filter_map(|input| input.size).sum());
        let outcomes = readable.into_iter().zip(outcomes);
        let sent = outcomes.filter_map(|(input, outcome)| {
            Some((input, outcome.inspect_err(|reason| self.progress.fail(&input.name, reason)).ok()?))
        });
        Ok(sent.collect())
    }

    /// Sends one file of any size, and returns its size with the outcome.
    pub async fn large(&self, remote: &mut Remote, input: &Input, turn: &Turn<'_>) -> Result<(u64, Sent), RemoteError> {
        let mut meter = self.progress.meter();
        if input.size.is_some() {
            return remote.retrying(async |remote| self.attempt(remote, input, &mut meter, turn).await).await;
        }
        let (pipe, producer) = pipe::open(&input.path, self.command)?;
        remote.insist(&self.begin(input, None)).await?;
        self.piped(remote, input, pipe, producer, &mut meter, turn).await.map_err(|error| match error {
            RemoteError::Unavailable(reason) => {
                RemoteError::Unavailable(format!("{reason}; a pipe cannot be resumed, so send it again"))
            }
            refused => refused,
        })
    }

    async fn attempt(
        &self,
        remote: &mut Remote,
        input: &Input,
        meter: &mut Meter<'_>,
        turn: &Turn<'_>,
    ) -> Result<(u64, Sent), RemoteError> {
        let mut file = File::open(&input.path)?;
        let before = token(&file)?;
        let size = file.metadata()?.len();
        if let Some(there) = remote
            .ask(&Find { topic: self.topic.into(), name: input.name.clone(), only_own: true, or_readable: false })
            .await?
            && there.offset >= input.resend_before
            && (there.size, &there.metadata) == (size, &self.metadata)
            && hash(&file, size).await?.finish() == there.sha256.0
        {
            // If the meter is already at the end, an earlier attempt of this run sent the file and lost the answer, so
            // it does not count as unchanged.
            return Ok((size, Sent { offset: there.offset, is_unchanged: meter.reach(size), is_held: false }));
        }
        file.rewind()?;
        let position = remote.ask(&self.begin(input, Some(before.clone()))).await?;
        meter.resume(&input.name, position);
        let (size, complete) = write(remote, file.try_clone()?, position, meter, turn).await?;
        if token(&file)? != before {
            return Err(RemoteError::Refused(CHANGED.into()));
        }
        if !self.can_stage {
            return Ok((size, remote.ask(&complete).await?));
        }
        let node = remote.ask(&Stage(complete)).await?;
        self.await_turn(remote, turn, node).await?;
        let outcome = self.submit(remote, turn, node).await?.pop().ok_or_else(malformed)?;
        Ok((size, outcome.map_err(RemoteError::Refused)?))
    }

    /// Sends the content of a pipe. A pipe is its command's only input, so it does not wait for its turn.
    async fn piped(
        &self,
        remote: &mut Remote,
        input: &Input,
        pipe: File,
        producer: Option<Producer>,
        meter: &mut Meter<'_>,
        turn: &Turn<'_>,
    ) -> Result<(u64, Sent), RemoteError> {
        let (size, complete) = write(remote, pipe, 0, meter, turn).await?;
        if let Some(producer) = producer {
            keeping_alive(remote, producer.succeeded()).await??;
        } else if size == 0 && !self.allows_empty {
            let find = Find { topic: self.topic.into(), name: input.name.clone(), only_own: true, or_readable: true };
            if remote.ask(&find).await?.is_some_and(|there| there.size > 0) {
                return Err(RemoteError::Refused(EMPTY.into()));
            }
        }
        Ok((size, remote.ask(&complete).await?))
    }

    async fn put(
        &self,
        remote: &mut Remote,
        body: &Bytes,
        turn: &Turn<'_>,
    ) -> Result<Vec<Result<Sent, String>>, RemoteError> {
        if !self.can_stage {
            return remote.ask(&PutSmall(body.clone())).await;
        }
        loop {
            let node = remote.ask(&StageSmall(body.clone())).await?;
            let staged_at = Instant::now();
            self.await_turn(remote, turn, node).await?;
            if staged_at.elapsed() < STAGED_FOR {
                return self.submit(remote, turn, node).await;
            }
            remote.note_progress();
            turn.note_progress();
        }
    }

    async fn await_turn(&self, remote: &mut Remote, turn: &Turn<'_>, node: u64) -> Result<(), RemoteError> {
        let waited = keeping_alive(remote, turn.wait(node)).await.inspect_err(|_| {
            // Time spent waiting for other files must not count as a failure to reach the node.
            remote.note_progress();
            turn.note_progress();
        });
        if waited? {
            self.progress.remark("A file has made no progress within --order-timeout, so later files go ahead of it.");
        }
        Ok(())
    }

    /// Submits the staged files, which makes them appear in the topic. Later files may follow as soon as the node has
    /// fixed these files' place, without waiting for the ledger.
    async fn submit(
        &self,
        remote: &mut Remote,
        turn: &Turn<'_>,
        node: u64,
    ) -> Result<Vec<Result<Sent, String>>, RemoteError> {
        let submitting = async {
            let response = remote.open(&Submit).await?;
            turn.note_submitted(node);
            from_json::<Submitted>(&remote.rest(response).await?)?.map_err(RemoteError::Unavailable)
        };
        submitting.await.inspect_err(|_| {
            self.progress
                .remark("The node has not confirmed a file. If that is sent again, it may appear after later ones.");
            // Later files that have not been submitted yet must wait for this upload's next attempt.
            turn.note_progress();
        })
    }

    fn begin(&self, input: &Input, token: Option<String>) -> Begin {
        Begin { topic: self.topic.into(), name: input.name.clone(), metadata: self.metadata.clone(), token }
    }
}

/// Sends the bytes after `position`, and hashes the whole file. Each piece is read while the previous one is being
/// sent.
async fn write(
    remote: &mut Remote,
    file: File,
    mut position: u64,
    meter: &mut Meter<'_>,
    turn: &Turn<'_>,
) -> Result<(u64, Complete), RemoteError> {
    let start_reading = |file: File, mut hasher: Hasher| {
        waybill_tasks::spawn_blocking("reading", move || {
            let bytes = read(&file, BYTES_AT_ONCE as u64)?;
            hasher.update(&bytes);
            io::Result::Ok((file, hasher, bytes))
        })
    };
    let hasher = keeping_alive(remote, hash(&file, position)).await??;
    let mut reading = start_reading(file, hasher);
    loop {
        let (file, hasher, bytes) = keeping_alive(remote, reading).await?.map_err(io::Error::other)??;
        // Stop after a short read, because a terminal would wait for more input if it were read again after its end.
        let next = (bytes.len() == BYTES_AT_ONCE).then(|| start_reading(file, hasher.clone()));
        position += bytes.len() as u64;
        remote.send(&Append(bytes)).await?;
        if meter.reach(position) {
            remote.note_progress();
            turn.note_progress();
        }
        match next {
            Some(next) => reading = next,
            None => return Ok((position, Complete { sha256: Hex(hasher.finish()) })),
        }
    }
}

async fn keeping_alive<T>(remote: &mut Remote, work: impl Future<Output = T>) -> Result<T, RemoteError> {
    let mut work = pin!(work);
    loop {
        if let Ok(done) = tokio::time::timeout(KEEP_ALIVE_EVERY, &mut work).await {
            return Ok(done);
        }
        remote.send(&Append(Bytes::new())).await?;
    }
}

fn read_whole(input: &Input) -> Result<Bytes, RemoteError> {
    let file = File::open(&input.path)?;
    let size = input.size.unwrap_or(0);
    let before = token(&file)?;
    let bytes = read(&file, size + 1)?;
    if bytes.len() as u64 == size && token(&file)? == before {
        Ok(bytes)
    } else {
        Err(RemoteError::Refused(CHANGED.into()))
    }
}

fn read(file: &File, bytes_max: u64) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(bytes_max as usize);
    file.take(bytes_max).read_to_end(&mut bytes).map(|_| bytes.into())
}

/// Returns a token that identifies the file's current state without revealing its path. If two files have the same
/// token, the SHA-256 check fails the upload.
fn token(file: &File) -> io::Result<String> {
    let found = file.metadata()?;
    let state = format!("{} {} {} {}", found.ino(), found.len(), found.mtime(), found.mtime_nsec());
    Ok(Hasher::digest(b"waybill upload token", state.as_bytes()).to_string())
}
