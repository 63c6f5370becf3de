//! Who may write under a name.
//!
//! A file that is there is replaced only if the sink wrote these bytes under exactly this name. So it does not matter which
//! spellings a file system takes for one name, and what a local program has written or changed stays.

use super::Sink;
use crate::medium::Stamp;
use crate::session::Failure;
use crate::state::{Key, Row};
use std::io::{self, ErrorKind};
use waybill_broker::files::File;
use waybill_storage::table::Change;
use waybill_types::{Offset, OrgId, codec_struct};

/// The last file that a sink has begun to put under a name.
struct Written {
    manifest: Offset,
    /// Its sender and a keyed hash of its SHA-256. Then those of the file before it, which a crash may have left there.
    versions: Vec<(OrgId, Key)>,
}
codec_struct!(Written { manifest, versions });

/// A file that may be written.
pub(super) struct Admitted {
    pub file: File,
    pub replaces: Option<Stamp>,
    /// What must be durable before it appears.
    pub row: Change,
}

impl Sink {
    /// `None` if the same bytes are there, or a newer version has been.
    pub(super) async fn admit(&self, file: &File, key: Key, there: Option<Stamp>) -> Result<Option<Admitted>, Failure> {
        let (state, manifest, sender) = (&self.session.state, file.entry.base_offset, &file.entry.sender);
        let earlier = match state.read::<Written>(Row::Name(key))? {
            Some(written) if written.manifest > manifest => return Ok(None),
            written => written.map(|written| written.versions).unwrap_or_default(),
        };
        let content = state.key(&file.manifest.sha256.0);
        let mut written = Written { manifest, versions: vec![(sender.clone(), content)] };
        if let Some(stamp) = there {
            let taken = || io::Error::from(ErrorKind::AlreadyExists);
            if earlier.is_empty() && stamp.size != file.manifest.size {
                return Err(taken().into());
            }
            let found = state.key(&self.settings.medium.sha256(&file.manifest.name.as_str().into(), stamp).await?.0);
            let replaceable = earlier.iter().find(|it| it.1 == found && [&it.0, &self.owner].contains(&sender));
            if found == content {
                // Sending the same bytes does not make a local file the sender's.
                state.write([Row::Name(key).set(&Written { manifest, versions: earlier })]);
                return Ok(None);
            }
            written.versions.push(replaceable.ok_or_else(taken)?.clone());
        }
        Ok(Some(Admitted { file: file.clone(), replaces: there, row: Row::Name(key).set(&written) }))
    }
}

/// Why a name will not do, if that is what an error means. Any other error may pass.
pub(super) fn refusal(error: &io::Error) -> Option<String> {
    match error.kind() {
        ErrorKind::AlreadyExists | ErrorKind::IsADirectory => {
            Some("its name is taken by a local file, a folder, a link or another sender's file".into())
        }
        ErrorKind::NotADirectory => Some("its path leads through a link or a file".into()),
        ErrorKind::CrossesDevices => Some("its path leads to another file system".into()),
        ErrorKind::InvalidFilename | ErrorKind::InvalidInput => Some(error.to_string()),
        _ => None,
    }
}
