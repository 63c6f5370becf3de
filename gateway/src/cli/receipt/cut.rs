//! Cuts an existing receipt, such as one from the receipt archive, down to the records that `receipt certificate` is
//! asked for. It needs no node.

use super::{archive, schemas};
use crate::cli::CliError;
use crate::cli::find::{KeyArguments, ReadingArguments, TextArguments, lines};
use crate::cli::output::remark;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use waybill_broker::schemas::ForReading;
use waybill_broker::search::{Criteria, Found, Matched, Matcher, Verdict};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::state_machine::Topic;
use waybill_protocol::batch::read_for_receipt;
use waybill_receipts::archive_names::{ROOTS_EXTENSION, offsets_in_name};
use waybill_receipts::receipt::{self, Arrived, Content, ExportError, Obstacle, ProvedSchemas, Story, VerifyError};
use waybill_receipts::statement::Direction;
use waybill_types::content::Record;
use waybill_types::plural::{agreeing, count};
use waybill_types::{NetworkChange, Offset, OrgId};
use waybill_web::certificate::Mark;

const UNDONE: &str = "no certificate is written";
/// An archive writes some of a batch's later evidence without its content.
const IN_EARLIER: &str = "In an archive, another receipt of the same offsets may have their records";

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("chosen").args(["offset", "key", "key_hex", "text"]))]
pub(super) struct CutArguments {
    /// The record at this offset.
    #[arg(long, value_parser = clap::value_parser!(Offset).range(0..))]
    offset: Option<Offset>,
    /// Look only in this partition. It is needed if the receipt has the offset in several.
    #[arg(long, requires = "chosen")]
    partition: Option<u32>,
    #[command(flatten)]
    key: KeyArguments,
    #[command(flatten)]
    text: TextArguments,
    #[command(flatten)]
    readings: ReadingArguments,
    /// Show only the deliveries to this organisation, and leave out those to other readers.
    #[arg(long, value_name = "ORG", requires = "chosen", value_parser = crate::cli::node::organisation)]
    pub receiver: Option<OrgId>,
    /// Also include the other records of their batches. Whoever has the page can read them.
    #[arg(long, requires = "chosen")]
    whole_batches: bool,
    /// A file with the parties' roots, without which a record cannot be cut out of its batch. Can be repeated. Those in
    /// the receipt's archive are found anyway.
    #[arg(long, value_name = "FILE", requires = "chosen")]
    roots: Vec<PathBuf>,
}

/// A receipt that is being cut.
struct Source<'a> {
    path: &'a Path,
    genesis: Genesis,
    changes: Vec<NetworkChange>,
    receiver: Option<&'a OrgId>,
}

impl CutArguments {
    /// Whether any records are chosen. Otherwise the receipt stays whole.
    pub fn is_given(&self) -> bool {
        self.offset.is_some() || self.key.key().is_some() || self.text.is_given()
    }

    /// Returns a receipt of the chosen records of the one at `path`, and their positions. `schemas` are files with the
    /// schemas by which keys and texts are read.
    pub fn cut(&self, path: &Path, genesis: &Path, schemas: &[PathBuf]) -> Result<(Vec<u8>, Vec<Mark>), CliError> {
        let (genesis, changes) = Genesis::load_with_changes(genesis)?;
        let source = Source { path, genesis, changes, receiver: self.receiver.as_ref() };
        let topic = source.topic()?;
        let (candidates, mut batches) = self.search(&source, &topic, schemas)?;
        self.settle(&mut batches, path)?;
        let listed = lines::all_in(&batches);
        lines::list(&listed);
        let chosen = BTreeSet::from_iter(listed.iter().map(|(batch, record)| (batch.partition, record.offset)));

        let part = source.narrow(path, &candidates[..], |stories| is_among(&stories[0], &topic, &batches))?;
        let mut part = source.for_receiver(path, part)?;
        if !self.whole_batches && batches.iter().any(|batch| batch.others > 0) {
            part = source.without_neighbours(&part, &self.roots(&source, &topic, &batches)?, &chosen)?;
        }
        let mark = |(partition, offset)| Mark { partition: Some(partition), first: offset, last: offset };
        Ok((part, chosen.into_iter().map(mark).collect()))
    }

