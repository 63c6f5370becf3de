//! Signs users in through the OpenID Connect provider.
//!
//! It uses the authorization code flow, with PKCE (RFC 7636), state and nonce. A sign-in in progress takes no memory on
//! the node, since strangers can begin any number of them. Instead the browser holds a *ticket* in a cookie, and the
//! state, the nonce and the verifier are MACs of that ticket under a key of this process.

use super::request::Fields;
use super::sessions::random;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::{digest, hmac};
use std::time::{Duration, Instant};
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;
use waybill_auth::NoRandomness;
use waybill_auth::oidc::http::{Url, form_encoded};
use waybill_auth::oidc::{Checked, Provider, SignIn, http};

/// How long a person may take at the provider.
pub(crate) const TICKET_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// The length limit of the address to return to, since a cookie holds at most 4 KiB. A longer address is replaced by
/// the overview's.
const NEXT_BYTES_MAX: usize = 2000;
const DESCRIPTION_LIFETIME: Duration = Duration::from_secs(60 * 60);
/// The limit on concurrent requests to the provider, which strangers can trigger.
const REQUESTS_MAX: usize = 4;

/// The page as a client of the provider: the settings `web.oidc.*`.
#[derive(Clone)]
pub struct ProviderClient {
    /// The client id that is registered at the provider.
    pub id: String,
    /// The client secret, or `None` for a public client.
    pub secret: Option<String>,
    /// The scopes that it asks for, separated by spaces.
    pub scope: String,
    /// The claim of the ID token that holds the user's name, if it differs from the claim that is used for access
    /// tokens.
    pub name_claim: Option<String>,
}

impl std::fmt::Debug for ProviderClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProviderClient").field("id", &self.id).finish_non_exhaustive()
    }
}

pub(crate) struct Flow {
    client: ProviderClient,
    key: hmac::Key,
    /// Tickets count their age from here.
    epoch: Instant,
    endpoints: Mutex<Option<(Endpoints, Instant)>>,
    requests: Semaphore,
}

#[derive(Clone)]
struct Endpoints {
    authorization: Url,
    token: Url,
}

