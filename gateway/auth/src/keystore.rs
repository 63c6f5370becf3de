//! This module reads certificates and private keys from an operator's files. An error says what the file contains
//! instead, and how to convert it. The caller adds the file's name.

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use waybill_storage::text_file;

const FROM_PKCS12: &str = "`openssl pkcs12 -in FILE -nodes -out keystore.pem`";

/// The certificates of a PEM file, in order: at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    at_least_one(&pem(path)?, "append the key's certificate and then those of its issuers")
}

/// The certificates of a trust store: at least one.
pub fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let remedy = "it must be PEM. Convert a JKS or PKCS#12 store with `keytool -list -rfc -keystore FILE`, and DER with \
                  `openssl x509 -inform der`";
    at_least_one(&tidy(&bytes), remedy)
}

fn at_least_one(pem: &str, remedy: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(damaged)?;
    if found.is_empty() { Err(format!("it has no certificate: {remedy}")) } else { Ok(found) }
}

/// The first private key of a PEM file.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let pem = pem(path)?;
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| match error {
        pem::Error::NoItemsFound => "it has no private key: append the certificate's key, in PEM form".into(),
        error => damaged(error),
    })
}

fn pem(path: &Path) -> Result<String, String> {
    let bytes = waybill_identity::key_file::read(path).map_err(|error| error.to_string())?;
    match bytes[..] {
        // A sequence that begins with version 3.
        [0x30, 0x80, 2, 1, 3, ..] | [0x30, 0x82, _, _, 2, 1, 3, ..] => {
            return Err(format!("it is a PKCS#12 key store: convert it with {FROM_PKCS12}"));
        }
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => {
            let convert =
                "`keytool -importkeystore -srckeystore FILE -destkeystore keystore.p12 -deststoretype pkcs12`";
            return Err(format!("it is a JKS key store: convert it with {convert}, and that with {FROM_PKCS12}"));
        }
        [0x30, 0x81..=0x83, ..] => {
            return Err(
                "it is in DER form: convert it to PEM with `openssl x509 -inform der` or `openssl pkey -inform der`"
                    .into(),
            );
        }
        _ => {}
    }
    let text = tidy(&bytes);
    if text.trim().is_empty() {
        return Err("it is empty: put the private key and the certificate chain into it, in PEM form".into());
    }
    let has_plain_key = || PrivateKeyDer::from_pem_slice(text.as_bytes()).is_ok();
    if (text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED")) && !has_plain_key() {
        return Err("its private key is encrypted: replace it with the output of `openssl pkey -in FILE`. `waybill keys encrypt` can then protect it".into());
    }
    Ok(text)
}

/// Normalises a file's text into the form that the PEM parser accepts.
pub(super) fn tidy(bytes: &[u8]) -> String {
    // Text around the sections, such as the names that OpenSSL prints, may be in any encoding.
    let text = text_file::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    // Indented sections come from YAML. `cat` joins two lines if the first file lacks its last line end.
    let lines: Vec<_> = text.lines().map(str::trim).collect();
    lines.join("\n").replace("----------BEGIN", "-----\n-----BEGIN").replace("-----\u{feff}", "-----\n")
}

pub(super) fn damaged(error: pem::Error) -> String {
    let what = match error {
        pem::Error::MissingSectionEnd { .. } => "a section has no END line",
        pem::Error::IllegalSectionStart { .. } => "a BEGIN line is malformed",
        _ => "a section is not valid Base64",
    };
    format!("it is damaged, {what}: copy it again")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        Ok((certificates(file.path())?, private_key(file.path())?))
    }

    fn sample() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn pem_is_read_however_it_was_saved() {
        let (certificate, key) = sample();
        let plain = format!("{key}{certificate}");
        let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
        for saved in [
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.into_bytes(),
            format!("{}{}", key.trim_end(), certificate.trim_end()).into_bytes(),
            format!("\u{feff}{}\u{feff}{certificate}", key.trim_end()).into_bytes(),
            plain.replace('\n', " \n  ").into_bytes(),
            [b"subject=M\xfcller\n", plain.as_bytes()].concat(),
        ] {
            assert_eq!(read(&saved).unwrap(), read(plain.as_bytes()).unwrap());
        }
    }

    #[test]
    fn other_files_are_named_for_what_they_are() {
        let (certificate, key) = sample();
        let encrypted = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY") + &certificate;
        let der = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
        for (bytes, reason) in [
            (&b"\n"[..], "it is empty"),
            (key.as_bytes(), "no certificate"),
            (certificate.as_bytes(), "no private key"),
            (encrypted.as_bytes(), "is encrypted"),
            (&certificate.as_bytes()[..100], "no END line"),
            (&der, "DER form"),
            (b"\x30\x82\x0a\x00\x02\x01\x03", "PKCS#12"),
            (b"\xfe\xed\xfe\xed\0\0\0\x02", "JKS"),
        ] {
            let error = read(bytes).unwrap_err();
            assert!(error.contains(reason), "{reason}: {error}");
        }
    }
}
