//! This module parses a bucket's address and finds its credentials.
//!
//! The address names the bucket and prefix. Everything else comes from the environment variables that each provider's
//! own tools use ([`VARIABLES`]). If they give no credentials, the machine's or container's credentials are used.

use super::requests::Clients;
use hyper::header::{HeaderName, HeaderValue};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, ObjectStoreScheme, PutResult, RetryConfig};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use url::Url;
use waybill_transport::http::client::Proxies;

const ANNOUNCEMENT: (HeaderName, HeaderValue) =
    (HeaderName::from_static("x-amz-sdk-checksum-algorithm"), HeaderValue::from_static("SHA256"));

/// What an S3 client says about the content that it uploads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Checksums {
    None,
    /// Each upload has its SHA-256 hash.
    Sent,
    /// Each request also names that algorithm, which S3's documentation demands of an upload under an object lock.
    /// `object_store` can add a header only to all requests, and S3 refuses this one where no checksum comes with it.
    Announced,
}

/// The environment variables that are read, and the `object_store` setting for each.
const VARIABLES: &[(Kind, &[(&str, &str)])] = &[
    (
        Kind::S3,
        &[
            ("AWS_ACCESS_KEY_ID", "aws_access_key_id"),
            ("AWS_SECRET_ACCESS_KEY", "aws_secret_access_key"),
            ("AWS_SESSION_TOKEN", "aws_session_token"),
            ("AWS_DEFAULT_REGION", "aws_default_region"),
            ("AWS_REGION", "aws_region"),
            ("AWS_ENDPOINT_URL", "aws_endpoint_url"),
            ("AWS_ENDPOINT_URL_S3", "aws_endpoint_url_s3"),
            ("AWS_ENDPOINT_URL_STS", "aws_endpoint_url_sts"),
            ("AWS_ROLE_ARN", "aws_role_arn"),
            ("AWS_ROLE_SESSION_NAME", "aws_role_session_name"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "aws_web_identity_token_file"),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "aws_container_credentials_relative_uri"),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "aws_container_credentials_full_uri"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "aws_container_authorization_token_file"),
        ],
    ),
    (
        Kind::Google,
        &[
            ("GOOGLE_APPLICATION_CREDENTIALS", "google_application_credentials"),
            ("GOOGLE_SERVICE_ACCOUNT", "google_service_account"),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", "google_service_account_key"),
            ("GOOGLE_BASE_URL", "google_base_url"),
        ],
    ),
    (
        Kind::Azure,
        &[
            ("AZURE_STORAGE_ACCOUNT", "azure_storage_account_name"),
            ("AZURE_STORAGE_KEY", "azure_storage_account_key"),
            ("AZURE_STORAGE_SAS_TOKEN", "azure_storage_sas_token"),
            ("AZURE_STORAGE_SERVICE_ENDPOINT", "azure_storage_endpoint"),
            ("AZURE_CLIENT_ID", "azure_client_id"),
            ("AZURE_CLIENT_SECRET", "azure_client_secret"),
            ("AZURE_TENANT_ID", "azure_tenant_id"),
            ("AZURE_AUTHORITY_HOST", "azure_authority_host"),
            ("AZURE_FEDERATED_TOKEN_FILE", "azure_federated_token_file"),
            ("IDENTITY_ENDPOINT", "identity_endpoint"),
        ],
    ),
];

/// The variable with which AWS's own tools are told to send no checksums, for servers that refuse them.
const CHECKSUMS: &str = "AWS_REQUEST_CHECKSUM_CALCULATION";

/// What the clients of all providers can do.
pub trait BucketClient: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> BucketClient for T {}

/// Which provider's API a bucket has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    S3,
    Google,
    Azure,
}

/// A bucket, a prefix in it, and credentials.
#[derive(Clone, PartialEq, Eq, derive_more::Display, derive_more::Debug)]
#[display("{url}")]
#[debug("{self}")]
pub struct BucketAddress {
    kind: Kind,
    url: Url,
    prefix: Path,
    /// The client's settings. Some are secret.
    settings: Vec<(&'static str, String)>,
    /// False if the operator has switched checksums off with [`CHECKSUMS`].
    allows_checksums: bool,
}

impl BucketAddress {
    /// Parses `s3://bucket/prefix`, `gs://bucket/prefix` or `az://container/prefix`, with its environment variables.
    /// The error is a message about the address or a variable. Makes no network requests.
    pub fn new(address: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let (kind, url, prefix) = Self::parse(address)?;
        let variables = VARIABLES.iter().filter(|(of, _)| *of == kind).flat_map(|(_, variables)| *variables);
        let given = |(variable, setting): &(&str, &'static str)| {
            let value = environment(variable).filter(|value| !value.is_empty());
            value.map(|value| (*setting, value))
        };
        let settings = variables.filter_map(given).collect();
        let allows_checksums = !environment(CHECKSUMS).is_some_and(|it| it.eq_ignore_ascii_case("when_required"));
        let address = BucketAddress { kind, url, prefix, settings, allows_checksums };
        if let Some(variable) = address.missing_variable() {
            return Err(format!("the environment has no {variable}"));
        }
        address.connect()?;
        Ok(address)
    }

