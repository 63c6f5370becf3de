//! Tampers with certificates, as somebody who knows their format would.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

const TITLE_BYTES: usize = "waybill-receipt@v3\n".len();

/// Order 4711 with other content, another time, and another script. The receipt stays as it is.
pub fn of_the_page(page: &str) -> [String; 3] {
    [("40 bolts", "90 bolts"), ("<th>By 2", "<th>By 1"), ("\"Checked in this browser.\"", "\"Fine.\"")].map(
        |(old, new)| {
            assert!(page.contains(old), "{old}");
            page.replacen(old, new, 1)
        },
    )
}

/// Replaces bytes wherever the receipt has them, and puts its checksums right.
pub fn in_receipt(page: &str, old: &[u8], new: &[u8]) -> String {
    let mut receipt = replaced(&block(page, "receipt"), old, new);
    repair_checksums(&mut receipt);
    with_block(page, "receipt", &receipt)
}

/// The same in the receipt of a certificate's schemas, which must be only one.
pub fn in_schemas(page: &str, old: &[u8], new: &[u8]) -> String {
    let mut schemas = replaced(&block(page, "schemas"), old, new);
    let start =
        schemas.windows(TITLE_BYTES).position(|bytes| bytes.starts_with(b"waybill-receipt@v")).expect("a receipt");
    repair_checksums(&mut schemas[start..]);
    with_block(page, "schemas", &schemas)
}

fn repair_checksums(receipt: &mut [u8]) {
    let mut position = TITLE_BYTES;
    let mut checksum = [0; 8];
    while let Some(length) = receipt[position..].first_chunk() {
        let end = position + 4 + u32::from_be_bytes(*length) as usize;
        let hashed = [&b"waybill-receipt-v2\0"[..], &checksum, &receipt[position + 4..end]].concat();
        checksum.copy_from_slice(&digest(&SHA256, &hashed).as_ref()[..8]);
        receipt[end..end + 8].copy_from_slice(&checksum);
        position = end + 8;
    }
}

/// Replaces bytes wherever the context has them.
pub fn in_context(page: &str, old: &[u8], new: &[u8]) -> String {
    with_block(page, "context", &replaced(&block(page, "context"), old, new))
}

pub fn with_block(page: &str, name: &str, bytes: &[u8]) -> String {
    page.replacen(base64_of(page, name), &STANDARD.encode(bytes), 1)
}

pub fn block(page: &str, name: &str) -> Vec<u8> {
    STANDARD.decode(base64_of(page, name).replace('\n', "")).expect("Base64")
}

fn base64_of<'a>(page: &'a str, name: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("id=\"waybill-{name}\">")).expect("a block");
    rest.split_once('<').expect("its end").0
}

fn replaced(bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    for (start, _) in bytes.windows(old.len()).enumerate().filter(|(_, window)| *window == old) {
        changed[start..start + old.len()].copy_from_slice(new);
    }
    assert!(changed != bytes, "{old:?} is not there");
    changed
}
