//! Serves a monthly statement as one ZIP file, which is written while it is sent.

use crate::pages::exchange::find_partner;
use crate::paths::STATEMENT;
use crate::request::Fields;
use crate::response;
use crate::viewer::Viewer;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use jiff::ZonedDateTime;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use tokio::sync::mpsc;
use waybill_admin::missing_evidence::MissingEvidence;
use waybill_admin::operations::statements::StatementTurn;
use waybill_admin::reply::Refused;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_consensus::node::Awaited;
use waybill_ledger::evidence::SourceError;
use waybill_node::hurrying::{self, Scope};
use waybill_protocol::text::plain;
use waybill_receipts::statement::{Month, PLAIN_TABLE_FILE, Query, Restriction, TABLE_FILE};
use waybill_tasks::{block_on, spawn_blocking};
use zip::write::{SimpleFileOptions, StreamWriter};
use zip::{DateTime, ZipWriter};

/// A table's rows arrive between the receipts, so they wait in memory. A longer table continues in further files.
const TABLE_BYTES_MAX: usize = 32 << 20;
const PIECE_BYTES: usize = 64 << 10;

type Pieces = mpsc::Sender<Result<Bytes, SourceError>>;

/// Starts the download. A failure after its first bytes breaks the connection, so the browser keeps no partial file.
pub(crate) async fn download(broker: &Arc<Broker>, viewer: &Viewer, fields: &Fields) -> Result<Response, Refused> {
    let session =
        viewer.session().map_err(|_| Refused(StatusCode::FORBIDDEN, "Sign in to download a statement.".into()))?;
    let ledgers = &broker.ledgers;
    let partner = find_partner(ledgers, viewer, fields.text("partner")).map_err(|reason| {
        viewer.note_refusal("page", STATEMENT, &reason);
        Refused(StatusCode::NOT_FOUND, reason)
    })?;
    let month: Month = fields
        .text("month")
        .parse()
        .map_err(|what| Refused(StatusCode::BAD_REQUEST, format!("For the month, {what}.")))?;
    let turn = StatementTurn::take()?;
    let node = &ledgers.consensus;
    let outstanding = hurrying::before_reading(node, &Scope::Partner(partner.clone()), Awaited::Countersignature).await;
    let restriction = restriction(broker, session);
    // The warnings name topics, which a restricted user may not be allowed to see.
    let missing =
        if restriction.is_some() { MissingEvidence::default() } else { MissingEvidence::of(node, &outstanding) };

    let name = format!("statement-{partner}-{month}.zip");
    let begun =
        session.begin(Change::export("partner", "statement", partner.as_str()).with("month", month.to_string()));
    let query = Query {
        org: ledgers.org.clone(),
        partner,
        month,
        now_ms: ledgers.now_ms(),
        restriction,
        has_plain_table: true,
    };
    let (pieces, mut body) = mpsc::channel(1);
    let mut archive = Archive::new(pieces.clone(), &viewer.zone.at(query.now_ms), TABLE_BYTES_MAX);
    let broker = broker.clone();
    let session = session.clone();
    spawn_blocking("web-page", move || {
        let written = turn.write(&broker, &session, &query, &mut |name, bytes| archive.add(name, bytes));
        let finished = written.and_then(|()| archive.finish());
        begun.end_with(finished.as_ref().err().map(ToString::to_string));
        // The error goes first, because dropping the archive would complete it.
        if let Err(error) = finished {
            tracing::warn!(%error, "aborted a statement");
            let _ = block_on(pieces.send(Err(error)));
        }
    });
    let body = Body::from_stream(stream::poll_fn(move |context| body.poll_recv(context)));
    Ok(missing.attach(response::attachment(&name, body)))
}

/// Returns the topics that a user may describe, unless that is all of them.
fn restriction(broker: &Broker, session: &Session) -> Option<Restriction> {
    if session.sees_every_topic() {
        return None;
    }
    let system = broker.ledgers.system();
    let all = system.topics().map(|topic| topic.id).chain(system.deleted_since(None));
    let topics = all.filter(|id| session.may_see_known(*id)).collect();
    Some(Restriction { user: plain(session.context.principal.user()), topics })
}

