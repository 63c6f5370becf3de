//! This module makes requests to the provider, for its keys, its description and tokens. No error quotes a URL or a
//! secret.

use crate::keystore;
use rustls::pki_types::CertificateDer;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;
use waybill_tasks::{BoxFuture, blocking};
use waybill_transport::http::client::{Client, Proxies, Request, Response, Settings};
use waybill_transport::is_loopback;

pub use waybill_transport::http::client::{RequestError, Url};

/// For a whole request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;
const JSON: &str = "application/json";
/// The media types that we accept for a set of keys. Kubernetes serves only the type of RFC 7517, and most other
/// providers only plain JSON.
const KEY_SET: &str = "application/jwk-set+json, application/json";

/// Parses one of the provider's URLs. It must use HTTPS unless it is on loopback, because anybody who could read or
/// change the traffic could log in.
pub fn endpoint(text: &str) -> Result<Url, String> {
    let url = Url::parse(text)
        .ok()
        .filter(|url| url.scheme() == "https" || url.scheme() == "http" && url.host_str().is_some_and(is_loopback));
    url.ok_or_else(|| "not a URL that begins with https:// (http:// is only for localhost)".into())
}

/// Parses a URL from the provider's description. It may be at another host, as Google's and Cognito's are. But a remote
/// provider must not be able to make us send secrets in the clear to a port on this machine.
pub fn described_endpoint(text: &str, description: &Url) -> Result<Url, String> {
    match endpoint(text)? {
        url if url.scheme() == "http" && !description.host_str().is_some_and(is_loopback) => {
            Err("not a URL that begins with https://".into())
        }
        url => Ok(url),
    }
}

/// The path of a `file:` URL. As in Java, `file:name` is relative.
pub fn file_path(text: &str) -> Option<PathBuf> {
    let rest = text.strip_prefix("file:")?;
    if rest.starts_with('/') { Url::parse(text).ok()?.to_file_path().ok() } else { Some(rest.into()) }
}

/// A text as it is written in a form.
pub fn form_encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// The TLS settings for requests to the provider. Requests use the proxies that the environment names.
#[derive(Clone, Debug, Default)]
pub struct Http {
    /// The certificate authorities to trust. If the list is empty, the system's authorities are trusted.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The authorities' file, if each request is to read it again. Kubernetes replaces its CA while a pod is running.
    pub authorities_file: Option<PathBuf>,
}

impl Http {
    /// Fetches a JSON document.
    pub fn get(&self, url: &Url) -> BoxFuture<'static, Result<Value, String>> {
        let http = self.clone();
        let url = url.clone();
        Box::pin(async move { Ok(answer(http.client(&url).await?.get(&url), JSON).await?) })
    }

    /// Fetches a set of keys, with a bearer token if the provider wants one.
    pub(super) async fn keys(&self, url: &Url, token: Option<&str>) -> Result<Value, String> {
        let mut request = self.clone().client(url).await?.get(url);
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        Ok(answer(request, KEY_SET).await?)
    }

    /// Posts a form to a token endpoint, with a client's id and secret if it has one (RFC 6749, section 2.3.1).
    pub fn post(
        &self,
        url: &Url,
        client: Option<(&str, &str)>,
        fields: &[(&str, &str)],
    ) -> BoxFuture<'static, Result<Value, RequestError>> {
        let http = self.clone();
        let url = url.clone();
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let login = client.map(|(id, secret)| (id.to_owned(), secret.to_owned()));
        Box::pin(async move {
            let mut request = http.client(&url).await?.post(&url, form);
            if let Some((id, secret)) = login {
                request = request.basic_auth(&id, &secret);
            }
            answer(request.header("content-type", "application/x-www-form-urlencoded"), JSON).await
        })
    }

    /// Requests are rare, so each has a client of its own. Making one may read the system's authorities.
    async fn client(self, url: &Url) -> Result<Client, String> {
        let settings = Settings::new(std::slice::from_ref(url), Proxies::of_process(), TIMEOUT);
        blocking(move || {
            // While the file is missing or half written, fall back on the authorities that were loaded at the start.
            let current = self.authorities_file.and_then(|file| keystore::authorities(&file).ok());
            Settings { authorities: current.unwrap_or(self.authorities), ..settings }.build()
        })
        .await
    }
}

async fn answer(request: Request, media_types: &str) -> Result<Value, RequestError> {
    let response = request.header("accept", media_types).send().await?;
    Ok(document(response).await?)
}

async fn document(response: Response) -> Result<Value, String> {
    let status = response.status();
    let body = response.body(ANSWER_BYTES_MAX).await?;
    let body = body.ok_or_else(|| format!("its answer has more than {ANSWER_BYTES_MAX} bytes"))?;
    let document = serde_json::from_slice::<Value>(&body).ok();
    if status.is_success() {
        return document.ok_or_else(|| "its answer is not JSON".into());
    }
    if status.is_redirection() {
        return Err(format!("it answered {status}, and redirects are not followed: name the final address"));
    }
    let code = document.and_then(|it| Some(format!(", {}", error_code(it["error"].as_str()?))));
    Err(format!("it answered {status}{}", code.unwrap_or_default()))
}

/// One of OAuth's error codes, without whatever else somebody has put there.
pub fn error_code(text: &str) -> String {
    text.chars().take_while(|it| it.is_ascii_alphanumeric() || *it == '_').take(40).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_only_for_this_machine() {
        for url in [
            "https://id.example/keys",
            "http://localhost:1/",
            "http://127.0.0.2/",
            "http://[::1]/",
            "http://[::ffff:127.0.0.1]/",
        ] {
            assert!(endpoint(url).is_ok(), "{url}");
        }
        for url in [
            "http://id.example/",
            "http://localhost@id.example/",
            "http://[::ffff:192.0.2.1]/",
            "javascript:a",
            "id.example",
            "",
        ] {
            assert!(endpoint(url).is_err(), "{url}");
        }
    }

    #[test]
    fn only_a_provider_on_this_machine_can_describe_a_plain_endpoint() {
        let is_taken = |text, description| described_endpoint(text, &Url::parse(description).unwrap()).is_ok();
        assert!(is_taken("https://other.example/token", "https://id.example"));
        assert!(is_taken("http://localhost:1/token", "http://localhost:1"));
        assert!(!is_taken("http://localhost:1/token", "https://id.example"));
    }

    #[test]
    fn a_file_is_named_as_in_java() {
        for (url, path) in [("file:/a/b", "/a/b"), ("file:///a%20b", "/a b"), ("file:keys.json", "keys.json")] {
            assert_eq!(file_path(url), Some(path.into()));
        }
    }
}
