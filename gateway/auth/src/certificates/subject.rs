//! This module formats a certificate's subject according to RFC 2253, as Java's `X500Principal.getName` prints it.
//! Kafka's ACLs and mapping rules are written for that form.

use waybill_types::hex;
use x509_cert::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Any, Decode, Encode, Tag, Tagged};

/// Other attributes are shown by number, with their value in hexadecimal.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// `None` if the certificate cannot be read.
pub(super) fn of(certificate: &[u8]) -> Option<String> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let parts: Vec<_> = certificate.tbs_certificate().subject().iter_rdn().collect();
    let parts = parts.iter().rev().map(|part| Some(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+")));
    Some(parts.collect::<Option<Vec<_>>>()?.join(","))
}

fn attribute(AttributeTypeAndValue { oid, value }: &AttributeTypeAndValue) -> Option<String> {
    let number = oid.to_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == number).map(|(_, keyword)| *keyword);
    Some(match keyword.zip(text(value)) {
        Some((keyword, text)) => format!("{keyword}={}", escaped(&text)),
        None => format!("{}=#{}", keyword.unwrap_or(&number), hex::encode(&value.to_der().ok()?)),
    })
}

pub(super) fn text(value: &Any) -> Option<String> {
    let bytes = value.value();
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

fn escaped(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();
    let one = |(at, character): (usize, char)| match character {
        '\0' => "\\00".to_owned(),
        _ if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) => format!("\\{character}"),
        _ => character.to_string(),
    };
    text.char_indices().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    #[test]
    fn a_subject_is_printed_as_by_java() {
        let mut name = DistinguishedName::new();
        name.push(DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 25]), "example");
        name.push(DnType::CountryName, DnValue::PrintableString("DE".try_into().unwrap()));
        name.push(DnType::LocalityName, DnValue::BmpString("Köln".try_into().unwrap()));
        name.push(DnType::OrganizationName, "Müller, Söhne + Co #1");
        name.push(DnType::CommonName, "  a=b;\"c\"\\ <d> ");
        let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        name.push(email, DnValue::Ia5String("a@b".try_into().unwrap()));
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = name;
        let certificate = parameters.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let expected = r#"1.2.840.113549.1.9.1=#1603614062,CN=\ \ a\=b\;\"c\"\\ \<d\>\ ,O=Müller\, Söhne \+ Co \#1,L=Köln,C=DE,DC=example"#;
        assert_eq!(of(certificate.der()).as_deref(), Some(expected));
        assert_eq!(of(b"\x30\x00"), None);
    }
}
