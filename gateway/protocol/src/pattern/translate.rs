//! Translates RE2's syntax into the small subset that `regex-lite` reads in the same way: groups, alternatives, counted
//! repetitions, and explicit ranges of characters.

use super::{COMPILED_BYTES_MAX, DEPTH_MAX};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};
use std::fmt::Write;

/// RE2's limit for `{n,m}`.
const REPEATS_MAX: u32 = 1000;
/// How often a pattern may repeat a repetition, as `a+(?i){2}` does. Each time nests a group.
pub(super) const STACKED_MAX: usize = 20;

type Parsed<T> = Result<T, &'static str>;

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    has_lines: bool,
    dot_matches_all: bool,
}

#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    out: String,
    flags: Flags,
    /// For each open group, where it begins in `out`, and the flags outside it.
    groups: Vec<(usize, Flags)>,
    /// The start in `out` of the atom that a following repetition would repeat, and whether that atom is itself a
    /// repetition.
    atom: Option<(usize, bool)>,
    stacked: usize,
}

/// Translates a pattern for `regex-lite`, or says what is wrong with it.
pub(super) fn translate(pattern: &str) -> Parsed<String> {
    let mut it = Translator { rest: pattern, ..Translator::default() };
    let mut follows_repetition = false;
    while !it.rest.is_empty() {
        let repetition = it.repetition()?;
        match &repetition {
            Some(_) if follows_repetition => return Err("one repetition follows another"),
            Some(repetition) => it.repeat(repetition)?,
            None => it.step()?,
        }
        follows_repetition = repetition.is_some();
        if it.out.len() > COMPILED_BYTES_MAX {
            return Err("it is too large");
        }
    }
    if it.groups.is_empty() { Ok(it.out) } else { Err("a ( is not closed") }
}

impl<'a> Translator<'a> {
    fn step(&mut self) -> Parsed<()> {
        if let Some(class) = self.escaped_class()? {
            self.put_class(&class);
            return Ok(());
        }
        match self.next().ok_or("it ends early")? {
            '(' => self.open()?,
            ')' => {
                let (start, flags) = self.groups.pop().ok_or("a ) closes nothing")?;
                self.atom = Some((start, false));
                self.flags = flags;
                self.out.push(')');
            }
            '|' => {
                self.atom = None;
                self.out.push('|');
            }
            '^' => self.put(if self.flags.has_lines { "(?m:^)" } else { "(?:^)" }),
            '$' => self.put(if self.flags.has_lines { "(?m:$)" } else { "(?:$)" }),
            '.' => self.put(if self.flags.dot_matches_all { "(?s:.)" } else { "." }),
            '[' => {
                let class = self.bracket()?;
                self.put_class(&class);
            }
            '\\' if self.eat("Q") => {
                let quoted;
                (quoted, self.rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                quoted.chars().for_each(|literal| self.put_literal(literal.into()));
            }
            '\\' => match ["A", "z", "b", "B"].into_iter().find(|assertion| self.eat(assertion)) {
                Some(assertion) => self.put(&format!(r"(?:\{assertion})")),
                None => {
                    let literal = self.escape()?;
                    self.put_literal(literal);
                }
            },
            literal => self.put_literal(literal.into()),
        }
        Ok(())
    }

    /// Reads `*`, `+`, `?` or `{n,m}`. Any other `{` is a literal.
    fn repetition(&mut self) -> Parsed<Option<String>> {
        let repetition = match ["*", "+", "?"].into_iter().find(|sign| self.eat(sign)) {
            Some(sign) => sign.to_owned(),
            None => {
                let Some(inside) = self.rest.strip_prefix('{') else { return Ok(None) };
                let (counts, rest) =
                    inside.split_at(inside.find(|it: char| !it.is_ascii_digit() && it != ',').unwrap_or(0));
                let (least, most) = counts.split_once(',').unwrap_or((counts, counts));
                let most = if most.is_empty() { Some(None) } else { count(most).map(Some) };
                let (Some(least), Some(most), Some(rest)) = (count(least), most, rest.strip_prefix('}')) else {
                    return Ok(None);
                };
                if !(least..=REPEATS_MAX).contains(&most.unwrap_or(least)) {
                    return Err("a repetition needs ascending counts of at most 1000");
                }
                self.rest = rest;
                format!("{{{counts}}}")
            }
        };
        // Whether it is greedy makes no difference to whether a name matches.
        self.eat("?");
        Ok(Some(repetition))
    }

    fn repeat(&mut self, repetition: &str) -> Parsed<()> {
        let (start, is_repeated) = self.atom.ok_or("a repetition repeats nothing")?;
        if is_repeated {
            self.stacked += 1;
            if self.stacked > STACKED_MAX {
                return Err("too many of its repetitions are repeated");
            }
            self.out.insert_str(start, "(?:");
            self.out.push(')');
        }
        self.out.push_str(repetition);
        self.atom = Some((start, true));
        Ok(())
    }

    /// Reads what follows a `(`: a name, flags, or nothing.
    fn open(&mut self) -> Parsed<()> {
        let outside = self.flags;
        if self.eat("?P<") || self.eat("?<") {
            let name = self.until(">").ok_or("a group's name is not closed")?;
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                return Err("a group's name may have letters, digits and _; lookbehind is not supported");
            }
        } else if self.eat("?") && !self.flags()? {
            return Ok(());
        }
        if self.groups.len() == DEPTH_MAX {
            return Err("its groups are nested too deeply");
        }
        self.groups.push((self.out.len(), outside));
        self.atom = None;
        self.out.push_str("(?:");
        Ok(())
    }

