//! Checks a bucket's URL and options, without any request.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};

use crate::Error;
use crate::http::Connector;
use crate::redact::Secrets;

/// Where credentials may come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Credentials {
    /// Only from the options.
    Static,
    /// Also from the provider's environment variables and its metadata service.
    Platform,
}

/// A prefix in a bucket, and how to reach it.
pub struct Location {
    url: String,
    pub(crate) store: Store,
    pub(crate) secrets: Secrets,
}

pub(crate) enum Store {
    Cloud(Arc<dyn ObjectStore>),
    /// It is opened for each request, so that a start never waits for it.
    Directory(PathBuf),
}

/// Names and values. A later one overrides an earlier one.
type Options = [(String, String)];
type Built = Result<Box<dyn ObjectStore>, Box<dyn std::error::Error>>;

/// A kind of bucket.
struct Provider {
    build: fn(&str, &Options, Credentials) -> Built,
    /// How the names of its environment variables begin.
    variables: &'static [&'static str],
    has_option: fn(&str) -> bool,
}

const S3: Provider = Provider { build: s3, variables: &["AWS_"], has_option: is_key::<AmazonS3ConfigKey> };
const GCS: Provider = Provider {
    build: gcs,
    variables: &["GOOGLE_", "SERVICE_ACCOUNT"],
    has_option: is_key::<GoogleConfigKey>,
};
const AZURE: Provider = Provider {
    build: azure,
    variables: &["AZURE_", "IDENTITY_ENDPOINT"],
    has_option: is_key::<AzureConfigKey>,
};

const FORMS: &str =
    "the URL must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY";

/// Options with one of these in their names are sent in neither a header nor a URL.
const FREE_TEXT: [&str; 8] = [
    "service_account",
    "application_credentials",
    "_file",
    "certificate",
    "excludes",
    "timeout",
    "interval",
    "secret",
];

impl Location {
    /// `options` have the names that `object_store` gives them.
    ///
    /// # Errors
    /// The URL or an option is invalid, or static credentials are missing.
    pub fn new(
        url: &str,
        mut options: BTreeMap<String, String>,
        credentials: Credentials,
    ) -> Result<Self, Error> {
        options.retain(|_, value| !value.is_empty());
        let (provider, rest) = match url.split_once("://") {
            Some(("s3", rest)) => (S3, rest),
            Some(("gs", rest)) => (GCS, rest),
            Some(("az", rest)) => (AZURE, rest),
            Some(("file", _)) if !options.is_empty() => {
                return Err(Error::new("a directory takes no options"));
            }
            Some(("file", path)) if path.starts_with('/') => {
                let (store, secrets) = (Store::Directory(path.into()), Secrets::of(&[]));
                return Ok(Self { url: url.to_owned(), store, secrets });
            }
            _ => return Err(Error::new(FORMS)),
        };
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = Path::parse(prefix).ok().filter(|_| is_name(name) && !prefix.contains(['?', '#']));
        let prefix =
            prefix.ok_or_else(|| Error::new(format!("{FORMS}, without a user, a port or a query")))?;
        for (name, value) in &options {
            check_option(name, value)
                .map_err(|expected| Error::new(format!("the option {name} must be {expected}")))?;
        }
        let mut all =
            if credentials == Credentials::Platform { provider.environment(&options)? } else { Vec::new() };
        all.extend(options);
        if all.iter().any(|(name, value)| is_endpoint(name) && value.starts_with("http://")) {
            all.insert(0, ("allow_http".to_owned(), "true".to_owned()));
        }
        #[expect(deprecated, reason = "the other provider needs aws-lc")]
        let _installed_before = rustls::crypto::ring::default_provider().install_default();
        let secrets = Secrets::of(&all);
        let store = (provider.build)(name, &all, credentials).map_err(|error| secrets.redact(&*error))?;
        Ok(Self {
            url: url.to_owned(),
            store: Store::Cloud(Arc::new(PrefixStore::new(store, prefix))),
            secrets,
        })
    }

    /// The URL, which contains no secret.
    pub fn url(&self) -> &str {
        &self.url
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.url)
    }
}

impl Provider {
    /// The options in the environment. The library can read them too, but they would then be neither checked nor hidden in errors.
    fn environment(&self, given: &BTreeMap<String, String>) -> Result<Vec<(String, String)>, Error> {
        let mut options = Vec::new();
        for (variable, value) in std::env::vars_os() {
            let (Some(variable), Some(value)) = (variable.to_str(), value.to_str()) else { continue };
            // A Kubernetes secret that was made from a file ends with a line break.
            let (name, value) = (variable.to_ascii_lowercase(), value.trim());
            if self.variables.iter().any(|it| variable.starts_with(it))
                && (self.has_option)(&name)
                && !value.is_empty()
                && !is_superseded(&name, given)
            {
                check_option(&name, value)
                    .map_err(|expected| Error::new(format!("the variable {variable} must be {expected}")))?;
                options.push((name, value.to_owned()));
            }
        }
        Ok(options)
    }
}

/// Whether a variable would defeat an option that has another name.
fn is_superseded(variable: &str, given: &BTreeMap<String, String>) -> bool {
    use AmazonS3ConfigKey::{AccessKeyId, Endpoint, S3Endpoint, Token};
    let has = |key| given.keys().any(|name| name.parse().ok() == Some(key));
    match variable.parse() {
        Ok(S3Endpoint) => has(Endpoint),
        Ok(Token) => has(AccessKeyId),
        _ => false,
    }
}

