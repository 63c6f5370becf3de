//! This module looks for a text in a file of any size, one window at a time.

use super::{Answer, TextMatcher};
use crate::layout::Syntax;
use crate::text::{Encoding, Text, foreign_format};

/// How many new bytes a window has.
const WINDOW_BYTES: usize = 1 << 20;
/// How many bytes of a file can stand for one byte of the wanted text: an escape within an escape, in UTF-16.
const BYTES_PER_WANTED_BYTE: usize = 32;

/// A search in one file. Windows overlap, so a text is found wherever the file's pieces end.
#[derive(Clone, Debug)]
pub struct FileSearch {
    matcher: TextMatcher,
    window: Vec<u8>,
    /// What the file's first window has shown.
    beginning: Option<Beginning>,
    answer: Answer,
    /// How many bytes were dropped from the window's start.
    settled_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Beginning {
    is_foreign: bool,
    utf16: Option<Encoding>,
    declared: Option<Encoding>,
    edi: Option<Syntax>,
}

impl FileSearch {
    /// Begins a search at the start of a file.
    pub fn new(matcher: TextMatcher) -> Self {
        FileSearch { matcher, window: Vec::new(), beginning: None, answer: Answer::No, settled_bytes: 0 }
    }

    /// Goes on where an earlier search has [settled](Self::settled_bytes). `start` is the file's first bytes, which
    /// tell its encoding and its syntax.
    pub fn resume(matcher: TextMatcher, start: &[u8]) -> Self {
        let mut first = FileSearch { window: start.to_vec(), ..Self::new(matcher) };
        first.search(false);
        FileSearch { beginning: first.beginning, ..Self::new(first.matcher) }
    }

    /// How many of the bytes that were fed need not be searched again.
    pub fn settled_bytes(&self) -> u64 {
        self.settled_bytes
    }

    /// The answer for at least those bytes.
    pub fn answer(&self) -> Answer {
        self.answer
    }

    /// Takes the file's next bytes, and returns whether the text is known to be there. The rest is then not needed.
    pub fn feed(&mut self, bytes: &[u8]) -> bool {
        let overlap_bytes = self.matcher.exact.needle().len() * BYTES_PER_WANTED_BYTE + 8;
        let full_bytes = WINDOW_BYTES.max(overlap_bytes) + overlap_bytes;
        for piece in bytes.chunks(WINDOW_BYTES) {
            if self.answer == Answer::Yes {
                break;
            }
            self.window.extend_from_slice(piece);
            if self.window.len() >= full_bytes {
                self.search(false);
                // An even number is dropped, so that the next window begins with a whole unit of UTF-16.
                let settled = (self.window.len() - overlap_bytes) & !1;
                self.window.drain(..settled);
                self.settled_bytes += settled as u64;
            }
        }
        self.answer == Answer::Yes
    }

    /// Returns the answer for all bytes that were fed.
    pub fn finish(mut self) -> Answer {
        self.search(true);
        self.answer
    }

    fn search(&mut self, is_last: bool) {
        let window = &self.window[..];
        let is_first = self.beginning.is_none();
        let utf16 = self.beginning.map_or_else(|| Encoding::utf16_of(window), |beginning| beginning.utf16);
        // A window can begin and end within a character. Up to three bytes are left to its neighbours, which overlap
        // it.
        let cuts = |is_whole: bool| if is_whole { 0..1 } else { 0..4 };
        let starts = cuts(is_first).step_by(if utf16.is_some() { 2 } else { 1 });
        let mut parts = starts
            .flat_map(|start| cuts(is_last).filter_map(move |cut| window.get(start..window.len().checked_sub(cut)?)));
        let text = parts.find_map(|part| utf16.unwrap_or(Encoding::Utf8).decode(part));
        let declared = self.beginning.map_or_else(|| Encoding::declared_in(window), |beginning| beginning.declared);
        let text = text.unwrap_or_else(|| Text::decode_narrow(window, declared));
        let beginning = *self.beginning.get_or_insert_with(|| Beginning {
            is_foreign: foreign_format(window).is_some(),
            utf16,
            declared,
            edi: Syntax::of_edi(&text.chars),
        });
        let answer = if self.matcher.exact.find(window).is_some() {
            Answer::Yes
        } else if !beginning.is_foreign && (beginning.edi.is_some() || text.is_plausible()) {
            self.matcher.in_text(&text, beginning.edi)
        } else {
            self.matcher.in_binary(window)
        };
        self.answer = self.answer.max(answer);
    }
}