    /// Reads the flags after `(?`. Returns true if a group follows them.
    fn flags(&mut self) -> Parsed<bool> {
        let mut is_set = true;
        loop {
            match self.next() {
                Some('i') => self.flags.ignores_case = is_set,
                Some('m') => self.flags.has_lines = is_set,
                Some('s') => self.flags.dot_matches_all = is_set,
                Some('U') => {}
                Some('-') if is_set && !self.rest.starts_with([':', ')']) => is_set = false,
                Some(end @ (':' | ')')) => return Ok(end == ':'),
                _ => return Err("after (? come the flags i, m, s and U; lookahead is not supported"),
            }
        }
    }

    /// Reads what follows a `[`.
    fn bracket(&mut self) -> Parsed<ClassUnicode> {
        let is_negated = self.eat("^");
        let mut class = ClassUnicode::empty();
        // The first member may be a `]`.
        loop {
            if self.rest.starts_with("[:") && self.rest.contains(":]") {
                self.eat("[:");
                let is_negated = self.eat("^");
                let name = self.until(":]").filter(|name| name.bytes().all(|byte| byte.is_ascii_lowercase()));
                let named = name.and_then(|name| lookup(&format!("[[:{name}:]]")));
                // The library reads an unknown name as its letters.
                let is_known = |named: &ClassUnicode| {
                    named.ranges().first().is_some_and(|it| (it.start(), it.end()) != (':', ':'))
                };
                class.union(&self.signed(named.filter(is_known).ok_or("an unknown [:class:]")?, is_negated));
            } else if let Some(escaped) = self.escaped_class()? {
                class.union(&escaped);
            } else {
                let first = self.member()?;
                let last = if !self.rest.starts_with("-]") && self.eat("-") { self.member()? } else { first };
                if last < first {
                    return Err("a character range is out of order");
                }
                class.union(&self.signed(range(first, last), false));
            }
            if self.eat("]") {
                if is_negated {
                    class.negate();
                }
                return Ok(class);
            }
        }
    }

    fn member(&mut self) -> Parsed<u32> {
        match self.next().ok_or("a [ is not closed")? {
            '\\' => self.escape(),
            literal => Ok(literal.into()),
        }
    }

