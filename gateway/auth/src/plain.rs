//! This module parses the token of the PLAIN mechanism (RFC 4616): `[authzid] NUL authcid NUL passwd`.

use waybill_ledger::organisation::USER_NAME_BYTES_MAX;

/// Longer passwords are rejected as garbage. RFC 4616 requires only 255 bytes.
const PASSWORD_BYTES_MAX: usize = 4_096;

/// The fields of a PLAIN token.
#[derive(PartialEq, Eq)]
pub(super) struct PlainToken<'a> {
    /// The identity to act as. Empty for the user's own.
    pub(super) authorization: &'a str,
    pub(super) user: &'a str,
    pub(super) password: &'a str,
}

/// The bytes are not a PLAIN token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct NotPlain;

/// Whether the user name and password have acceptable lengths.
pub(super) fn has_valid_lengths(user: &str, password: &str) -> bool {
    (1..=USER_NAME_BYTES_MAX).contains(&user.len()) && (1..=PASSWORD_BYTES_MAX).contains(&password.len())
}

impl<'a> PlainToken<'a> {
    pub(super) fn parse(token: &'a [u8]) -> Result<Self, NotPlain> {
        let text = std::str::from_utf8(token).map_err(|_| NotPlain)?;
        let mut parts = text.split('\0');
        let (Some(authorization), Some(user), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(NotPlain);
        };
        if has_valid_lengths(user, password) { Ok(PlainToken { authorization, user, password }) } else { Err(NotPlain) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parsed(token: &[u8]) -> Option<(&str, &str, &str)> {
        PlainToken::parse(token).ok().map(|token| (token.authorization, token.user, token.password))
    }

    #[test]
    fn the_examples_of_rfc_4616() {
        assert_eq!(parsed(b"\0tim\0tanstaaftanstaaf"), Some(("", "tim", "tanstaaftanstaaf")));
        assert_eq!(parsed(b"Ursel\0Kurt\0xipj3plmq"), Some(("Ursel", "Kurt", "xipj3plmq")));
    }

    #[test]
    fn anything_else_is_refused() {
        let long = [b"\0".as_slice(), &[b'x'; 256], b"\0password"].concat();
        for token in [
            &b""[..],
            b"\0",
            b"\0\0",
            b"\0user\0",
            b"\0\0password",
            b"user\0password",
            b"\0a\0b\0c",
            b"\0a\0\xff",
            &long,
        ] {
            assert_eq!(parsed(token), None, "{token:?}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(token in proptest::collection::vec(prop_oneof![Just(0_u8), any::<u8>()], 0..40)) {
            let _ = PlainToken::parse(&token);
        }
    }
}
