//! Checks the response to a request that deletes many objects. The library panics if it names an object that was not in the request.

use std::sync::LazyLock;

use bytes::Bytes;
use object_store::client::HttpRequest;
use regex_lite::Regex;

use super::ERROR_PAGE_BYTES_MAX;

static XML_ERROR: LazyLock<Regex> = LazyLock::new(|| pattern(r"<([^\s<>]*:)?Error\b"));
static CONTENT_ID: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)content-id:\s*\+?(\d+)"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// The library checks the batches of GCS itself.
pub(super) enum Batch {
    S3,
    Azure { objects: usize },
}

impl Batch {
    pub(super) fn of(request: &HttpRequest) -> Option<Self> {
        request.uri().query()?.split('&').find_map(|parameter| match parameter {
            "delete" => Some(Self::S3),
            "comp=batch" => {
                let parts = String::from_utf8_lossy(request.body().as_bytes()?);
                Some(Self::Azure { objects: CONTENT_ID.find_iter(&parts).count() })
            }
            _ => None,
        })
    }

    /// The response if the library may read it, or else the cause of the failure.
    pub(super) fn check(&self, response: Bytes) -> Result<Bytes, String> {
        let text = String::from_utf8_lossy(&response);
        let cause = match *self {
            // The error of any object fails the whole request, so its key does not matter.
            Self::S3 => XML_ERROR
                .find(&text)
                .map(|it| text[it.start()..].chars().take(ERROR_PAGE_BYTES_MAX).collect()),
            Self::Azure { objects } => CONTENT_ID
                .captures_iter(&text)
                .any(|id| !id[1].parse().is_ok_and(|id: usize| id < objects))
                .then(|| "the response names an object that was not in the request".to_owned()),
        };
        cause.map_or(Ok(response), Err)
    }
}
