//! Checks a successful response that is not an object's content, before the library reads it.

use std::sync::LazyLock;

use object_store::client::HttpRequest;
use regex_lite::Regex;

use super::ERROR_PAGE_BYTES_MAX;

static WEB_PAGE: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)^\x{feff}?\s*<(!doctype\s+)?html"));
static XML_ERROR: LazyLock<Regex> = LazyLock::new(|| pattern(r"<([^\s<>]*:)?Error\b"));
static CONTENT_ID: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)content-id:\s*\+?(\d+)"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// A request that deletes many objects. The library panics if S3's or Azure's response names an object that was not in it.
#[derive(Clone, Copy)]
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
}

/// The error is the cause of the failure.
pub(super) fn check(document: &[u8], batch: Option<Batch>) -> Result<(), String> {
    // A login page would count as an empty listing, or as a completed write. The content type does not show it: GCS labels empty
    // responses as HTML.
    if WEB_PAGE.is_match(&String::from_utf8_lossy(&document[..document.len().min(256)])) {
        return Err("the response is a web page; check the endpoint, and any proxy in front of it".to_owned());
    }
    let Some(batch) = batch else { return Ok(()) };
    let text = String::from_utf8_lossy(document);
    let cause = match batch {
        // The error of any object fails the whole request, so its key does not matter.
        Batch::S3 => {
            XML_ERROR.find(&text).map(|it| text[it.start()..].chars().take(ERROR_PAGE_BYTES_MAX).collect())
        }
        Batch::Azure { objects } => CONTENT_ID
            .captures_iter(&text)
            .any(|id| !id[1].parse().is_ok_and(|id: usize| id < objects))
            .then(|| "the response names an object that was not in the request".to_owned()),
    };
    cause.map_or(Ok(()), Err)
}
