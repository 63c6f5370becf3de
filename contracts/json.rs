//! Reads a flat JSON object (RFC 8259) without floating point, which contracts lack.

use std::ops::Range;

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    String,
    Number,
    Boolean,
    Null,
}

impl Kind {
    /// For error messages.
    pub fn describe(self) -> &'static str {
        match self {
            Kind::String => "a string",
            Kind::Number => "a number",
            Kind::Boolean => "true or false",
            Kind::Null => "null",
        }
    }
}

/// A name and its value.
pub struct Member<'a> {
    /// As written: escapes are not resolved, so refuse names that you do not know.
    pub name: &'a str,
    pub kind: Kind,
    /// Where the value is, including a string's quotes.
    pub value: Range<usize>,
}

/// Visits each member in turn, and stops at the first error.
pub fn members(bytes: &[u8], mut visit: impl FnMut(Member) -> Result<(), String>) -> Result<(), String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "the value is not UTF-8")?;
    let mut reader = Reader { text, at: 0 };
    reader.symbol(b'{').ok_or_else(|| reader.error())?;
    if reader.symbol(b'}').is_none() {
        loop {
            visit(reader.member().ok_or_else(|| reader.error())?)?;
            if reader.symbol(b',').is_none() {
                break;
            }
        }
        reader.symbol(b'}').ok_or_else(|| reader.error())?;
    }
    (reader.at == text.len()).then_some(()).ok_or_else(|| reader.error())
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Reader<'a> {
    fn member(&mut self) -> Option<Member<'a>> {
        let name = self.string()?;
        self.symbol(b':')?;
        let start = self.at;
        let kind = match self.text.as_bytes().get(start)? {
            b'"' => self.string().map(|_| Kind::String),
            b't' => self.word("true", Kind::Boolean),
            b'f' => self.word("false", Kind::Boolean),
            b'n' => self.word("null", Kind::Null),
            _ => self.number(),
        }?;
        Some(Member { name, kind, value: start..self.at })
    }

    fn string(&mut self) -> Option<&'a str> {
        self.one(|byte| byte == b'"')?;
        let start = self.at;
        loop {
            self.many(|byte| byte >= b' ' && byte != b'"' && byte != b'\\');
            if self.one(|byte| byte >= b' ')? == b'"' {
                return self.text.get(start..self.at - 1);
            }
            if self.one(|byte| matches!(byte, b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't' | b'u'))? == b'u' {
                for _ in 0..4 {
                    self.one(|byte| byte.is_ascii_hexdigit())?;
                }
            }
        }
    }

    fn number(&mut self) -> Option<Kind> {
        self.one(|byte| byte == b'-');
        if self.one(|byte| byte == b'0').is_none() {
            self.digits()?;
        }
        if self.one(|byte| byte == b'.').is_some() {
            self.digits()?;
        }
        if self.one(|byte| matches!(byte, b'e' | b'E')).is_some() {
            self.one(|byte| matches!(byte, b'+' | b'-'));
            self.digits()?;
        }
        Some(Kind::Number)
    }

    fn digits(&mut self) -> Option<()> {
        (self.many(|byte| byte.is_ascii_digit()) > 0).then_some(())
    }

    fn word(&mut self, word: &str, kind: Kind) -> Option<Kind> {
        word.bytes().all(|letter| self.one(|byte| byte == letter).is_some()).then_some(kind)
    }

    /// Takes `symbol` and the white space around it.
    fn symbol(&mut self, symbol: u8) -> Option<()> {
        let is_space = |byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
        self.many(is_space);
        self.one(|byte| byte == symbol)?;
        self.many(is_space);
        Some(())
    }

    fn one(&mut self, fits: impl Fn(u8) -> bool) -> Option<u8> {
        let byte = self.text.as_bytes().get(self.at).copied().filter(|byte| fits(*byte))?;
        self.at += 1;
        Some(byte)
    }

    fn many(&mut self, fits: impl Fn(u8) -> bool) -> usize {
        let count = self.text.as_bytes()[self.at..].iter().take_while(|byte| fits(**byte)).count();
        self.at += count;
        count
    }

    fn error(&self) -> String {
        format!("the value is not a flat JSON object (at byte {})", self.at)
    }
}
