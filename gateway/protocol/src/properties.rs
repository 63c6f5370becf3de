//! Parses the files that configure Kafka's clients: Java's properties, and the login in `sasl.jaas.config`. No error
//! quotes a value, since it may be a password.

use std::collections::BTreeMap;

/// The keys whose values are not unescaped. Only librdkafka has these keys, and it takes backslashes literally.
const VERBATIM: [&str; 7] = [
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.client.secret",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
    "https.ca.location",
];

/// Reads keys and values as `java.util.Properties` does, and trims values as Kafka does. If a key is repeated, its last
/// value counts.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut properties = BTreeMap::new();
    let mut lines = text.lines().map(str::trim_ascii_start).zip(1..);
    while let Some((line, number)) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let (key, value) = split(line);
        if VERBATIM.contains(&key) {
            properties.insert(key.to_owned(), value.trim_ascii().to_owned());
            continue;
        }
        let mut whole = line.to_owned();
        let mut last = line;
        while (last.len() - last.trim_end_matches('\\').len()) % 2 == 1 {
            whole.pop();
            last = lines.next().map_or("", |(line, _)| line);
            whole.push_str(last);
        }
        let (key, value) = split(&whole);
        let malformed = || format!("line {number} has a malformed \\u escape: write a backslash as \\\\");
        properties.insert(key.to_owned(), unescape(value).ok_or_else(malformed)?.trim_ascii().to_owned());
    }
    Ok(properties)
}

/// The options in a value of `sasl.jaas.config`, which is `MODULE required name="value" …;`. `None` if it is malformed.
pub fn jaas_options(text: &str) -> Option<BTreeMap<String, String>> {
    let mut rest = text;
    let _module = word(&mut rest)?;
    let _flag = word(&mut rest)?;
    let mut options = BTreeMap::new();
    while !matches!(rest.trim_ascii(), "" | ";") {
        let name = word(&mut rest)?;
        rest = rest.trim_ascii_start().strip_prefix('=')?;
        options.insert(name, word(&mut rest)?);
    }
    Some(options)
}

fn split(line: &str) -> (&str, &str) {
    let (key, rest) = line.split_at(line.find(['=', ':', ' ', '\t']).unwrap_or(line.len()));
    let rest = rest.trim_ascii_start();
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn unescape(text: &str) -> Option<String> {
    // Collect UTF-16 units, since two escapes can form one character.
    let mut units = Vec::new();
    let mut characters = text.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = escaped(characters.next().unwrap_or('\\'));
            if character == 'u' {
                let unit = (0..4).try_fold(0, |unit, _| Some(unit * 16 + characters.next()?.to_digit(16)?))?;
                units.push(unit as u16);
                continue;
            }
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

fn escaped(character: char) -> char {
    match character {
        't' => '\t',
        'n' => '\n',
        'r' => '\r',
        'f' => '\x0c',
        other => other,
    }
}

/// Takes a bare or quoted word.
fn word(rest: &mut &str) -> Option<String> {
    let text = rest.trim_ascii_start();
    let mut characters = text.chars();
    let mut word = String::new();
    let Some(quote @ ('"' | '\'')) = characters.next() else {
        let end = text.find(|it: char| it.is_ascii_whitespace() || "=;".contains(it)).unwrap_or(text.len());
        *rest = &text[end..];
        return (end > 0).then(|| text[..end].to_owned());
    };
    loop {
        match characters.next()? {
            '\\' => word.push(escaped(characters.next()?)),
            character if character == quote => break,
            character => word.push(character),
        }
    }
    *rest = characters.as_str();
    Some(word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn separators_comments_and_continued_lines_are_those_of_java() {
        let text = "# a \\\n a = 1 \n!b\nb:x=y\nc  d\\\n   # e\\\\\nf\na=\\u00e4\\:\nsasl.password=p\\u\\\ng=\\";
        let expected = [("a", "ä:"), ("b", "x=y"), ("c", "d# e\\"), ("f", ""), ("sasl.password", "p\\u\\"), ("g", "")];
        assert_eq!(parse(text), Ok(expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into()));
        assert!(parse("\na=C:\\users").unwrap_err().starts_with("line 2 "));
    }

    #[test]
    fn a_login_that_is_cut_off_or_repeated_is_malformed() {
        for text in ["", "M", "M required a", "M required a=", "M required a=\"b", "M required; N required;"] {
            assert_eq!(jaas_options(text), None, "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn any_password_survives_both_kinds_of_escapes(password in any::<String>()) {
            let quoted = password.replace('\\', "\\\\").replace('"', "\\\"");
            let login = format!("a.Module required username = bob password=\"{quoted}\";");
            let in_ascii = login.encode_utf16().map(|unit| format!("\\u{unit:04x}\\\n  ")).collect();
            for value in [in_ascii, login.replace('\\', "\\\\")] {
                let options = jaas_options(&parse(&format!("login={value}")).unwrap()["login"]).unwrap();
                prop_assert_eq!((&*options["username"], &options["password"]), ("bob", &password));
            }
        }
    }
}