    /// Reads `\d`, `\s`, `\w` or `\p{..}`, or their negations.
    fn escaped_class(&mut self) -> Parsed<Option<ClassUnicode>> {
        let letter = self.rest.strip_prefix('\\').and_then(|rest| rest.bytes().next());
        let Some(letter) = letter.filter(|letter| b"dswpDSWP".contains(letter)) else { return Ok(None) };
        self.rest = &self.rest[2..];
        let mut is_negated = letter.is_ascii_uppercase();
        let class = match letter.to_ascii_lowercase() {
            b'd' => lookup("[0-9]"),
            b's' => lookup(r"[\t\n\f\r ]"),
            b'w' => lookup("[0-9A-Za-z_]"),
            _ if self.eat("{") => {
                is_negated ^= self.eat("^");
                self.until("}").and_then(unicode)
            }
            _ => self.next().and_then(|name| unicode(&name.to_string())),
        };
        Ok(Some(self.signed(class.ok_or(r"\p needs a Unicode category or script")?, is_negated)))
    }

    /// Reads the code point that follows a `\`.
    fn escape(&mut self) -> Parsed<u32> {
        let octal = self.rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
        // A single digit would refer to a group.
        let (digits, radix) = if octal > 1 || self.rest.starts_with('0') {
            (self.take(octal), 8)
        } else if self.eat("x{") {
            (self.until("}"), 16)
        } else if self.eat("x") {
            (self.take(2), 16)
        } else {
            let letter = self.next().ok_or(r"it ends with a \")?;
            let control = "afnrtv".find(letter).map(|at| b"\x07\x0c\n\r\t\x0b"[at].into());
            return control.or((!letter.is_ascii_alphanumeric()).then_some(letter.into())).ok_or("an unknown escape");
        };
        let code = digits.filter(|digits| !digits.starts_with('+')).and_then(|it| u32::from_str_radix(it, radix).ok());
        code.filter(|code| *code <= char::MAX.into()).ok_or("an escape names no character")
    }

    /// Applies the flag `i`, and then a negation.
    fn signed(&self, mut class: ClassUnicode, is_negated: bool) -> ClassUnicode {
        if self.flags.ignores_case {
            class.case_fold_simple();
        }
        if is_negated {
            class.negate();
        }
        class
    }

    fn put_literal(&mut self, code: u32) {
        self.put_class(&self.signed(range(code, code), false));
    }

    fn put_class(&mut self, class: &ClassUnicode) {
        let mut ranges = String::new();
        for range in class.ranges() {
            // Writing to a string does not fail.
            let _ = write!(ranges, r"\x{{{:x}}}-\x{{{:x}}}", u32::from(range.start()), u32::from(range.end()));
        }
        match class.ranges() {
            [] => self.put(r"(?:\b\B)"),
            [only] if only.start() == only.end() => self.put(&ranges[..ranges.len() / 2]),
            _ => self.put(&format!("[{ranges}]")),
        }
    }

    fn put(&mut self, atom: &str) {
        self.atom = Some((self.out.len(), false));
        self.out.push_str(atom);
    }

    fn next(&mut self) -> Option<char> {
        let first = self.rest.chars().next()?;
        self.take(first.len_utf8()).map(|_| first)
    }

    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(bytes)?;
        Some(taken)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.starts_with(prefix) && self.take(prefix.len()).is_some()
    }

    fn until(&mut self, end: &str) -> Option<&'a str> {
        let before;
        (before, self.rest) = self.rest.split_once(end)?;
        Some(before)
    }
}

/// A count in `{n,m}`, which has no leading zero.
fn count(digits: &str) -> Option<u32> {
    let is_count = digits == "0" || digits.starts_with(|first| ('1'..='9').contains(&first)) && !digits.contains(',');
    is_count.then(|| digits.parse().unwrap_or(u32::MAX))
}

/// Returns the characters from one code point to another, leaving out surrogates.
fn range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

fn unicode(name: &str) -> Option<ClassUnicode> {
    match name {
        "Cs" => Some(ClassUnicode::empty()),
        "Zl" => Some(range(0x2028, 0x2028)),
        "Zp" => Some(range(0x2029, 0x2029)),
        _ => lookup(&format!(r"\p{{{name}}}")),
    }
}

/// A class of several characters, in the syntax of `regex-syntax`.
fn lookup(class: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(class).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        _ => None,
    }
}