    /// Checks an address alone, for a process whose environment we do not know.
    pub fn check(address: &str) -> Result<(), String> {
        Self::parse(address).map(drop)
    }

    fn parse(address: &str) -> Result<(Kind, Url, Path), String> {
        let url = Url::parse(address).map_err(|error| format!("not an address: {error}"))?;
        let kind = match url.scheme() {
            "s3" => Kind::S3,
            "gs" => Kind::Google,
            "az" => Kind::Azure,
            other => return Err(format!("unknown scheme '{other}': use s3, gs or az")),
        };
        if url.host_str().is_none_or(str::is_empty) {
            return Err("it names no bucket".into());
        }
        if !url.username().is_empty() || url.password().is_some() || url.query().is_some() || url.port().is_some() {
            return Err(
                "an address has a bucket and a prefix, and nothing else: credentials belong in the environment".into(),
            );
        }
        let (_, prefix) = ObjectStoreScheme::parse(&url).map_err(|error| error.to_string())?;
        Ok((kind, url, prefix))
    }

    /// Whether a variable has a meaning for any provider.
    pub fn reads(variable: &str) -> bool {
        let mut settings = VARIABLES.iter().flat_map(|(_, variables)| *variables);
        variable == CHECKSUMS || settings.any(|(known, _)| *known == variable)
    }

    /// Whether the answer to a write shows that the bucket keeps old versions, which an erasure cannot reach. Google
    /// names a generation in every answer, so there we cannot tell.
    pub fn keeps_versions(&self, written: &PutResult) -> bool {
        self.kind != Kind::Google && written.version.as_deref().is_some_and(|version| version != "null")
    }

    /// Returns this address with `name` appended to its prefix.
    pub(super) fn part(&self, name: &str) -> Self {
        BucketAddress { prefix: self.prefix.clone().join(name), ..self.clone() }
    }

    /// Builds a client for payloads or backups, and returns it with the prefix. The error is for the operator.
    ///
    /// Its uploads have no checksums, so S3 refuses them in a bucket with an object lock. That is intended: nothing
    /// could be erased there.
    pub fn connect(&self) -> Result<(Arc<dyn ObjectStore>, Path), String> {
        self.build(Checksums::None).map(|(client, prefix)| (client as _, prefix))
    }

    /// Builds a client for a source, a sink or a receipt archive. It can list objects page by page, and write to a
    /// bucket with an object lock.
    pub fn connect_for_files(&self) -> Result<(Arc<dyn BucketClient>, Path), String> {
        self.build(Checksums::Sent)
    }

    /// Builds a client that must be used only to upload such files in a single request.
    pub fn connect_for_whole_files(&self) -> Result<Arc<dyn ObjectStore>, String> {
        self.build(Checksums::Announced).map(|(client, _)| client as _)
    }

