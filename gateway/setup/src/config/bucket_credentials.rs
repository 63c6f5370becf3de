//! Reads the file with the bucket credentials of one source or sink. It has a line `VARIABLE=value` for each variable
//! that would otherwise be in the environment.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;

use super::values::Environment;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use waybill_connector::store::object::BucketAddress;
use waybill_storage::text_file;

/// Reads the variables in the file. The error message quotes nothing from the file, which holds secrets.
pub(super) fn read(file: &Path) -> Result<Environment, String> {
    let text = text_file::read(file).map_err(|error| format!("it cannot be read: {error}"))?;
    let variables = parse(&text)?;
    Ok(Rc::new(move |name| variables.get(name).cloned()))
}

fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut variables = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let Some((name, value)) = assignment(line).filter(|(name, _)| BucketAddress::reads(name)) else {
            return Err(format!(
                "line {number} does not set one of a bucket's variables, as AWS_ACCESS_KEY_ID=... does"
            ));
        };
        variables.insert(name.to_owned(), value.to_owned());
    }
    // An empty file is an error, because the machine's own credentials would be used instead.
    if variables.is_empty() { Err("it sets no variable".into()) } else { Ok(variables) }
}

/// The name and the value in a line such as `export NAME="value"`.
pub(super) fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
    let value = value.trim();
    let unquoted = ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
    Some((name.trim(), unquoted.unwrap_or(value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(52), ..ProptestConfig::default() })]

        #[test]
        fn a_secret_is_read_as_written_and_never_quoted_in_an_error(
            secret in "[A-Za-z0-9+/=#&]{20,40}",
            (before, space, quote) in ("(# note\n|\n)?(export )?", " ?", "[\"']?"),
        ) {
            let read = parse(&format!("{before}AZURE_STORAGE_KEY{space}={space}{quote}{secret}{quote}\n")).unwrap();
            prop_assert_eq!(&read["AZURE_STORAGE_KEY"], &secret);
            prop_assert!(!parse(&secret).unwrap_err().contains(&secret[..10]));
        }
    }
}
