//! Defines the fuzz target for a bucket's `credentials.file`. This module is not part of the API.

use super::parse;
use waybill_storage::text_file;
use waybill_types::fuzzing::Target;

/// The fuzz targets of this crate.
pub const TARGETS: [Target; 1] = [Target { name: "broker_credentials", run, seeds, memory_bytes: (64 << 10, 32) }];

/// The input is the file's bytes. Its variables must survive being written again, and an error must quote nothing from
/// the file, since any line may be a secret.
fn run(file: &[u8]) -> bool {
    let Ok(text) = text_file::decode(file) else { return false };
    match parse(&text) {
        Ok(variables) => {
            let written = String::from_iter(variables.iter().map(|(name, value)| format!("{name}=\"{value}\"\n")));
            assert_eq!(parse(&written), Ok(variables));
            true
        }
        Err(error) => {
            // Apart from the line's number, the error is that of an empty file or that of any wrong line.
            let without_number = |error: &str| error.replace(|character: char| character.is_ascii_digit(), "");
            let is_same =
                |other: &str| parse(other).is_err_and(|known| without_number(&known) == without_number(&error));
            assert!(is_same("") || is_same("?"), "an error depends on the file's content: {error}");
            false
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let text = "# For the sink\r\nexport AWS_ACCESS_KEY_ID = \"an-id\"\r\n\r\nAWS_SECRET_ACCESS_KEY='a/secret+='\r\n";
    // Windows PowerShell writes UTF-16 with a byte-order mark.
    let utf_16 = "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes);
    vec![text.into(), utf_16.collect(), b"AZURE_STORAGE_KEY=a2V5".to_vec()]
}

#[cfg(test)]
#[path = "../../../../../consensus/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn the_corpus_of_credentials_holds_every_property() {
        let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../consensus/fuzz/corpus"));
        TARGETS.iter().for_each(|target| replay::replay(target, corpora));
    }
}