/// Packs a statement's files.
struct Archive {
    /// It is `None` once the archive is finished.
    zip: Option<ZipWriter<StreamWriter<BufWriter<ToBrowser>>>>,
    options: SimpleFileOptions,
    /// The tables, by their names.
    tables: BTreeMap<String, Table>,
    rows_bytes_max: usize,
}

/// A table's header, and its rows that are not written yet.
struct Table {
    header: Vec<u8>,
    rows: Vec<u8>,
    files_written: usize,
}

impl Archive {
    fn new(pieces: Pieces, now: &ZonedDateTime, rows_bytes_max: usize) -> Self {
        let [month, day, hour, minute] = [now.month(), now.day(), now.hour(), now.minute()].map(i8::unsigned_abs);
        let modified = DateTime::from_date_and_time(now.year().unsigned_abs(), month, day, hour, minute, 0);
        Archive {
            zip: Some(ZipWriter::new_stream(BufWriter::with_capacity(PIECE_BYTES, ToBrowser(pieces)))),
            options: SimpleFileOptions::default().last_modified_time(modified.unwrap_or_default()),
            tables: BTreeMap::new(),
            rows_bytes_max,
        }
    }

    /// Takes a whole file, or the next piece of a table.
    fn add(&mut self, name: &str, bytes: Vec<u8>) -> Result<(), SourceError> {
        if ![TABLE_FILE, PLAIN_TABLE_FILE].contains(&name) {
            return self.write(name, &[&bytes]);
        }
        let table = match self.tables.remove(name) {
            None => Table { header: bytes, rows: Vec::new(), files_written: 0 },
            Some(mut table) => {
                if table.rows.len() >= self.rows_bytes_max {
                    self.write_table(name, &mut table)?;
                }
                table.rows.extend(bytes);
                table
            }
        };
        self.tables.insert(name.to_owned(), table);
        Ok(())
    }

    fn finish(&mut self) -> Result<(), SourceError> {
        for (name, mut table) in std::mem::take(&mut self.tables) {
            self.write_table(&name, &mut table)?;
        }
        Ok(self.zip.take().ok_or("the archive is finished")?.finish()?.flush()?)
    }

    fn write_table(&mut self, name: &str, table: &mut Table) -> Result<(), SourceError> {
        table.files_written += 1;
        let name = match table.files_written {
            1 => name.to_owned(),
            number => name.replace('.', &format!("-{number}.")),
        };
        self.write(&name, &[&table.header, &std::mem::take(&mut table.rows)])
    }

    fn write(&mut self, name: &str, parts: &[&[u8]]) -> Result<(), SourceError> {
        let zip = self.zip.as_mut().ok_or("the archive is finished")?;
        zip.start_file(name, self.options)?;
        Ok(parts.iter().try_for_each(|part| zip.write_all(part))?)
    }
}

/// Hands bytes to the response, and blocks while the browser is behind.
struct ToBrowser(Pieces);

impl Write for ToBrowser {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = block_on(self.0.send(Ok(Bytes::copy_from_slice(bytes))));
        sent.map(|()| bytes.len()).map_err(|_| io::Error::other("the browser has disconnected"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_table_continues_in_further_files_with_its_header() {
        let (pieces, mut body) = mpsc::channel(16);
        let packing = tokio::task::spawn_blocking(move || {
            let mut archive = Archive::new(pieces, &ZonedDateTime::default(), 4);
            for (name, text) in
                [(TABLE_FILE, "h\n"), (TABLE_FILE, "1\n"), ("a.receipt", "a"), (TABLE_FILE, "2\n"), (TABLE_FILE, "3\n")]
            {
                archive.add(name, text.into()).unwrap();
            }
            archive.finish().unwrap();
        });
        packing.await.unwrap();
        let mut bytes = Vec::new();
        while let Some(piece) = body.recv().await {
            bytes.extend(piece.unwrap());
        }
        let mut zip = zip::ZipArchive::new(Cursor::new(bytes)).unwrap();
        let files = ["a.receipt", "statement.csv", "statement-2.csv"]
            .map(|name| io::read_to_string(zip.by_name(name).unwrap()).unwrap());
        assert_eq!((files, zip.len()), (["a", "h\n1\n2\n", "h\n3\n"].map(String::from), 3));
    }
}