    /// Returns the part of the receipt that has matches, and those matches.
    fn search(&self, source: &Source, topic: &Topic, schemas: &[PathBuf]) -> Result<(Vec<u8>, Vec<Matched>), CliError> {
        let criteria = self.text.added_to(self.readings.criteria(&self.key, false));
        if self.offset.is_none() {
            criteria.check().map_err(CliError::usage)?;
        }
        let matcher = source.matcher(&criteria, topic, schemas)?;
        let mut batches = Vec::new();
        let mut has_content = false;
        let mut in_doubt = 0_u64;
        let part = source.narrow(source.path, source.open()?, |stories| {
            let mut batch = described(&stories[0]);
            for record in stories.iter().flat_map(records_in) {
                has_content = true;
                let is_in_place = self.partition.is_none_or(|only| only == batch.partition)
                    && self.offset.is_none_or(|only| only == record.offset);
                match if is_in_place { matcher.judge(&record) } else { Verdict::Other } {
                    Verdict::Match(how) => batch.records.push(Found::matching(&record, how, matcher.schemas()).0),
                    verdict => {
                        batch.others += 1;
                        in_doubt += u64::from(verdict == Verdict::InDoubt);
                    }
                }
            }
            let has_matches = !batch.records.is_empty();
            batches.extend(has_matches.then_some(batch));
            has_matches
        })?;
        if !has_content {
            return Err(source.without_content());
        }
        batches.sort_by_key(|batch| (batch.partition, batch.first));
        if in_doubt > 0 {
            let records = count(in_doubt, "record");
            let verb = agreeing(in_doubt, "was", "were");
            remark(&format!("The search is not complete: {records} {verb} not understood, and may match too."));
        }
        Ok((part, batches))
    }

    /// Keeps the matches that the user means, and fails if there are none or if that is not clear.
    fn settle(&self, batches: &mut Vec<Matched>, path: &Path) -> Result<(), CliError> {
        // A file's name matches in any spelling, but only the exact bytes count if some file has them.
        let is_exact = |batch: &Matched| batch.is_file && batch.records.iter().any(|file| file.key == self.key.key());
        if batches.iter().any(is_exact) {
            batches.retain(is_exact);
        }
        self.readings.choose(batches, |record| record.is_key_partial, UNDONE)?;
        let name = path.display();
        match (self.offset, batches.len()) {
            (Some(offset), 0) => {
                Err(CliError::usage(format!("{name} shows no record at offset {offset}. {IN_EARLIER}")))
            }
            (Some(offset), 2..) => {
                Err(CliError::usage(format!("{name} has offset {offset} in several partitions: add --partition")))
            }
            (None, 0) => {
                Err(CliError::usage(format!("{name} shows no record with this {}. {IN_EARLIER}", self.text.or_key())))
            }
            _ => Ok(()),
        }
    }

    /// Reads what the files of roots say about these batches.
    fn roots(&self, source: &Source, topic: &Topic, batches: &[Matched]) -> Result<Vec<Vec<u8>>, CliError> {
        let stems = |partition| [Direction::Sent, Direction::Received].map(|it| it.file_stem(topic, partition));
        let wanted = Vec::from_iter(batches.iter().map(|batch| (stems(batch.partition), batch.first)));
        let is_wanted = |name: &str| {
            let covers = |stem: &String, first| offsets_in_name(name, stem).is_some_and(|it| it.contains(first));
            name.ends_with(ROOTS_EXTENSION)
                && wanted.iter().any(|(stems, first)| stems.iter().any(|stem| covers(stem, first)))
        };
        let mut roots = Vec::new();
        for path in self.roots.iter().chain(&archive::files_beside(source.path, is_wanted)?) {
            let file = File::open(path).map_err(|error| CliError::file(path, error))?;
            let mut has_any = false;
            let part = source.narrow(path, file, |stories| {
                let is_kept = is_among(&stories[0], topic, batches);
                has_any |= is_kept;
                is_kept
            })?;
            roots.extend(has_any.then(|| source.for_receiver(path, part)).transpose()?);
        }
        Ok(roots)
    }
}

