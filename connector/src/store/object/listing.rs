//! This module lists a bucket that other programs write to, with each key exactly as the bucket has it.
//!
//! `object_store` turns keys into paths. It drops a slash at either end, and fails a whole page if one key has `//`,
//! `..` or a control character. Our HTTP client therefore encodes the keys in the answer as hexadecimal, which is
//! always a valid path, and [`list_page`] decodes them again.

use super::address::BucketClient;
use object_store::ObjectMeta;
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesText, Event};
use quick_xml::{Reader, Writer};
use std::error::Error;
use waybill_types::hex;

/// The elements that hold a key or a prefix in the listings of S3 and Google, and in those of Azure.
const KEY_ELEMENTS: [&str; 3] = ["Key", "Prefix", "Name"];

/// Marks a request whose answer must go through [`encode_keys`].
#[derive(Clone, Copy)]
pub(super) struct ExactKeys;

/// One page of a listing.
#[derive(Debug)]
pub struct Page {
    /// The objects with their keys. Their `location` is meaningless.
    pub objects: Vec<(String, ObjectMeta)>,
    /// The prefixes that stand for deeper objects. Each ends in a slash.
    pub folders: Vec<String>,
    /// The token for the next page, unless this is the last.
    pub next: Option<String>,
}

/// How deep a listing goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// It has the objects whose keys have no further slash, and folders for the others.
    Children,
    /// It has all objects.
    All,
}

/// Lists a page of the keys that begin with `prefix`. `token` is `None` for the first page.
pub async fn list_page(
    client: &dyn BucketClient,
    prefix: &str,
    depth: Depth,
    token: Option<String>,
) -> object_store::Result<Page> {
    let delimiter = (depth == Depth::Children).then_some("/".into());
    let mut options = PaginatedListOptions { delimiter, page_token: token, ..PaginatedListOptions::default() };
    options.extensions.insert(ExactKeys);
    let page = client.list_paginated(Some(prefix).filter(|it| !it.is_empty()), options).await?;
    let objects = page.result.objects.into_iter().map(|object| Ok((decode(&object.location)?, object)));
    Ok(Page {
        objects: objects.collect::<object_store::Result<_>>()?,
        folders: page.result.common_prefixes.iter().map(decode).collect::<Result<_, _>>()?,
        next: page.page_token,
    })
}

/// Returns a listing's XML with all keys in hexadecimal.
pub(super) fn encode_keys(listing: &str) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
    // The reader's positions do not count a byte order mark.
    let listing = listing.trim_start_matches('\u{feff}');
    let mut reader = Reader::from_str(listing);
    let mut writer = Writer::new(Vec::new());
    loop {
        match reader.read_event()? {
            Event::Eof => return Ok(writer.into_inner()),
            Event::Start(start) if KEY_ELEMENTS.contains(&start.local_name().as_ref()) => {
                let span = reader.read_to_end(start.name())?;
                let key = unescape(&listing[span.start as usize..span.end as usize])?;
                writer.write_event(Event::Start(start.borrow()))?;
                writer.write_event(Event::Text(BytesText::new(&hex::encode(key.as_bytes()))))?;
                writer.write_event(Event::End(start.to_end()))?;
            }
            other => writer.write_event(other)?,
        }
    }
}

fn decode(encoded: &Path) -> object_store::Result<String> {
    let key = hex::decode(encoded.as_ref()).and_then(|bytes| String::from_utf8(bytes).ok());
    key.ok_or_else(|| object_store::Error::Generic { store: "listing", source: "a key was not encoded".into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_encoded_whole_and_the_rest_stays() {
        let listing = "<?xml version=\"1.0\"?><L><Contents><Key> a//&amp;&#x9;/</Key><ETag>&quot;e&quot;</ETag></Contents>\
                       <Prefix/><Blob><Name>ü</Name></Blob></L>";
        let encoded = "<?xml version=\"1.0\"?><L><Contents><Key>20612f2f26092f</Key><ETag>&quot;e&quot;</ETag></Contents>\
                       <Prefix/><Blob><Name>c3bc</Name></Blob></L>";
        assert_eq!(encode_keys(listing).unwrap(), encoded.as_bytes());
        assert_eq!(encode_keys(&format!("\u{feff}{listing}")).unwrap(), encoded.as_bytes(), "Azure sends that mark");
        assert!(encode_keys("<L><Key>no end").is_err());
    }
}
