//! This module gives `object_store` its HTTP clients, both for a bucket and for the services that issue its
//! credentials.

use super::bucket::WRITE_TIMEOUT;
use super::listing::{ExactKeys, encode_keys};
use futures_util::future::BoxFuture;
use hyper::Method;
use hyper::header::{CONTENT_LENGTH, HOST, HeaderName, LOCATION};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use std::io;
use std::time::Duration;
use url::Url;
use waybill_transport::http::client::{Client, Proxies, Schemes, Settings};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REDIRECTS_MAX: usize = 10;
/// Substrings of the names of headers that carry credentials, such as `x-amz-security-token`. Azure's
/// `x-ms-copy-source` is included because its URL can contain a signature.
const SECRET_HEADERS: [&str; 5] = ["authorization", "token", "secret", "identity", "x-ms-copy-source"];

/// Builds clients that use these proxies.
#[derive(Debug)]
pub(super) struct Clients(pub Proxies);

impl HttpConnector for Clients {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let option = |key| options.get_config_value(&key).unwrap_or_default();
        // `object_store` asks for a shorter timeout when it looks for the machine's own credentials.
        let connect_s = option(ClientConfigKey::ConnectTimeout).strip_suffix('s').and_then(|it| it.parse().ok());
        let settings = Settings {
            schemes: if option(ClientConfigKey::AllowHttp) == "true" { Schemes::Both } else { Schemes::Secure },
            connect_timeout: connect_s.map_or(CONNECT_TIMEOUT, Duration::from_secs),
            spreads_connections: true,
            ..Settings::new(&[], self.0.clone(), WRITE_TIMEOUT)
        };
        let failed = |reason: String| object_store::Error::Generic { store: "HTTP", source: reason.into() };
        Ok(HttpClient::new(Redirecting(settings.build().map_err(failed)?)))
    }
}

/// A client that follows redirects, because some S3 gateways send their clients to a signed URL at another host.
/// Credentials are not sent to that host.
#[derive(Debug)]
struct Redirecting(Client);

impl HttpService for Redirecting {
    fn call<'own, 'call>(&'own self, mut request: HttpRequest) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'own: 'call,
    {
        Box::pin(async move {
            for _ in 0..=REDIRECTS_MAX {
                let url = Url::parse(&request.uri().to_string()).map_err(failure)?;
                let response = self.0.for_library(&url).map_err(failure)?.call(request.clone()).await?;
                let Some(next) = redirect(request.method(), &url, &response) else {
                    let is_listing =
                        request.extensions().get::<ExactKeys>().is_some() && response.status().is_success();
                    return if is_listing { with_encoded_keys(response).await } else { Ok(response) };
                };
                *request.uri_mut() = next.as_str().parse().map_err(failure)?;
                if next.origin() != url.origin() {
                    let is_left_out = |name: &&HeaderName| {
                        *name == HOST || SECRET_HEADERS.iter().any(|it| name.as_str().contains(it))
                    };
                    for name in Vec::from_iter(request.headers().keys().filter(is_left_out).cloned()) {
                        request.headers_mut().remove(name);
                    }
                }
            }
            Err(failure("too many redirects"))
        })
    }
}

async fn with_encoded_keys(listing: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (mut head, body) = listing.into_parts();
    let encoded = encode_keys(str::from_utf8(&body.bytes().await?).map_err(failure)?).map_err(failure)?;
    head.headers.remove(CONTENT_LENGTH);
    Ok(HttpResponse::from_parts(head, encoded.into()))
}

/// Returns the URL to which the request is redirected, if it may follow. A `POST` is never redirected, because requests
/// for credentials have a secret in their body.
fn redirect(method: &Method, url: &Url, response: &HttpResponse) -> Option<Url> {
    let follows = match response.status().as_u16() {
        301 | 302 | 307 | 308 => method != Method::POST,
        303 => method.is_safe(),
        _ => false,
    };
    let location = response.headers().get(LOCATION).filter(|_| follows)?;
    url.join(location.to_str().ok()?).ok()
}

fn failure(reason: impl ToString) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, io::Error::other(reason.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::StatusCode;
    use object_store::client::HttpRequestBody;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Sends a request through a proxy that gives these answers. Returns the last status, and the heads that the proxy
    /// saw.
    async fn through_proxy(method: Method, answers: &[&str]) -> (StatusCode, Vec<String>) {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxies = Proxies::read(|name| (name == "HTTP_PROXY").then(|| proxy.local_addr().unwrap().to_string()));
        let client = Clients(proxies).connect(&ClientOptions::new().with_allow_http(true)).unwrap();
        let mut request = hyper::Request::builder().method(method).uri("http://bucket.example/a?sig=hidden");
        for name in ["authorization", "x-amz-security-token", "x-identity-header"] {
            request = request.header(name, "hidden");
        }
        let request = request.header("range", "bytes=1-2").body(HttpRequestBody::empty()).unwrap();
        let serving = async {
            let mut heads = Vec::new();
            for answer in answers {
                let mut stream = proxy.accept().await.unwrap().0;
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                let answer = format!("HTTP/1.1 {answer}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.unwrap();
                heads.push(String::from_utf8(head).unwrap());
            }
            heads
        };
        let (response, heads) = tokio::join!(client.execute(request), serving);
        (response.unwrap().status(), heads)
    }

    #[tokio::test]
    async fn a_redirect_takes_no_credentials_to_another_host() {
        let answers = ["307 Here\r\nlocation: /b", "302 There\r\nlocation: http://other.example/c", "200 OK"];
        let (status, heads) = through_proxy(Method::GET, &answers).await;
        assert_eq!(status, 200);
        assert!(heads[1].starts_with("GET http://bucket.example/b ") && heads[1].contains("authorization: hidden"));
        assert!(heads[2].starts_with("GET http://other.example/c ") && heads[2].contains("bytes=1-2"));
        assert!(!heads[2].contains("hidden"), "{}", heads[2]);
        assert_eq!(through_proxy(Method::POST, &["307 There\r\nlocation: http://other.example/"]).await.0, 307);
    }

    #[tokio::test]
    async fn plain_http_is_refused_unless_it_is_allowed() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = hyper::Request::get(format!("http://{}/", server.local_addr().unwrap()));
        let client = Clients(Proxies::default()).connect(&ClientOptions::new()).unwrap();
        let refusal = client.execute(request.body(HttpRequestBody::empty()).unwrap()).await.unwrap_err();
        assert!(format!("{refusal:?}").contains("BadScheme"), "{refusal:?}");
    }
}