impl Flow {
    pub fn new(client: ProviderClient) -> Result<Self, NoRandomness> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, random()?.as_bytes());
        let requests = Semaphore::new(REQUESTS_MAX);
        Ok(Flow { client, key, epoch: Instant::now(), endpoints: Mutex::default(), requests })
    }

    /// Returns the provider's URL to send the browser to, and the browser's ticket. The browser will return to
    /// `callback`, and then go on to `next`.
    pub async fn begin(&self, provider: &Provider, callback: &str, next: &str) -> Result<(Url, String), String> {
        let mut url = self.endpoints(provider).await?.authorization;
        let ticket = self.ticket(next).map_err(|error| error.to_string())?;
        let challenge = digest::digest(&digest::SHA256, self.derive("verifier", &ticket).as_bytes());
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.client.id),
            ("redirect_uri", callback),
            ("scope", &self.client.scope),
            ("state", &self.derive("state", &ticket)),
            ("nonce", &self.derive("nonce", &ticket)),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(challenge)),
            ("code_challenge_method", "S256"),
        ]);
        Ok((url, ticket))
    }

    /// Returns the address that the browser originally wanted, or `None` unless the ticket is recent and the provider's
    /// answer belongs to it.
    pub fn redeem(&self, ticket: &str, answer: &Fields, now: Instant) -> Option<String> {
        bool::from(self.derive("state", ticket).as_bytes().ct_eq(answer.text("state").as_bytes())).then_some(())?;
        let mut parts = ticket.split('.');
        (now < self.epoch + Duration::from_secs(parts.next()?.parse().ok()?) + TICKET_LIFETIME).then_some(())?;
        String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()
    }

    /// Exchanges the code of a [redeemed](Self::redeem) answer for an ID token, and validates the token.
    pub async fn finish(
        &self,
        provider: &Provider,
        callback: &str,
        ticket: &str,
        answer: &Fields,
    ) -> Result<Checked, String> {
        // If the answer names its issuer (RFC 9207), that must be our provider.
        if !["", &provider.settings.issuer].contains(&answer.text("iss")) {
            return Err("the answer is from another provider".into());
        }
        if answer.text("code").is_empty() {
            return Err(format!("the provider has refused: {}", http::error_code(answer.text("error"))));
        }
        let ProviderClient { id, secret, name_claim, .. } = &self.client;
        let verifier = self.derive("verifier", ticket);
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", answer.text("code")),
            ("redirect_uri", callback),
            ("code_verifier", &verifier),
        ];
        fields.extend(secret.is_none().then_some(("client_id", id.as_str())));
        let login = secret.as_ref().map(|secret| (form_encoded(id), form_encoded(secret)));
        let url = self.endpoints(provider).await?.token;
        let turn = self.requests.acquire().await;
        let tokens =
            provider.settings.keys.http.post(&url, login.as_ref().map(|(id, secret)| (&**id, &**secret)), &fields);
        let tokens = tokens.await.map_err(|reason| format!("the provider gives no token: {reason}"))?;
        drop(turn);
        let token = tokens["id_token"].as_str().ok_or("the provider gives no ID token")?;
        let name_claim = name_claim.as_ref().unwrap_or(&provider.settings.name_claim);
        Ok(provider
            .check_sign_in(token, SignIn { client_id: id, nonce: &self.derive("nonce", ticket), name_claim })
            .await)
    }

    fn ticket(&self, next: &str) -> Result<String, NoRandomness> {
        let next = URL_SAFE_NO_PAD.encode(if next.len() <= NEXT_BYTES_MAX { next } else { "/" });
        Ok(format!("{}.{next}.{}", self.epoch.elapsed().as_secs(), random()?))
    }

    fn derive(&self, purpose: &str, ticket: &str) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, format!("{purpose} {ticket}").as_bytes()))
    }

    /// Returns the provider's endpoints, from the description that it publishes under its issuer's URL (OpenID Connect
    /// Discovery).
    async fn endpoints(&self, provider: &Provider) -> Result<Endpoints, String> {
        let known = self.endpoints.lock().clone();
        if let Some((endpoints, _)) = known.filter(|(_, fetched)| fetched.elapsed() < DESCRIPTION_LIFETIME) {
            return Ok(endpoints);
        }
        let issuer = &provider.settings.issuer;
        let _turn = self.requests.acquire().await;
        let url = http::endpoint(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))?;
        let description = provider.settings.keys.http.get(&url).await;
        let description =
            description.map_err(|reason| format!("the provider's description cannot be fetched: {reason}"))?;
        if description["issuer"] != **issuer {
            return Err("the provider's description has another issuer than sasl.oauthbearer.expected.issuer".into());
        }
        let endpoint = |name: &str| {
            http::described_endpoint(description[name].as_str().unwrap_or_default(), &url)
                .map_err(|what| format!("{name} is {what}"))
        };
        let endpoints =
            Endpoints { authorization: endpoint("authorization_endpoint")?, token: endpoint("token_endpoint")? };
        *self.endpoints.lock() = Some((endpoints.clone(), Instant::now()));
        Ok(endpoints)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_fits_only_its_own_recent_ticket() {
        let client = ProviderClient { id: "page".into(), secret: None, scope: "openid".into(), name_claim: None };
        let flow = Flow::new(client.clone()).unwrap();
        let other = Flow::new(client).unwrap();
        let ticket = flow.ticket("/ui/topics").unwrap();
        let now = Instant::now();
        let answer = Fields::parse(format!("state={}", flow.derive("state", &ticket)).as_bytes());
        assert_eq!(flow.redeem(&ticket, &answer, now).as_deref(), Some("/ui/topics"));
        assert_eq!(flow.redeem(&ticket, &answer, now + TICKET_LIFETIME), None);
        assert_eq!(flow.redeem(&ticket, &Fields::default(), now), None);
        assert_eq!(other.redeem(&ticket, &answer, now), None);
        for wrong in [flow.ticket("/ui/topics").unwrap(), format!("9{ticket}"), String::new()] {
            assert_eq!(flow.redeem(&wrong, &answer, now), None);
        }
    }
}
