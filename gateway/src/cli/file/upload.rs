//! Brings the bytes of files to the node. The command keeps no state: the node knows how far an upload has got.

use super::hash;
use super::inputs::{Input, is_dash};
use super::progress::{Meter, Progress};
use crate::cli::CliError;
use crate::cli::remote::{Remote, RemoteError, from_json};
use bytes::Bytes;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::pin::pin;
use std::time::Duration;
use waybill_admin::http::Hex;
use waybill_admin::remote::files::{BYTES_AT_ONCE, Begin, Complete, Find, Put, Sent, WRITE_PATH, pack};
use waybill_ledger::manifest::Metadata;
use waybill_types::digest::Hasher;

/// While we wait for input, empty writes keep the connection from being closed as idle.
const KEEP_ALIVE_EVERY: Duration = Duration::from_millis(500);
const CHANGED: &str = "it has changed while it was being sent: send it again";

pub(super) struct Uploader<'a> {
    pub topic: &'a str,
    pub metadata: Metadata,
    pub progress: &'a Progress,
}

impl Uploader<'_> {
    /// Sends files that fit into one request, and returns those that have not failed.
    pub async fn small<'a>(
        &self,
        remote: &mut Remote,
        inputs: &'a [Input],
    ) -> Result<Vec<(&'a Input, Sent)>, CliError> {
        let (mut readable, mut files, mut contents) = (Vec::new(), Vec::new(), Vec::new());
        for input in inputs {
            if let Some(bytes) = self.progress.outcome(&input.name, read_whole(input))? {
                readable.push(input);
                files.push((input.name.clone(), bytes.len()));
                contents.push(bytes);
            }
        }
        let body = pack(&Put { topic: self.topic.into(), metadata: self.metadata.clone(), files }, &contents);
        let answer = remote.retrying(async |remote| remote.post(Put::PATH, body.clone()).await).await?;
        self.progress.advance(inputs.iter().filter_map(|input| input.size).sum());
        let outcomes = readable.into_iter().zip(from_json::<Vec<Result<Sent, String>>>(&answer)?);
        let sent = outcomes.filter_map(|(input, outcome)| {
            Some((input, outcome.inspect_err(|reason| self.progress.fail(&input.name, reason)).ok()?))
        });
        Ok(sent.collect())
    }

    /// Sends a file of any size, and returns that too.
    pub async fn large(&self, remote: &mut Remote, input: &Input) -> Result<(u64, Sent), RemoteError> {
        let mut meter = self.progress.meter();
        if input.size.is_some() {
            return remote.retrying(async |remote| self.attempt(remote, input, &mut meter).await).await;
        }
        let pipe = if is_dash(&input.path) {
            io::stdin().as_fd().try_clone_to_owned()?.into()
        } else {
            File::open(&input.path)?
        };
        remote.insist(&self.begin(input, None)).await?;
        let sending = async {
            let (size, complete) = write(remote, pipe, 0, &mut meter).await?;
            Ok((size, remote.ask(&complete).await?))
        };
        sending.await.map_err(|error| match error {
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
    ) -> Result<(u64, Sent), RemoteError> {
        let mut file = File::open(&input.path)?;
        let (before, size) = (token(&file)?, file.metadata()?.len());
        if let Some(there) =
            remote.ask(&Find { topic: self.topic.into(), name: input.name.clone(), only_own: true }).await?
            && (there.size, &there.metadata) == (size, &self.metadata)
            && hash(&file, size).await?.finish() == there.sha256.0
        {
            // If the meter is at the end, we have sent it and lost the answer.
            return Ok((size, Sent { offset: there.offset, is_unchanged: meter.reach(size), is_held: false }));
        }
        file.rewind()?;
        let position = remote.ask(&self.begin(input, Some(before.clone()))).await?;
        meter.resume(&input.name, position);
        let (size, complete) = write(remote, file.try_clone()?, position, meter).await?;
        if token(&file)? != before {
            return Err(RemoteError::Refused(CHANGED.into()));
        }
        Ok((size, remote.ask(&complete).await?))
    }

    fn begin(&self, input: &Input, token: Option<String>) -> Begin {
        Begin { topic: self.topic.into(), name: input.name.clone(), metadata: self.metadata.clone(), token }
    }
}

/// Sends what follows `position`, and hashes all. Each piece is read while the one before it travels.
async fn write(
    remote: &mut Remote,
    file: File,
    mut position: u64,
    meter: &mut Meter<'_>,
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
        // A terminal would wait for more after its end.
        let next = (bytes.len() == BYTES_AT_ONCE).then(|| start_reading(file, hasher.clone()));
        position += bytes.len() as u64;
        remote.post(WRITE_PATH, bytes).await?;
        if meter.reach(position) {
            remote.note_progress();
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
        remote.post(WRITE_PATH, Bytes::new()).await?;
    }
}

fn read_whole(input: &Input) -> Result<Bytes, RemoteError> {
    let (file, size) = (File::open(&input.path)?, input.size.unwrap_or(0));
    let (before, bytes) = (token(&file)?, read(&file, size + 1)?);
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

/// Stands for this state of a file, and does not tell where it is. If two files share one, their SHA-256 fails the upload.
fn token(file: &File) -> io::Result<String> {
    let found = file.metadata()?;
    let state = format!("{} {} {} {}", found.ino(), found.len(), found.mtime(), found.mtime_nsec());
    Ok(Hasher::digest(b"waybill upload token", state.as_bytes()).to_string())
}
