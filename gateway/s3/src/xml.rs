//! Finishes the XML that `s3s` writes, which has no request id and may have characters that XML forbids.

use hyper::Response;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use s3s::{Body, S3Error};

const END_OF_ERROR: &str = "</Error>";
/// The characters that a file's name can have, and XML cannot.
const NONCHARACTERS: [char; 2] = ['\u{FFFE}', '\u{FFFF}'];

/// Makes a response's XML well-formed, and adds the id to an error. Files are streams, and pass unchanged.
pub fn finish(response: &mut Response<Body>, request_id: &str) {
    let Some(written) = response.body().bytes().filter(|bytes| !bytes.is_empty()) else { return };
    // A parser would turn a literal carriage return into a line feed.
    let mut xml = well_formed(&String::from_utf8_lossy(&written)).replace('\r', "&#13;");
    if xml.ends_with(END_OF_ERROR) {
        xml.insert_str(xml.len() - END_OF_ERROR.len(), &format!("<RequestId>{request_id}</RequestId>"));
    }
    *response.body_mut() = xml.into();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
}

/// Restores a name whose forbidden characters a listing has replaced.
pub fn original_name(shown: &str) -> String {
    let restore = |name: String, character| name.replace(&substitute(character), &String::from(character));
    NONCHARACTERS.into_iter().fold(shown.to_owned(), restore)
}

/// Makes an error's message [`well_formed`].
pub fn with_well_formed_message(mut error: S3Error) -> S3Error {
    if let Some(message) = error.message().map(well_formed) {
        error.set_message(message);
    }
    error
}

/// Replaces the characters that XML 1.0 forbids. It allows only those of its section 2.2, even as character references.
///
/// A client's text must pass through this before an operation returns it, because `s3s` refuses to write a response
/// that has a control character.
pub fn well_formed(written: &str) -> String {
    let mut xml = String::with_capacity(written.len());
    for character in written.chars() {
        match character {
            '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'.. => xml.push(character),
            _ => xml.push_str(&substitute(character)),
        }
    }
    xml
}

/// Returns the replacement for a character that XML forbids. It includes the character's number, so that a listing can
/// continue after a name that contains it.
fn substitute(character: char) -> String {
    format!("{}{:04X}", char::REPLACEMENT_CHARACTER, u32::from(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finished(written: &str) -> bytes::Bytes {
        let mut response = Response::new(Body::from(written.to_owned()));
        finish(&mut response, "7");
        response.body().bytes().unwrap()
    }

    #[test]
    fn only_forbidden_characters_are_replaced() {
        assert_eq!(finished("<Key>請求書\t🧾</Key>"), "<Key>請求書\t🧾</Key>");
        assert_eq!(finished("<Key>\0\r\u{FFFF}</Key>"), "<Key>\u{FFFD}0000&#13;\u{FFFD}FFFF</Key>");
    }

    #[test]
    fn a_shown_name_leads_back_to_the_original() {
        let name = "a\u{FFFD}\u{FFFE}\u{FFFF}b";
        assert_eq!(original_name(&well_formed(name)), name);
    }

    #[test]
    fn only_the_error_of_a_whole_request_gets_its_id() {
        assert_eq!(finished("<Error></Error>"), "<Error><RequestId>7</RequestId></Error>");
        let of_one_file = "<DeleteResult><Error></Error></DeleteResult>";
        assert_eq!(finished(of_one_file), of_one_file);
    }
}
