//! Finds an invitation code in a pasted mail.
//!
//! A code has no end marker, and mail programs wrap and quote it. Each word after the code's beginning is therefore
//! tried as its last, and the checksum decides. The mail is read both literally and as quoted-printable (RFC 2045,
//! 6.7), since pasted text has no headers that name its encoding.

use waybill_identity::invitation::{Code, CodeError};

const PREFIX: &str = "waybill";
/// The most letters and digits that a code can have, which it reaches with the longest host name.
const CODE_CHARS_MAX: usize = 520;
/// The shortest word that counts as a damaged code. A shorter word that begins like a code, such as `waybill2027`, is
/// treated as prose.
const DAMAGED_CHARS_MIN: usize = 16;

/// Why a text gives no code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MailError {
    /// The text has no complete code.
    #[error(transparent)]
    Code(#[from] CodeError),
    /// The text has several different codes. A mail thread may quote an earlier invitation, or one for somebody else.
    #[error("this text has {0} different invitation codes: give only the part with yours")]
    Several(usize),
}

/// Returns the only code in a mail, which may repeat it any number of times. The mail may have any encoding that is a
/// superset of ASCII.
pub fn find_code(mail: &[u8]) -> Result<Code, MailError> {
    let readings = [words(mail), words(&unescaped(mail))];
    let mut codes = Vec::new();
    for code in readings.iter().flat_map(|words| codes_in(words)) {
        if !codes.contains(&code) {
            codes.push(code);
        }
    }
    match &codes[..] {
        [only] if has_damaged_beside(&readings[0], only) => Err(MailError::Several(2)),
        [only] => Ok(only.clone()),
        [] => Err(why_none(&readings[0]).into()),
        several => Err(MailError::Several(several.len())),
    }
}

/// The runs of letters and digits, in lower case.
fn words(text: &[u8]) -> Vec<String> {
    let runs = text.split(|byte| !byte.is_ascii_alphanumeric()).filter(|run| !run.is_empty());
    runs.map(|run| String::from_utf8_lossy(run).to_ascii_lowercase()).collect()
}

/// Decodes `=3D` and the like. A soft line break has no letters, so it can stay.
fn unescaped(mut text: &[u8]) -> Vec<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let mut decoded = Vec::with_capacity(text.len());
    while let [first, rest @ ..] = text {
        if let [b'=', high, low, after @ ..] = text
            && let Some((high, low)) = digit(high).zip(digit(low))
        {
            decoded.push((high << 4 | low) as u8);
            text = after;
        } else {
            decoded.push(*first);
            text = rest;
        }
    }
    decoded
}

fn codes_in(words: &[String]) -> Vec<Code> {
    let mut ends = Vec::new();
    let mut letters = String::new();
    for word in words {
        letters += word;
        ends.push(letters.len());
    }
    let code_at = |(start, _)| {
        let later = &ends[ends.partition_point(|end| *end <= start + PREFIX.len())..];
        let tried =
            later.iter().take_while(|end| **end <= start + CODE_CHARS_MAX).map(|end| letters[start..*end].parse());
        // Stop at any error other than damage: if the version after the prefix is wrong, adding words cannot help.
        tried.take_while(|parsed| matches!(parsed, Ok(_) | Err(CodeError::Damaged))).find_map(Result::ok)
    };
    letters.match_indices(PREFIX).filter_map(code_at).collect()
}

/// Returns whether the text also has the damaged beginning of another code. That may be the intended code, above a
/// quoted older one.
fn has_damaged_beside(words: &[String], found: &Code) -> bool {
    let whole = found.to_string();
    let is_of_another = |word: &str| {
        let has_version =
            word.strip_prefix(PREFIX).is_some_and(|rest| rest.starts_with(|it: char| it.is_ascii_digit()));
        has_version && word.len() >= DAMAGED_CHARS_MIN && !whole.starts_with(word) && !word.starts_with(&whole)
    };
    // The parser treats look-alike characters as equal, so a valid code may be spelt differently from `found`.
    let is_whole = |at: usize| {
        let mut letters = String::new();
        let mut longer = words[at..].iter().map_while(|word| {
            letters += word;
            (letters.len() <= CODE_CHARS_MAX).then(|| letters.parse::<Code>().is_ok())
        });
        longer.any(|is_code| is_code)
    };
    (0..words.len()).any(|at| is_of_another(&words[at]) && !is_whole(at))
}

