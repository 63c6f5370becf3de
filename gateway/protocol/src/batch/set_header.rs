//! Adds a header to every record of a batch, in a way that the producer cannot forge.

use std::io::{self, Read};

use super::Canonical;
use super::compress::compress;
use super::records::{RecordsError, put_varlong, read_varlong};
use super::thin::{WholeRecords, sealed};

/// Appends the header to each record, and removes all other headers of that name, ignoring case. Everything else stays
/// the same.
///
/// Records may have any number of headers here, so that a sender cannot stop a partition's readers with one record.
pub fn with_header(batch: &Canonical, name: &str, value: &[u8]) -> Result<Canonical, RecordsError> {
    let codec = batch.facts.codec;
    let unreadable = |reason| RecordsError::Unreadable { codec, reason };
    let mut header = Vec::new();
    put_part(&mut header, name.as_bytes());
    put_part(&mut header, value);

    let mut plain = Vec::new();
    for record in WholeRecords::of(batch)? {
        put_part(&mut plain, &replaced(&record?.bytes, name, &header).map_err(unreadable)?);
    }
    Ok(sealed(batch.header, compress(codec, &plain).map_err(unreadable)?.into())?)
}

fn replaced(record: &[u8], name: &str, header: &[u8]) -> io::Result<Vec<u8>> {
    let rest = &mut &*record;
    // Attributes, timestamp, offset, key and value.
    rest.read_exact(&mut [0])?;
    read_varlong(rest)?;
    read_varlong(rest)?;
    take_part(rest)?;
    take_part(rest)?;
    let mut body = record[..record.len() - rest.len()].to_vec();

    let mut kept = Vec::new();
    let mut count = 1;
    for _ in 0..read_varlong(rest)? {
        let whole = *rest;
        let is_kept = !take_part(rest)?.eq_ignore_ascii_case(name.as_bytes());
        take_part(rest)?;
        if is_kept {
            kept.extend_from_slice(&whole[..whole.len() - rest.len()]);
            count += 1;
        }
    }
    put_varlong(&mut body, count);
    body.extend([&kept, header].concat());
    Ok(body)
}

/// Takes one length-prefixed part from `rest`. A null part counts as empty.
fn take_part<'a>(rest: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let length = usize::try_from(read_varlong(rest)?).unwrap_or(0);
    Ok(rest.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?)
}

fn put_part(out: &mut Vec<u8>, part: &[u8]) {
    put_varlong(out, part.len() as i64);
    out.extend_from_slice(part);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::build::{Builder, every_codec};
    use crate::batch::produced;
    use crate::batch::{edited, inspect};
    use bytes::Bytes;

    #[test]
    fn a_forged_header_is_replaced_and_all_else_stays() {
        let header = |name: &'static str, value: Option<&'static str>| (Bytes::from(name), value.map(Bytes::from));
        for (codec, compress) in every_codec() {
            let two = Builder::new(50).record(50, None, Some(b"a")).record(7, Some(b"k"), None).producer(7, 1, 40);
            let forged =
                edited::<RecordsError>(&produced(two.compress(codec, compress).build()).unwrap(), |at, record| {
                    let all =
                        [header("Sender", Some("initech")), header("trace", None), header("sender", Some("acme"))];
                    record.headers = if at == 0 { all.into() } else { Vec::new() };
                    Ok(())
                });
            let marked = produced(with_header(&forged.unwrap(), "sender", b"globex").unwrap().to_bytes()).unwrap();

            let mut found = Vec::new();
            inspect::<RecordsError>(&marked, |_, it| {
                found.push((it.key, it.value, it.headers));
                Ok(())
            })
            .unwrap();
            let ours = header("sender", Some("globex"));
            let first = (None, Some(Bytes::from("a")), vec![header("trace", None), ours.clone()]);
            assert_eq!(found, [first, (Some(Bytes::from("k")), None, vec![ours])]);
            assert_eq!((marked.facts.codec, marked.header.producer_id), (codec, 7));
        }
    }

    #[test]
    fn it_takes_more_headers_than_a_contract_does() {
        let mut record = vec![0, 0, 0, 1, 1];
        put_varlong(&mut record, 5_000);
        record.extend([0, 1].repeat(5_000));
        assert_eq!(replaced(&record, "sender", b"xyz").unwrap().len(), record.len() + 3);
        assert!(replaced(&record[..9_000], "sender", b"xyz").is_err());
    }
}
