//! This module extracts a receipt from a file, in whichever form it arrives.
//!
//! The receipt may be bare, inside a certificate's HTML page, or text whose line ends or encoding a mail program has
//! changed.

use super::{ParseError, VerifyError};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use std::io::{Chain, Cursor, Read};
use waybill_storage::text_file;
use waybill_types::DecodeError;

/// The size limit of a text file. It is several times the largest certificate, so that a certificate also fits in
/// UTF-16.
const TEXT_BYTES_MAX: u64 = 64 << 20;
const BINARY_TITLES: [&[u8]; 3] = [b"waybill-receipt@v2", b"waybill-receipt@v3", b"waybill-receipt@v4"];
const TEXT_TITLE: &str = "waybill-receipt@v1\n";

/// The receipt in a file, and any certificate around it. Neither is verified yet.
#[derive(Debug)]
pub struct Arrived<R> {
    /// The receipt as it was exported, for [`stories`](super::stories). A file that is not a receipt is passed on
    /// unchanged.
    pub receipt: Chain<Cursor<Bytes>, R>,
    /// The certificate around it, if there is one.
    pub page: Option<Page>,
}

/// The HTML of a certificate, with `\n` at the ends of its lines. It is searched as text, and never parsed.
#[derive(Debug)]
pub struct Page(String);

impl<R: Read> Arrived<R> {
    /// Reads a text file to its end. Of a binary receipt it reads only the title, so that the rest can be streamed.
    pub fn read(mut input: R) -> Result<Self, VerifyError> {
        let mut start = Vec::new();
        let unreadable = |error: std::io::Error| VerifyError::Unreadable(error.to_string());
        input.by_ref().take(BINARY_TITLES[0].len() as u64).read_to_end(&mut start).map_err(unreadable)?;
        if BINARY_TITLES.contains(&&start[..]) {
            return Ok(Arrived { receipt: Cursor::new(start.into()).chain(input), page: None });
        }
        input.by_ref().take(TEXT_BYTES_MAX).read_to_end(&mut start).map_err(unreadable)?;
        if start.len() as u64 > TEXT_BYTES_MAX {
            return Err(ParseError::TooLarge.into());
        }
        let (receipt, page) = match text_file::decode(&start) {
            Ok(text) if text.starts_with(TEXT_TITLE) => (format!("{}\n", text.trim_ascii_end()).into(), None),
            Ok(text) if text.contains(&Page::opening(Page::RECEIPT)) => {
                drop(start);
                let page = Page(text);
                (page.block(Page::RECEIPT)?, Some(page))
            }
            _ => (start.into(), None),
        };
        Ok(Arrived { receipt: Cursor::new(receipt).chain(input), page })
    }
}

impl Page {
    /// The name of the block with the receipt.
    pub const RECEIPT: &str = "waybill-receipt";

    /// The whole page.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Whether the page has an element with this id.
    pub fn has_block(&self, id: &str) -> bool {
        self.0.contains(&Self::opening(id))
    }

    /// Decodes the Base64 in the element with this id. Fails unless the page has exactly one such element.
    pub fn block(&self, id: &str) -> Result<Bytes, VerifyError> {
        let malformed = |what| ParseError::Encoding(DecodeError::Invalid(what));
        let opening = Self::opening(id);
        let mut found = self.0.split(&opening).skip(1);
        let (Some(rest), None) = (found.next(), found.next()) else {
            return Err(malformed("a part of the certificate is missing or repeated").into());
        };
        let base64 = rest.bytes().take_while(|byte| *byte != b'<').filter(|byte| !byte.is_ascii_whitespace());
        let bytes = STANDARD.decode(base64.collect::<Vec<_>>());
        Ok(bytes.map_err(|_| malformed("the certificate is damaged: its data is not Base64"))?.into())
    }

    /// Returns the end of the element's opening tag. No text that the page displays can contain this, since HTML
    /// escapes `>`.
    fn opening(id: &str) -> String {
        format!("id=\"{id}\">")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn unwrapped(file: &[u8]) -> Result<(Vec<u8>, bool), VerifyError> {
        let Arrived { mut receipt, page } = Arrived::read(file)?;
        let mut bytes = Vec::new();
        receipt.read_to_end(&mut bytes).unwrap();
        Ok((bytes, page.is_some()))
    }

    /// With each mark, line end and encoding.
    fn mailed(text: &str) -> Vec<Vec<u8>> {
        let ends = ["\n", "\r\n", "\r"].map(|end| text.replace('\n', end));
        let marked = ends.into_iter().flat_map(|text| [format!("\u{feff}{text}"), text]);
        marked.flat_map(|text| [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()]).collect()
    }

    fn page(receipt: &[u8]) -> String {
        let base64 = STANDARD.encode(receipt);
        let (start, end) = base64.split_at(base64.len() / 2);
        format!("<p>id=\"waybill-receipt\"&gt;</p>\n<pre hidden id=\"waybill-receipt\">\n{start}\n{end}\n</pre>\n")
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_certificate_gives_its_receipt_however_it_was_mailed(receipt: Vec<u8>) {
            for file in mailed(&page(&receipt)) {
                prop_assert_eq!(unwrapped(&file), Ok((receipt.clone(), true)));
            }
        }

        #[test]
        fn a_binary_receipt_is_passed_on_whatever_it_contains(rest: Vec<u8>) {
            let file = [&b"waybill-receipt@v3\n\r\n"[..], page(b"another").as_bytes(), &rest].concat();
            prop_assert_eq!(unwrapped(&file), Ok((file, false)));
        }
    }

    #[test]
    fn a_receipt_in_text_gets_its_line_ends_back() {
        let text = "waybill-receipt@v1\n\n— node-1.acme\ndigest 00\n";
        for file in [text, text.trim_end(), &format!("{text}\n\n")].into_iter().flat_map(mailed) {
            assert_eq!(unwrapped(&file), Ok((text.into(), false)));
        }
    }

    #[test]
    fn a_page_with_two_receipts_or_a_damaged_one_is_refused() {
        for file in [page(b"one") + &page(b"two"), page(b"one").replace("b2", "b!")] {
            assert_eq!(unwrapped(file.as_bytes()).map_err(|error| error.code()), Err("malformed"), "{file}");
        }
    }
}
