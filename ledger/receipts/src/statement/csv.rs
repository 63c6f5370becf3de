//! This module writes tables in CSV (RFC 4180) that a spreadsheet opens without running any formula.

/// The characters with which a formula can begin. Some programs also accept the full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// The first line. The byte order mark tells Excel that the text is UTF-8.
pub fn header(columns: &[&str]) -> String {
    format!("\u{feff}{}", row(columns))
}

/// Formats the cells as a single line. Control characters are escaped, and `'` is inserted before any character that
/// could begin a formula.
pub fn row(cells: &[impl AsRef<str>]) -> String {
    Vec::from_iter(cells.iter().map(|text| cell(text.as_ref()))).join(",") + "\r\n"
}

fn cell(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    let mut may_begin_cell = true;
    for letter in text.chars() {
        if may_begin_cell && FORMULA_STARTS.contains(&letter) {
            safe.push('\'');
        }
        match letter {
            '"' => safe.push_str("\"\""),
            _ if letter.is_control() => safe.extend(letter.escape_default()),
            _ => safe.push(letter),
        }
        // In locales with a decimal comma, spreadsheets split at semicolons and ignore our quotes, so a cell may also
        // begin after a semicolon.
        may_begin_cell = letter == ';' || may_begin_cell && (letter == '"' || letter.is_whitespace());
    }
    if safe.contains([',', ';', '"']) { format!("\"{safe}\"") } else { safe }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_becomes_a_formula_a_further_cell_or_a_further_line() {
        for (text, written) in [
            ("4711", "4711"),
            ("order-4711", "order-4711"),
            ("=1+1", "'=1+1"),
            ("-2.orders", "'-2.orders"),
            ("  @SUM(A1)", "  '@SUM(A1)"),
            ("＋1", "'＋1"),
            ("\t=1", "\\t'=1"),
            ("a\r\n=1", "a\\r\\n=1"),
            ("a,=1", "\"a,=1\""),
            ("a;\"=1", "\"a;\"\"'=1\""),
        ] {
            assert_eq!(row(&[text, "x"]), format!("{written},x\r\n"), "{text:?}");
        }
    }
}