/// Explains why no code was found. Only a word that looks like a code is considered, because prose such as "Waybill is"
/// would parse as a damaged one.
fn why_none(words: &[String]) -> CodeError {
    let looks_like_code = |word: &&String| {
        let after = word.strip_prefix(PREFIX).and_then(|rest| rest.chars().next());
        after == Some('1') || after.is_some() && word.len() >= DAMAGED_CHARS_MIN
    };
    let mut errors = words.iter().filter(looks_like_code).filter_map(|word| word.parse::<Code>().err());
    errors.find(|error| *error != CodeError::NoCode).unwrap_or(CodeError::NoCode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const CODE: &str = "waybill1040g2081040g2081040g2081041040g2081040g2081040g208162rvdcmq6ay31dnr6rs9t74r3jd7we2hk2";
    const PROSE: &str = "([a-zA-Z0-9]{1,9}[ ,.=\n]|Waybill is |waybill join |Grüße |-- \n){0,12}";

    /// Codes of many lengths.
    fn codes() -> impl Strategy<Value = Code> {
        "[a-z][a-z0-9-]{0,40}[a-z]:[1-9][0-9]{0,3}".prop_map(|address| {
            let mut code: Code = CODE.parse().unwrap();
            code.address = address;
            code
        })
    }

    #[test]
    fn a_quoted_code_is_not_taken_for_a_newer_one_that_is_cut_short() {
        let mut newer: Code = CODE.parse().unwrap();
        newer.address = "hooli.example:9094".into();
        let newer = newer.to_string();
        let mail = format!("{}\n\n> {CODE}", &newer[..newer.len() - 9]);
        assert_eq!(find_code(mail.as_bytes()), Err(MailError::Several(2)));
    }

    fn quoted_printable(text: &str) -> String {
        let mut encoded = String::new();
        let mut column = 0;
        for byte in text.bytes() {
            let is_literal = byte == b'\n' || byte.is_ascii_graphic() && byte != b'=';
            let piece = if is_literal { char::from(byte).to_string() } else { format!("={byte:02X}") };
            if column + piece.len() > 75 {
                encoded += "=\r\n";
                column = 0;
            }
            column = if byte == b'\n' { 0 } else { column + piece.len() };
            encoded += &piece;
        }
        encoded
    }

    #[test]
    fn a_text_without_one_whole_code_says_why() {
        let mut other: Code = CODE.parse().unwrap();
        other.address = "globex.example:9094".into();
        for (text, error) in [
            (String::new(), CodeError::NoCode.into()),
            ("Waybill is ready, and Waybill 2 is in waybill2027.".into(), CodeError::NoCode.into()),
            (format!("Hello,\n{}\nRegards", &CODE[..60]), CodeError::Damaged.into()),
            (format!("Waybill invitation: {}", CODE.replace("waybill1", "waybill2")), CodeError::Later.into()),
            (format!("Take this one: {other}\n> {CODE}"), MailError::Several(2)),
        ] {
            assert_eq!(find_code(text.as_bytes()), Err(error), "{text}");
        }
    }

    #[test]
    fn a_code_may_be_repeated_long_or_among_bytes_that_are_not_utf_8() {
        let mut code: Code = CODE.parse().unwrap();
        code.address = format!("internal:{}example:65535", format!("{}.", "a".repeat(60)).repeat(4));
        let mail = [b"Gr\xfc\xdfe ", format!("{code} again\n> {code}").as_bytes()].concat();
        assert_eq!(find_code(&mail), Ok(code));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_code_is_found_however_mail_has_wrapped_quoted_and_encoded_it(
            code in codes(),
            (before, after) in (PROSE, PROSE),
            width in 3..100_usize,
            line_break in "(-|\u{200b}| )?\r?\n(> ?){0,3}",
            is_encoded: bool,
        ) {
            let text = code.to_string();
            let lines = Vec::from_iter(text.as_bytes().chunks(width).map(String::from_utf8_lossy));
            let mail = format!("{before} \u{201c}{}\u{201d} {after}", lines.join(&line_break));
            let mail = if is_encoded { quoted_printable(&mail) } else { mail };
            prop_assert_eq!(find_code(mail.as_bytes()), Ok(code), "{}", mail);
        }

        #[test]
        fn a_code_that_lacks_a_letter_never_becomes_another(code in codes(), at: prop::sample::Index, after in PROSE) {
            let mut text = code.to_string();
            text.remove(8 + at.index(text.len() - 9));
            let found = find_code(format!("{text} - {after}").as_bytes());
            // Only if the next word is the very letter that is missing.
            prop_assert!(found == Err(CodeError::Damaged.into()) || found == Ok(code));
        }

        #[test]
        fn other_bytes_have_no_code(bytes: Vec<u8>, prose in PROSE) {
            prop_assert!(find_code(&[prose.as_bytes(), &bytes].concat()).is_err());
        }
    }
}
