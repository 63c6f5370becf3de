//! Lists files, uploads and parts, one page at a time.

use super::uploads::{ETAG, find, upload_id};
use crate::call::Call;
use crate::checksum::{ALGORITHM, TYPE, with_checksums};
use crate::error::refused;
use crate::headers::time;
use crate::xml;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::*;
use s3s::{S3Request, S3Result, s3_error};
use waybill_broker::files::{Listed, Listing, Page};
use waybill_types::{OrgId, hex};

/// The most entries in one page, as in S3.
const PAGE_MAX: usize = 1000;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub async fn by_marker(call: &Call, request: S3Request<ListObjectsInput>) -> S3Result<ListObjectsOutput> {
    let ListObjectsInput { bucket, prefix, delimiter, marker, max_keys, encoding_type, .. } = request.input;
    let names = Names::new(&encoding_type)?;
    let marker = names.original(marker);
    let listing = listing([&prefix, &delimiter, &marker], max_keys)?;
    let Page { files, folders, next } = page(call, &bucket, listing).await?;
    Ok(ListObjectsOutput {
        name: Some(bucket),
        prefix: names.show(listing.prefix),
        marker: names.show(listing.after),
        max_keys: Some(listing.limit as i32),
        delimiter: delimiter.and_then(|it| names.show(&it)),
        is_truncated: Some(next.is_some()),
        next_marker: next.and_then(|it| names.show(&it)),
        contents: names.files(files, true),
        common_prefixes: names.folders(folders),
        encoding_type,
        ..Default::default()
    })
}

pub async fn by_token(call: &Call, request: S3Request<ListObjectsV2Input>) -> S3Result<ListObjectsV2Output> {
    let input = request.input;
    let names = Names::new(&input.encoding_type)?;
    let foreign = || s3_error!(InvalidArgument, "the continuation token is not from a listing");
    let after = match input.continuation_token.as_deref() {
        None | Some("") => names.original(input.start_after.clone()),
        Some(token) => Some(hex::decode(token).and_then(|name| String::from_utf8(name).ok()).ok_or_else(foreign)?),
    };
    let listing = listing([&input.prefix, &input.delimiter, &after], input.max_keys)?;
    let Page { files, folders, next } = page(call, &input.bucket, listing).await?;
    Ok(ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: names.show(listing.prefix),
        max_keys: Some(listing.limit as i32),
        delimiter: input.delimiter.and_then(|it| names.show(&it)),
        start_after: input.start_after.and_then(|it| names.show(&it)),
        continuation_token: input.continuation_token,
        key_count: Some((files.len() + folders.len()) as i32),
        is_truncated: Some(next.is_some()),
        next_continuation_token: next.map(|name| hex::encode(name.as_bytes())),
        contents: names.files(files, input.fetch_owner == Some(true)),
        common_prefixes: names.folders(folders),
        encoding_type: input.encoding_type,
        ..Default::default()
    })
}

pub async fn uploads(
    call: &Call,
    request: S3Request<ListMultipartUploadsInput>,
) -> S3Result<ListMultipartUploadsOutput> {
    let input = request.input;
    let names = Names::new(&input.encoding_type)?;
    let marker = names.original(input.key_marker);
    let Listing { prefix, delimiter, after, limit } =
        listing([&input.prefix, &input.delimiter, &marker], input.max_uploads)?;
    let bucket = call.bucket(&input.bucket).await?;
    let open = bucket.uploads().await.map_err(refused)?;
    let after_id = input.upload_id_marker.filter(|id| !id.is_empty());
    // A folder is a row without an id.
    let rows = open.iter().filter_map(|upload| {
        let name = upload.description.name.as_str();
        Some(match name.strip_prefix(prefix)?.find(delimiter).filter(|_| !delimiter.is_empty()) {
            Some(end) => (&name[..prefix.len() + end + delimiter.len()], None, 0),
            None => (name, Some(upload_id(&bucket, upload.id)), upload.begun_ms),
        })
    });
    let mut rows: Vec<_> =
        rows.filter(|(name, id, _)| *name > after || *name == after && after_id.is_some() && *id > after_id).collect();
    rows.sort();
    rows.dedup();
    let last = rows.get(limit).and(rows[..limit.min(rows.len())].last()).cloned();
    let (uploads, folders): (Vec<_>, Vec<_>) = rows.into_iter().take(limit).partition(|(_, id, _)| id.is_some());
    let uploads = uploads.into_iter().map(|(name, upload_id, begun_ms)| MultipartUpload {
        key: names.show(name),
        upload_id,
        initiated: Some(time(begun_ms)),
        owner: owner(&call.broker().ledgers.org),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        ..Default::default()
    });
    Ok(ListMultipartUploadsOutput {
        bucket: Some(input.bucket),
        prefix: names.show(prefix),
        delimiter: input.delimiter.as_deref().and_then(|it| names.show(it)),
        key_marker: names.show(after),
        upload_id_marker: after_id.as_deref().map(xml::well_formed),
        max_uploads: Some(limit as i32),
        is_truncated: Some(last.is_some()),
        next_key_marker: last.as_ref().and_then(|(name, ..)| names.show(name)),
        next_upload_id_marker: last.and_then(|(_, id, _)| id),
        uploads: Some(uploads.collect()),
        common_prefixes: names.folders(folders.into_iter().map(|(name, ..)| name.to_owned()).collect()),
        encoding_type: input.encoding_type,
        ..Default::default()
    })
}

