//! Connects to object storage. Only builds with the feature `cloud` have this module.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ObjectStore, RetryConfig};

use crate::location::{Cloud, Credentials};

/// The timeout of one request. It's long because a part of a large object takes a while on a slow
/// link.
const TIMEOUT: &str = "120s";
/// How long a failed request is retried. It can be short, because servers retry the whole upload
/// later.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRIES: usize = 4;

/// Creates a client for a bucket. Variables in `credentials` that the provider doesn't use are
/// ignored.
pub(crate) fn connect(
    cloud: Cloud,
    bucket: &str,
    credentials: &Credentials,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    let retry = RetryConfig {
        max_retries: RETRIES,
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    /// The three builders have the same methods but no common trait.
    macro_rules! build {
        ($builder:ty, $extra_options:expr) => {{
            let options = [("timeout".to_owned(), TIMEOUT)].into_iter();
            let options = options.chain($extra_options).chain(credentials.options());
            let builder = <$builder>::new().with_url(bucket).with_retry(retry);
            let with = |builder: $builder, (name, value): (String, &str)| match name.parse() {
                Ok(key) => builder.with_config(key, value),
                Err(_) => builder,
            };
            Arc::new(options.fold(builder, with).build()?)
        }};
    }
    Ok(match cloud {
        Cloud::Amazon => {
            let endpoint = credentials.get("AWS_ENDPOINT_URL_S3");
            let endpoint = endpoint.or_else(|| credentials.get("AWS_ENDPOINT_URL"));
            let endpoint = endpoint.or_else(|| credentials.get("AWS_ENDPOINT"));
            // Allow unencrypted HTTP if the operator has configured an http:// endpoint.
            let is_plain = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
            let allow = is_plain.then(|| ("aws_allow_http".to_owned(), "true"));
            let endpoint = endpoint.map(|endpoint| ("aws_endpoint".to_owned(), endpoint));
            build!(AmazonS3Builder, allow.into_iter().chain(endpoint))
        }
        Cloud::Google => build!(GoogleCloudStorageBuilder, None),
        Cloud::Azure => build!(MicrosoftAzureBuilder, None),
    })
}