    fn build(&self, checksums: Checksums) -> Result<(Arc<dyn BucketClient>, Path), String> {
        let checksums = if self.allows_checksums { checksums } else { Checksums::None };
        let url = self.url.as_str();
        // Keep retries short: callers have their own timeouts and retries.
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
        let retry = RetryConfig { backoff, max_retries: 4, retry_timeout: Duration::from_secs(15) };
        let clients = Clients(Proxies::of_process());
        // Allow plain HTTP if the operator configured an `http://` endpoint.
        let is_plain = |(name, value): &(&str, String)| name.contains("endpoint") && value.starts_with("http://");
        let client = ClientOptions::new().with_allow_http(self.settings.iter().any(is_plain));
        let store: Result<Arc<dyn BucketClient>, object_store::Error> = match self.kind {
            Kind::S3 => {
                // Objects are deleted one at a time anyway, and some servers lack the bulk API.
                let builder = AmazonS3Builder::new().with_disable_bulk_delete(true).with_http_connector(clients);
                // The request's signature needs this hash anyway.
                let builder = match checksums {
                    Checksums::None => builder,
                    Checksums::Sent | Checksums::Announced => builder.with_checksum_algorithm(Checksum::SHA256),
                };
                let announcement = (checksums == Checksums::Announced).then_some(ANNOUNCEMENT);
                let client = client.with_default_headers(announcement.into_iter().collect());
                let builder = builder.with_client_options(client).with_retry(retry).with_url(url);
                let builder = self.known().fold(builder, |builder, (key, value)| builder.with_config(key, value));
                builder.build().map(|store| Arc::new(store) as _)
            }
            Kind::Google => {
                let builder = GoogleCloudStorageBuilder::new().with_http_connector(clients);
                let builder = builder.with_client_options(client).with_retry(retry).with_url(url);
                let builder = self.known().fold(builder, |builder, (key, value)| builder.with_config(key, value));
                builder.build().map(|store| Arc::new(store) as _)
            }
            Kind::Azure => {
                let builder = MicrosoftAzureBuilder::new().with_http_connector(clients);
                let builder = builder.with_client_options(client).with_retry(retry).with_url(url);
                let builder = self.known().fold(builder, |builder, (key, value)| builder.with_config(key, value));
                builder.build().map(|store| Arc::new(store) as _)
            }
        };
        let store = store.map_err(|error| match rustls_native_certs::load_native_certs().certs.is_empty() {
            true => format!(
                "this machine trusts no certificate authority: install ca-certificates, or set SSL_CERT_FILE ({error})"
            ),
            false => format!("its environment variables are not valid: {error}"),
        })?;
        Ok((store, self.prefix.clone()))
    }

    /// A variable that is unset although others require it.
    fn missing_variable(&self) -> Option<&'static str> {
        let has = |wanted: &str| self.settings.iter().any(|(name, _)| *name == wanted);
        match self.kind {
            Kind::S3 if has("aws_access_key_id") && !has("aws_secret_access_key") => Some("AWS_SECRET_ACCESS_KEY"),
            Kind::S3 if has("aws_secret_access_key") && !has("aws_access_key_id") => Some("AWS_ACCESS_KEY_ID"),
            Kind::Azure if !has("azure_storage_account_name") => Some("AZURE_STORAGE_ACCOUNT"),
            _ => None,
        }
    }

    /// The settings, as keys of this provider's client.
    fn known<K: FromStr>(&self) -> impl Iterator<Item = (K, &str)> {
        self.settings.iter().filter_map(|(name, value)| Some((name.parse().ok()?, value.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(address: &str, variables: &[(&str, &str)]) -> Result<BucketAddress, String> {
        let given = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into());
        BucketAddress::new(address, &given)
    }

    const KEYS: &[(&str, &str)] = &[("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];

    #[test]
    fn the_client_knows_each_setting() {
        let settings = |kind| VARIABLES.iter().filter(move |(of, _)| *of == kind).flat_map(|(_, variables)| *variables);
        for (_, setting) in settings(Kind::S3) {
            assert!(setting.parse::<object_store::aws::AmazonS3ConfigKey>().is_ok(), "{setting}");
        }
        for (_, setting) in settings(Kind::Google) {
            assert!(setting.parse::<object_store::gcp::GoogleConfigKey>().is_ok(), "{setting}");
        }
        for (_, setting) in settings(Kind::Azure) {
            assert!(setting.parse::<object_store::azure::AzureConfigKey>().is_ok(), "{setting}");
        }
    }

    #[test]
    fn an_address_names_bucket_and_prefix_and_shows_no_secret() {
        let payloads = address("s3://payloads/acme/1", KEYS).unwrap();
        assert_eq!(payloads.prefix.as_ref(), "acme/1");
        assert_eq!(format!("{payloads} {payloads:?}"), "s3://payloads/acme/1 s3://payloads/acme/1");
        assert_eq!(address("s3://payloads", KEYS).unwrap().prefix.as_ref(), "");
    }

    #[test]
    fn each_mistake_is_a_sentence() {
        for (wrong, variables, told) in [
            ("payloads", KEYS, "not an address"),
            ("ftp://payloads", KEYS, "unknown scheme 'ftp'"),
            ("s3:///acme", KEYS, "names no bucket"),
            ("s3://id:secret@payloads/acme", KEYS, "credentials belong in the environment"),
            ("s3://payloads", &KEYS[..1], "AWS_SECRET_ACCESS_KEY"),
            ("az://payloads", &[("AZURE_STORAGE_KEY", "a2V5")], "AZURE_STORAGE_ACCOUNT"),
        ] {
            let found = address(wrong, variables).unwrap_err();
            assert!(found.contains(told), "{wrong}: {found}");
        }
    }
}
