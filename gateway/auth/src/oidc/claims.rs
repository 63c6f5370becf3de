//! This module checks the claims of a token (RFC 7519, section 4.1).

use super::TokenError;
use serde_json::Value;
use std::time::Duration;

/// A token that lasts longer gives a session of this length.
const SESSION_MAX: Duration = Duration::from_secs(366 * 24 * 60 * 60);

/// The two forms in which Google's tokens may name their issuer, according to its documentation.
const GOOGLE: (&str, &str) = ("https://accounts.google.com", "accounts.google.com");

pub(super) struct Expected<'a> {
    pub issuer: &'a str,
    pub audiences: &'a [&'a str],
    /// The claim that stands for `aud` in a token that has none.
    pub audience_fallback: Option<&'a str>,
    /// Only ID tokens have one.
    pub nonce: Option<&'a str>,
    pub clock_skew: Duration,
}

impl Expected<'_> {
    /// Returns how long the token's session may last. `now` counts from 1970.
    pub fn check(&self, claims: &Value, now: Duration) -> Result<Duration, TokenError> {
        let require = |holds: bool, error| if holds { Ok(()) } else { Err(error) };
        let is_ours = |audience: &Value| self.audiences.iter().any(|ours| audience == ours);
        let issuer = claims["iss"].as_str().ok_or(TokenError::Issuer)?;
        require(issuer == self.issuer || (self.issuer, issuer) == GOOGLE, TokenError::Issuer)?;
        let claim = self.audience_fallback.filter(|_| claims.get("aud").is_none()).unwrap_or("aud");
        let is_for_us = match claims.get(claim).ok_or(TokenError::NoAudience)? {
            Value::Array(all) => all.iter().any(is_ours),
            // RFC 8693, section 4.2. Microsoft calls it `scp`.
            Value::String(scopes) if ["scope", "scp"].contains(&claim) => {
                scopes.split(' ').any(|scope| self.audiences.contains(&scope))
            }
            one => is_ours(one),
        };
        require(is_for_us, TokenError::Audience)?;
        if let Some(nonce) = self.nonce {
            require(claims.get("azp").is_none_or(is_ours), TokenError::Audience)?;
            require(claims["nonce"] == nonce, TokenError::Nonce)?;
        }
        let now_s = now.as_secs_f64();
        let skew_s = self.clock_skew.as_secs_f64();
        let has_begun = |start: &Value| start.as_f64().is_some_and(|start_s| start_s <= now_s + skew_s);
        require(claims.get("nbf").is_none_or(has_begun), TokenError::Early)?;
        let left_s = claims["exp"].as_f64().ok_or(TokenError::Expired)? - now_s;
        // An expired token that only the clock skew lets in is valid for the rest of the skew.
        let left_s = if left_s > 0.0 { left_s } else { left_s + skew_s };
        require(left_s > 0.0, TokenError::Expired)?;
        Ok(Duration::from_secs_f64(left_s.min(SESSION_MAX.as_secs_f64())))
    }
}

/// Returns the user's name from a claim. An email address that is marked as unverified gives no name, because some
/// providers let users enter any address.
pub(super) fn name<'a>(claims: &'a Value, claim: &str) -> Option<&'a str> {
    let is_unverified = claim == "email" && (claims["email_verified"] == false || claims["email_verified"] == "false");
    claims[claim].as_str().filter(|name| !name.is_empty() && !is_unverified)
}

#[cfg(test)]
mod tests {
    use super::*;
    use TokenError::*;
    use serde_json::json;

    fn left_s(claim: &str, value: Value, nonce: Option<&str>) -> Result<u64, TokenError> {
        let mut claims = json!({"iss": "https://id.example", "aud": "waybill", "exp": 1100, "nonce": "n"});
        claims[claim] = value;
        let clock_skew = Duration::from_secs(30);
        let expected = Expected {
            issuer: "https://id.example",
            audiences: &["kafka", "waybill"],
            audience_fallback: None,
            nonce,
            clock_skew,
        };
        expected.check(&claims, Duration::from_secs(1000)).map(|left| left.as_secs())
    }