fn is_key<K: FromStr>(name: &str) -> bool {
    name.parse::<K>().is_ok()
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

fn is_endpoint(option: &str) -> bool {
    (option.contains("endpoint") && !option.contains("use_fabric")) || option.ends_with("base_url")
}

/// The library may panic if it cannot form a URL or a header. The error says what the value must be.
fn check_option(name: &str, value: &str) -> Result<(), &'static str> {
    let is_url = || {
        value.parse::<hyper::Uri>().is_ok()
            && reqwest::Url::parse(value).is_ok_and(|it| matches!(it.scheme(), "http" | "https"))
    };
    let expected = if is_endpoint(name) && !is_url() {
        "a URL that begins with https:// or http://"
    } else if name.ends_with("proxy_url") && reqwest::Proxy::all(value).is_err() {
        "a URL such as http://proxy:3128"
    } else if (name.ends_with("region") || name.ends_with("account_name")) && !is_name(value) {
        "a name without spaces or quotes"
    } else if !FREE_TEXT.iter().any(|word| name.contains(word))
        && !value.bytes().all(|byte| byte.is_ascii_graphic())
    {
        "ASCII without spaces or line breaks"
    } else {
        return Ok(());
    };
    Err(expected)
}

fn configure<B, K: FromStr>(builder: B, options: &Options, set: fn(B, K, String) -> B) -> Result<B, String> {
    options.iter().try_fold(builder, |builder, (name, value)| {
        let key = name.parse().map_err(|_| format!("this kind of bucket has no option {name}"))?;
        Ok(set(builder, key, value.clone()))
    })
}

/// Without keys, the library would call the cloud's metadata address.
fn require_keys(credentials: Credentials, has_keys: bool, keys: &str) -> Result<(), String> {
    if has_keys || credentials == Credentials::Platform {
        return Ok(());
    }
    Err(format!("it has no credentials; set the options {keys}, or millrace.remote.credentials=platform"))
}

/// The callers retry too, and they report the failure meanwhile.
fn retries() -> RetryConfig {
    RetryConfig { max_retries: 4, retry_timeout: Duration::from_secs(30), ..RetryConfig::default() }
}

fn s3(name: &str, options: &Options, credentials: Credentials) -> Built {
    let builder = configure(AmazonS3Builder::new(), options, AmazonS3Builder::with_config)?;
    let has = |key| builder.get_config_value(&key).is_some();
    let has_keys = has(AmazonS3ConfigKey::AccessKeyId) && has(AmazonS3ConfigKey::SecretAccessKey);
    require_keys(credentials, has_keys, "access_key_id and secret_access_key")?;
    Ok(Box::new(builder.with_bucket_name(name).with_retry(retries()).with_http_connector(Connector).build()?))
}

fn gcs(name: &str, options: &Options, credentials: Credentials) -> Built {
    let builder =
        configure(GoogleCloudStorageBuilder::new(), options, GoogleCloudStorageBuilder::with_config)?;
    let has = |key| builder.get_config_value(&key).is_some();
    let has_keys = has(GoogleConfigKey::ServiceAccount) || has(GoogleConfigKey::ServiceAccountKey);
    require_keys(credentials, has_keys, "service_account_path or service_account_key")?;
    Ok(Box::new(builder.with_bucket_name(name).with_retry(retries()).with_http_connector(Connector).build()?))
}

fn azure(name: &str, options: &Options, credentials: Credentials) -> Built {
    use AzureConfigKey::{AccessKey, AuthorityId, ClientId, ClientSecret, CredentialType, SasKey};
    let builder = configure(MicrosoftAzureBuilder::new(), options, MicrosoftAzureBuilder::with_config)?;
    let has = |key| builder.get_config_value(&key).is_some();
    let has_keys = has(AccessKey) || has(SasKey) || (has(ClientId) && has(ClientSecret) && has(AuthorityId));
    let ignores_keys = builder.get_config_value(&CredentialType).as_deref() == Some("managed_identity");
    require_keys(credentials, has_keys && !ignores_keys, "account_name and account_key")?;
    Ok(Box::new(
        builder.with_container_name(name).with_retry(retries()).with_http_connector(Connector).build()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_location_is_refused_with_its_cause() {
        for (url, options, expected) in [
            ("acme/prod", "", "the URL must be"),
            ("file://data", "", "the URL must be"),
            ("s3://key:hunter2@acme", "", "without a user"),
            ("s3://acme/../x", "", "the URL must be"),
            ("s3://acme", "secret_access_key=hunter2,access_key_id=", "no credentials"),
            ("gs://acme", "", "no credentials"),
            ("az://acme", "account_name=a,client_secret=hunter2", "no credentials"),
            (
                "az://acme",
                "account_name=a,account_key=AAAA,credential_type=managed_identity",
                "no credentials",
            ),
            ("s3://acme", "secrte=hunter2", "no option secrte"),
            ("s3://acme", "endpoint=minio:9000", "begins with https://"),
            ("s3://acme", "proxy_url=http://a:hunter2@proxy:x", "option proxy_url must be"),
            (
                "s3://acme",
                "access_key_id=kk,secret_access_key=hunter2,timeout=soon",
                "option timeout must be",
            ),
            ("s3://acme", "region=\"eu\"", "without spaces or quotes"),
            ("s3://acme", "access_key_id=hunter2\nx", "line breaks"),
        ] {
            let options = options.split(',').filter_map(|it| it.split_once('='));
            let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let error = Location::new(url, options, Credentials::Static).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{url}: {error}");
        }
    }
}
