//! Parses and writes the messages of SASL/OAUTHBEARER (RFC 7628). Extensions (KIP-342) are accepted and ignored.

/// What a server answers to a token that it refuses. The client acknowledges it, and is then told of the failure.
pub const REFUSAL: &str = r#"{"status":"invalid_token"}"#;

/// A client's first message.
#[derive(PartialEq, Eq)]
pub struct Greeting<'a> {
    /// The identity to act as. Empty for the token's own.
    pub authorization: String,
    /// The bearer token.
    pub token: &'a str,
}

impl<'a> Greeting<'a> {
    /// `None` if the message is malformed, or asks for channel binding.
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(message).ok()?;
        let (authorization, pairs) = text.strip_prefix("n,").or(text.strip_prefix("y,"))?.split_once(",\x01")?;
        let authorization = if authorization.is_empty() { "" } else { authorization.strip_prefix("a=")? };
        let mut values = pairs.strip_suffix("\x01\x01")?.split('\x01').filter_map(|pair| pair.strip_prefix("auth="));
        let (Some(only), None) = (values.next(), values.next()) else { return None };
        let (scheme, token) = only.split_once(' ')?;
        let authorization = authorization.replace("=2C", ",").replace("=3D", "=");
        let token = token.trim_matches(' ');
        (scheme.eq_ignore_ascii_case("bearer") && is_token(token)).then_some(Greeting { authorization, token })
    }

    /// The message that presents a token. `None` if the text cannot be one.
    pub fn presenting(token: &str) -> Option<String> {
        is_token(token).then(|| format!("n,,\x01auth=Bearer {token}\x01\x01"))
    }
}

fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parsed(message: &str) -> Option<(String, &str)> {
        Greeting::parse(message.as_bytes()).map(|it| (it.authorization, it.token))
    }

    #[test]
    fn a_token_is_found_among_extensions() {
        let message = "n,a=a=2Cb=3D2C,\x01host=a.example\x01auth=bEARER  t.o.k\x01traceId=1\x01\x01";
        assert_eq!(parsed(message), Some(("a,b=2C".into(), "t.o.k")));
    }

    #[test]
    fn anything_else_is_refused() {
        for message in [
            "",
            "\x01",
            "n,,\x01\x01",
            "n,,\x01auth=Bearer \x01\x01",
            "n,,\x01auth=Basic t\x01\x01",
            "n,,\x01auth=Bearer t\x01",
            "n,,\x01auth=Bearer t\x01auth=Bearer u\x01\x01",
            "n,alice,\x01auth=Bearer t\x01\x01",
            "p=tls-unique,,\x01auth=Bearer t\x01\x01",
        ] {
            assert_eq!(parsed(message), None, "{message:?}");
        }
    }

    proptest! {
        #[test]
        fn what_is_presented_is_read_again(token in r"[a.=, \x01\né]{0,8}") {
            if let Some(message) = Greeting::presenting(&token) {
                prop_assert_eq!(parsed(&message), Some((String::new(), &*token)));
            }
        }
    }
}
