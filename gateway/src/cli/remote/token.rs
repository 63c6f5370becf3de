//! Gets a command's OAUTHBEARER token, either from a file or from the identity provider with client credentials.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use waybill_auth::oidc::http::{Http, RequestError, Url};
use waybill_storage::text_file;

/// A token is used again for half of its lifetime, and at most this long.
const REUSE_MAX_S: u64 = 60 * 60;

pub(super) enum TokenSource {
    /// A file that is read again for each connection, since another program may renew the token.
    File(PathBuf),
    Provider(Box<Credentials>),
}

pub(super) struct Credentials {
    pub http: Http,
    pub url: Url,
    pub id: String,
    pub secret: String,
    pub scope: Option<String>,
    /// The last token, and the time until which it may be reused.
    pub last: Mutex<Option<(String, Instant)>>,
}

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("{}: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    #[error("sasl.oauthbearer.token.endpoint.url gives no token: {}{}", .0, remedy(.0))]
    ProviderFailed(RequestError),
    #[error("the provider's answer has no access_token")]
    InvalidAnswer,
}

impl TokenSource {
    pub async fn token(&self) -> Result<String, TokenError> {
        let Credentials { http, url, id, secret, scope, last } = match self {
            Self::File(path) => {
                let text = text_file::read(path).map_err(|error| TokenError::Unreadable(path.clone(), error))?;
                return Ok(text.trim().to_owned());
            }
            Self::Provider(credentials) => &**credentials,
        };
        let mut last = last.lock().await;
        if let Some((token, _)) = last.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let mut fields = vec![("grant_type", "client_credentials")];
        fields.extend(scope.as_deref().map(|scope| ("scope", scope)));
        let answer = http.post(url, Some((id, secret)), &fields).await;
        let answer = answer.map_err(TokenError::ProviderFailed)?;
        let token = answer["access_token"].as_str().ok_or(TokenError::InvalidAnswer)?;
        let reuse = Duration::from_secs((answer["expires_in"].as_u64().unwrap_or(0) / 2).min(REUSE_MAX_S));
        Ok(last.insert((token.to_owned(), Instant::now() + reuse)).0.clone())
    }
}

fn remedy(error: &RequestError) -> &'static str {
    if error.has_unknown_issuer { ". Name its authority in https.ca.location" } else { "" }
}
