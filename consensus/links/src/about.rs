//! Finds out which release each peer runs. We ask a peer each time the link to it is established.

use super::protocol::{Protocol, Service};
use super::{CallError, Peers};
use bytes::Bytes;
use std::time::Duration;
use waybill_tasks::Backoff;
use waybill_types::codec::Reader;
use waybill_types::{Codec, DecodeError, NodeId, Rules};

/// What a node reports about its release. This cannot be verified: a node of another organisation may claim anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct About {
    /// The release. Untrusted text from the peer: up to 64 characters of printable ASCII, without spaces.
    pub program: String,
    /// The newest rules that it supports.
    pub rules: Rules,
}

const PROGRAM_BYTES_MAX: usize = 64;
/// The first and the longest timeout for one request.
const PATIENCE_FIRST: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(60);

impl About {
    /// What this node reports about itself.
    pub fn this_program() -> Self {
        // All crates have the version of the release.
        About { program: env!("CARGO_PKG_VERSION").into(), rules: Rules::NEWEST }
    }

    /// Release 0.1, which does not have this call.
    pub fn first_release() -> Self {
        About { program: "0.1".into(), rules: Rules::FIRST }
    }

    pub(super) fn to_answer(&self) -> Bytes {
        let mut answer = Vec::new();
        self.program.encode(&mut answer);
        self.rules.encode(&mut answer);
        answer.into()
    }

    /// Decodes an answer. Trailing bytes are ignored, since later releases may append fields.
    pub(super) fn from_answer(answer: Bytes) -> Result<Self, DecodeError> {
        let mut input = Reader::new(answer);
        // Check the length before copying: an answer can be as long as a frame.
        let program = Bytes::decode(&mut input)?;
        if program.len() > PROGRAM_BYTES_MAX || !program.iter().all(u8::is_ascii_graphic) {
            return Err(DecodeError::Invalid("a release is up to 64 characters of printable ASCII"));
        }
        let program = program.iter().copied().map(char::from).collect();
        Ok(About { program, rules: Rules::decode(&mut input)? })
    }
}

/// Records which release a peer runs, once the link to it is up.
pub(super) async fn learn(peers: &Peers, node: NodeId, protocol: Protocol) {
    let about = if protocol < Service::About.since() { Some(About::first_release()) } else { ask(peers, node).await };
    if let (Some(about), Some(link)) = (about, peers.shared.link(node))
        && link.note_about(&about)
    {
        tracing::info!(peer = %node, program = %about.program, rules = %about.rules, "the peer's release");
        peers.shared.about_changed.send_replace(());
    }
}

/// Retries until there is an answer, since one in flight is lost if the peer's link to us breaks. While that link is
/// down, each request occupies one of the peer's [`calls_per_peer`](super::Limits::calls_per_peer), so we back off.
async fn ask(peers: &Peers, node: NodeId) -> Option<About> {
    let mut patience = Backoff::new(PATIENCE_FIRST, PATIENCE_MAX);
    loop {
        match peers.call(node, Service::About, Bytes::new(), patience.whole_pause()).await {
            Ok(answer) => {
                let about = About::from_answer(answer);
                return about
                    .inspect_err(|error| tracing::info!(peer = %node, %error, "the peer's release cannot be read"))
                    .ok();
            }
            Err(CallError::NoAnswer) => {}
            Err(CallError::NoLink | CallError::Refused) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_is_read_from_an_answer_with_fields_of_later_ones() {
        // The release with its length, and the rules.
        let answer = b"\0\0\0\x050.2.1\0\x02";
        let about = About { program: "0.2.1".into(), rules: Rules::SECOND };
        assert_eq!(about.to_answer(), answer[..]);
        assert_eq!(About::from_answer(Bytes::from_static(answer)), Ok(about.clone()));
        let appended = [&answer[..], b"more"].concat();
        assert_eq!(About::from_answer(appended.into()), Ok(about));
        assert_eq!(About::from_answer(Bytes::from_static(&answer[..10])), Err(DecodeError::Truncated));
    }

    #[test]
    fn a_release_that_is_no_short_plain_text_is_refused() {
        let read =
            |program: &str| About::from_answer(About { program: program.into(), ..About::first_release() }.to_answer());
        assert!(read(&"9".repeat(PROGRAM_BYTES_MAX)).is_ok());
        for program in [&"9".repeat(PROGRAM_BYTES_MAX + 1), "0.2\n0.3", "\x1b[2J", "0.2 ", "٠.٢"] {
            assert!(matches!(read(program), Err(DecodeError::Invalid(_))), "{program:?}");
        }
    }
}