    #[test]
    fn a_token_is_ours_and_of_this_time() {
        for (claim, value, expected) in [
            ("iss", json!("https://id.example/"), Err(Issuer)),
            ("iss", json!(null), Err(Issuer)),
            ("aud", json!(["other", "kafka"]), Ok(100)),
            ("aud", json!("waybill2"), Err(Audience)),
            ("aud", json!([]), Err(Audience)),
            ("aud", json!(null), Err(Audience)),
            ("exp", json!(1001.5), Ok(1)),
            ("exp", json!(990), Ok(20)),
            ("exp", json!(970), Err(Expired)),
            ("exp", json!("1100"), Err(Expired)),
            ("exp", json!(null), Err(Expired)),
            ("exp", json!(1e300), Ok(SESSION_MAX.as_secs())),
            ("nbf", json!(1030), Ok(100)),
            ("nbf", json!(1031), Err(Early)),
            ("nbf", json!("0"), Err(Early)),
            ("azp", json!("a client"), Ok(100)),
        ] {
            assert_eq!(left_s(claim, value.clone(), None), expected, "{claim} {value}");
        }
    }

    fn checked(issuer: &str, audience_fallback: Option<&str>, mut claims: Value) -> Result<(), TokenError> {
        claims["exp"] = json!(1);
        let expected =
            Expected { issuer, audiences: &["ours"], audience_fallback, nonce: None, clock_skew: Duration::ZERO };
        expected.check(&claims, Duration::ZERO).map(drop)
    }

    #[test]
    fn another_claim_is_checked_only_in_a_token_without_an_audience() {
        for (fallback, mut claims, expected) in [
            (None, json!({"client_id": "ours"}), Err(NoAudience)),
            (Some("client_id"), json!({"client_id": "ours", "token_use": "access"}), Ok(())),
            (Some("client_id"), json!({"client_id": "other"}), Err(Audience)),
            (Some("client_id"), json!({"client_id": "other ours"}), Err(Audience)),
            (Some("client_id"), json!({"client_id": "ours", "aud": "other"}), Err(Audience)),
            (Some("client_id"), json!({"client_id": "ours", "aud": []}), Err(Audience)),
            (Some("client_id"), json!({"client_id": "other", "aud": "ours"}), Ok(())),
            (Some("client_id"), json!({"sub": "ours"}), Err(NoAudience)),
            (Some("scope"), json!({"scope": "openid ours"}), Ok(())),
            (Some("scope"), json!({"scope": "openid ours/read"}), Err(Audience)),
            (Some("scp"), json!({"scp": ["ours"]}), Ok(())),
        ] {
            claims["iss"] = json!("i");
            assert_eq!(checked("i", fallback, claims.clone()), expected, "{fallback:?} {claims}");
        }
    }

    #[test]
    fn only_google_may_leave_out_its_scheme() {
        let from = |host: &str| checked(&format!("https://{host}"), None, json!({"iss": host, "aud": "ours"}));
        assert_eq!([from("accounts.google.com"), from("id.example")], [Ok(()), Err(Issuer)]);
    }

    #[test]
    fn an_id_token_is_of_this_sign_in() {
        assert_eq!(left_s("azp", json!("waybill"), Some("n")), Ok(100));
        assert_eq!(left_s("azp", json!("another page"), Some("n")), Err(Audience));
        assert_eq!(left_s("nonce", json!("m"), Some("n")), Err(Nonce));
        assert_eq!(left_s("nonce", json!(null), Some("n")), Err(Nonce));
    }

    #[test]
    fn a_name_is_text_and_not_an_unverified_address() {
        let claims = json!({"sub": "alice", "uid": 7, "upn": "", "email": "root@a.example", "email_verified": false});
        assert_eq!(
            ["sub", "uid", "upn", "email", "x"].map(|claim| name(&claims, claim)),
            [Some("alice"), None, None, None, None]
        );
    }
}