pub async fn parts(call: &Call, request: S3Request<ListPartsInput>) -> S3Result<ListPartsOutput> {
    let ListPartsInput { bucket, key, upload_id, part_number_marker, max_parts, .. } = request.input;
    let upload = find(&call.bucket(&bucket).await?, &key, &upload_id).await?;
    let limit = limit(max_parts)?;
    let all = upload.parts().await.map_err(refused)?;
    let mut later = all.values().filter(|part| Some(part.number.into()) > part_number_marker);
    let parts = later.by_ref().take(limit).map(|part| {
        let listed = Part {
            part_number: Some(part.number.into()),
            size: Some(part.size as i64),
            e_tag: part.attributes.get(ETAG).cloned().map(ETag::Strong),
            last_modified: Some(time(part.time_ms)),
            ..Default::default()
        };
        with_checksums!(&part.attributes, listed)
    });
    let parts: Vec<_> = parts.collect();
    let attributes = &upload.description.attributes;
    Ok(ListPartsOutput {
        bucket: Some(bucket),
        key: Some(key),
        upload_id: Some(upload_id),
        part_number_marker,
        max_parts: Some(limit as i32),
        is_truncated: Some(limit > 0 && later.next().is_some()),
        next_part_number_marker: parts.last().and_then(|part| part.part_number),
        parts: Some(parts),
        checksum_algorithm: attributes.get(ALGORITHM).cloned().map(Into::into),
        checksum_type: attributes.get(TYPE).cloned().map(Into::into),
        ..Default::default()
    })
}

pub fn owner(org: &OrgId) -> Option<Owner> {
    Some(Owner { id: Some(org.to_string()), display_name: Some(org.to_string()) })
}

fn limit(asked: Option<i32>) -> S3Result<usize> {
    let asked = asked.map_or(Ok(PAGE_MAX), usize::try_from);
    asked.map(|asked| asked.min(PAGE_MAX)).map_err(|_| s3_error!(InvalidArgument, "a page's size cannot be negative"))
}

fn listing(texts: [&Option<String>; 3], asked: Option<i32>) -> S3Result<Listing<'_>> {
    let [prefix, delimiter, after] = texts.map(|text| text.as_deref().unwrap_or_default());
    Ok(Listing { prefix, delimiter, after, limit: limit(asked)? })
}

async fn page(call: &Call, bucket: &str, listing: Listing<'_>) -> S3Result<Page> {
    let page = call.bucket(bucket).await?.list(listing).await.map_err(refused)?;
    // With a limit of 0, return no continuation, or a client would follow empty pages for ever.
    Ok(if listing.limit == 0 { Page::default() } else { page })
}

/// How a listing writes names.
struct Names {
    is_escaped: bool,
}

impl Names {
    fn new(encoding: &Option<EncodingType>) -> S3Result<Self> {
        match encoding.as_ref().map(EncodingType::as_str) {
            None | Some(EncodingType::URL) => Ok(Names { is_escaped: encoding.is_some() }),
            Some(_) => Err(s3_error!(InvalidArgument, "the only encoding-type is url")),
        }
    }

    fn show(&self, name: &str) -> Option<String> {
        Some(if self.is_escaped { utf8_percent_encode(name, ESCAPED).to_string() } else { xml::well_formed(name) })
    }

    /// The name behind a marker, which the client has from an earlier page.
    fn original(&self, marker: Option<String>) -> Option<String> {
        if self.is_escaped { marker } else { marker.as_deref().map(xml::original_name) }
    }

    fn files(&self, files: Vec<Listed>, has_owners: bool) -> Option<Vec<Object>> {
        let objects = files.into_iter().map(|file| Object {
            key: self.show(&file.name),
            size: Some(file.size.try_into().unwrap_or(i64::MAX)),
            e_tag: Some(ETag::Strong(file.etag.into())),
            last_modified: Some(time(file.time_ms)),
            owner: owner(&file.sender).filter(|_| has_owners),
            storage_class: Some(ObjectStorageClass::from_static(ObjectStorageClass::STANDARD)),
            ..Default::default()
        });
        Some(objects.collect())
    }

    fn folders(&self, folders: Vec<String>) -> Option<Vec<CommonPrefix>> {
        Some(folders.iter().map(|folder| CommonPrefix { prefix: self.show(folder) }).collect())
    }
}