impl Source<'_> {
    fn open(&self) -> Result<impl Read + use<>, CliError> {
        let file = File::open(self.path).map_err(|error| CliError::file(self.path, error))?;
        Ok(Arrived::read(file).map_err(|error| invalid(self.path, error))?.receipt)
    }

    fn topic(&self) -> Result<Topic, CliError> {
        let stories = receipt::stories_with(self.open()?, &self.genesis, &self.changes);
        let stories = stories.map_err(|error| invalid(self.path, error))?;
        // Only a receipt of format 1 has no topic, and that format has no content.
        stories.topic().cloned().ok_or_else(|| self.without_content())
    }

    fn without_content(&self) -> CliError {
        CliError::usage(format!(
            "{} has no content, so it has no records to choose from: export it --with-content, or choose none. {IN_EARLIER}",
            self.path.display()
        ))
    }

    fn matcher(&self, criteria: &Criteria, topic: &Topic, named: &[PathBuf]) -> Result<Matcher, CliError> {
        let receipts = schemas::of_topic(self.path, named, topic)?;
        let receipts = receipts.iter().map(Bytes::as_ref);
        let proved = ProvedSchemas::verify(receipts, &self.genesis, &self.changes, read_for_receipt);
        let schemas = Arc::new(proved.map_err(schemas::invalid)?.into_those_of(topic));
        Ok(Matcher::new(criteria, ForReading { schemas, ..ForReading::default() }, topic.has_files()))
    }

    /// Keeps some batches of `input`, which has come from the file at `path`.
    fn narrow(
        &self,
        path: &Path,
        input: impl Read,
        is_kept: impl FnMut(&[Story]) -> bool,
    ) -> Result<Vec<u8>, CliError> {
        let part = receipt::narrow(input, &self.genesis, &self.changes, read_for_receipt, is_kept);
        part.map_err(|error| invalid(path, error))
    }

    fn for_receiver(&self, path: &Path, part: Vec<u8>) -> Result<Vec<u8>, CliError> {
        let Some(receiver) = self.receiver else { return Ok(part) };
        let reduced = receipt::for_one_receiver(&part, receiver, &self.genesis, &self.changes, read_for_receipt);
        reduced.map_err(|error| invalid(path, error))
    }

    fn without_neighbours(
        &self,
        part: &[u8],
        roots: &[Vec<u8>],
        chosen: &BTreeSet<(u32, Offset)>,
    ) -> Result<Vec<u8>, CliError> {
        let cut = receipt::cut_to_records(part, roots, chosen, &self.genesis, &self.changes, read_for_receipt);
        cut.map_err(|mut error| {
            // The party may well have signed, so it must not be blamed for a file that is missing here.
            if let ExportError::PartOfBatch { obstacle: obstacle @ Obstacle::Unsigned(_), .. } = &mut error
                && roots.is_empty()
            {
                let reason =
                    format!("no file of its roots (*{ROOTS_EXTENSION}) is in this archive or named by --roots");
                *obstacle = Obstacle::NeverSigned(reason);
            }
            CliError::usage(error.to_string())
        })
    }
}

fn invalid(path: &Path, error: VerifyError) -> CliError {
    CliError::CheckFailed(format!("{} proves nothing: {error}", path.display()))
}

/// Whether a story is about one of these batches. A topic that was created anew has the same name and offsets.
fn is_among(story: &Story, topic: &Topic, batches: &[Matched]) -> bool {
    let place = (story.partition, *story.batch().start());
    story.topic_id == topic.id && batches.binary_search_by_key(&place, |batch| (batch.partition, batch.first)).is_ok()
}

/// Describes a story's batch as a search does, still without any records.
fn described(story: &Story) -> Matched {
    let (first, last) = story.batch().into_inner();
    let sent = &story.events[0];
    Matched {
        partition: story.partition,
        first,
        last,
        sender: sent.org.to_string(),
        sent_ms: sent.time_ms,
        note: None,
        is_file: story.file().is_some(),
        records: Vec::new(),
        others: 0,
        neighbours: Vec::new(),
        reach: None,
    }
}

/// Returns the records that a story shows. A file counts as a record whose key is its name.
fn records_in(story: &Story) -> Vec<Record> {
    match &story.content {
        Some(Content::Sent(records) | Content::Rewritten(records)) => records.clone(),
        Some(Content::File(file)) => {
            vec![Record { offset: story.offset, key: Some(file.name.clone().into()), ..Record::default() }]
        }
        None => Vec::new(),
    }
}
