//! The HTTP client that `object_store` uses. It wraps the library's own, which falls short in these ways:
//!
//! - Its timeout covers a whole request. On a link that is too slow for all the parts in flight, no upload would ever finish.
//! - It reads a response of any length into memory.
//! - It takes a web page for a success, and panics on some wrong responses to a batch.
//! - Its errors repeat whatever the server has sent.

mod document;
#[cfg(test)]
mod tests;
mod upload;

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::header::{HeaderValue, RANGE};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService, ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};

use self::document::Batch;
use self::upload::LearnedTimeout;
use crate::redact::HIDDEN;

/// The longest documents are Azure's listings, with 5,000 objects of up to 2 KiB.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// The rest of an error page is not read.
const ERROR_PAGE_BYTES_MAX: usize = 16 << 10;
/// Ends a request that a server keeps alive with a trickle.
const REQUEST_TIME_MAX: Duration = Duration::from_mins(15);

/// Makes the clients for the bucket and for its credentials.
#[derive(Debug)]
pub(crate) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let option = |key| options.get_config_value(&key).unwrap_or_default();
        let silence_max = humantime::parse_duration(&option(ClientConfigKey::Timeout)).map_err(|_| {
            let source = "the option timeout must be a duration such as 30s".into();
            object_store::Error::Generic { store: "HTTP", source }
        })?;
        let options = options.clone().with_timeout(REQUEST_TIME_MAX.max(silence_max));
        let connect = |options: &ClientOptions| ReqwestConnector::default().connect(options);
        let client = match connect(&options) {
            // Plain HTTP works on a machine without CA certificates.
            Err(_) if option(ClientConfigKey::AllowHttp) == "true" => {
                connect(&options.with_no_system_certificates(true))
            }
            outcome => outcome,
        };
        Ok(HttpClient::new(Service { client: client?, silence_max, after_upload: LearnedTimeout::default() }))
    }
}

#[derive(Debug)]
struct Service {
    client: HttpClient,
    /// The longest wait for the next bytes of a response.
    silence_max: Duration,
    after_upload: LearnedTimeout,
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (range_length, batch, tokens) =
            (range_length(&request), Batch::of(&request), Tokens::of(&request));
        let (head, body) = self.send(request).await?.into_parts();
        let bounded = |limit| bounded(body, limit, self.silence_max);
        let body = match range_length {
            _ if !head.status.is_success() => tokens.hide(error_page(bounded(usize::MAX)).await).into(),
            Some(length) => bounded(length),
            None => {
                let document = bounded(DOCUMENT_BYTES_MAX).bytes().await?;
                document::check(&document, batch).map_err(|cause| invalid(tokens.hide(cause)))?;
                document.into()
            }
        };
        Ok(HttpResponse::from_parts(head, body))
    }
}

impl Service {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !upload::is_large(request.body()) {
            return within(self.silence_max, self.client.execute(request)).await?;
        }
        let (head, body) = request.into_parts();
        let (body, sent) = upload::watch(body).await?;
        match select(Box::pin(self.client.execute(HttpRequest::from_parts(head, body))), sent).await {
            Either::Left((response, _)) => response,
            Either::Right((_, response)) => {
                let (began, timeout) = (Instant::now(), self.after_upload.get().max(self.silence_max));
                let response = within(timeout, response).await;
                self.after_upload.note(began.elapsed());
                response?
            }
        }
    }
}

/// The credentials that a request carries, which an error may repeat. Those from an identity service are not among the options.
struct Tokens([Option<HeaderValue>; 2]);

impl Tokens {
    fn of(request: &HttpRequest) -> Self {
        Self(["authorization", "x-amz-security-token"].map(|name| request.headers().get(name).cloned()))
    }

    fn hide(&self, text: String) -> String {
        // The last word, because a scheme such as `Bearer` may precede it.
        let tokens = self.0.iter().flatten().filter_map(|it| it.to_str().ok()?.split_whitespace().last());
        tokens.fold(text, |text, token| text.replace(token, HIDDEN))
    }
}

async fn within<T>(time: Duration, arrival: impl Future<Output = T>) -> Result<T, HttpError> {
    tokio::time::timeout(time, arrival).await.map_err(|_| {
        HttpError::new_boxed(
            HttpErrorKind::Timeout,
            format!("timed out: the server sent nothing for {time:.0?}").into(),
        )
    })
}

fn range_length(request: &HttpRequest) -> Option<usize> {
    let (first, last) =
        request.headers().get(RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some(last.parse::<usize>().ok()?.saturating_add(1).saturating_sub(first.parse().ok()?))
}

/// This also hides the announced length, for which the library would reserve memory.
fn bounded(body: HttpResponseBody, limit: usize, silence_max: Duration) -> HttpResponseBody {
    let frames = stream::try_unfold((body, 0), move |(mut body, before)| async move {
        let Some(frame) = within(silence_max, body.frame()).await?.transpose()? else { return Ok(None) };
        let length = before + frame.data_ref().map_or(0, Bytes::len);
        if length > limit {
            return Err(invalid(format!("the response is longer than {limit} bytes")));
        }
        Ok(Some((frame, (body, length))))
    });
    HttpResponseBody::new(StreamBody::new(frames))
}

/// As much as arrives, so that the status is reported even if the page is broken.
async fn error_page(mut body: HttpResponseBody) -> String {
    let mut page = Vec::new();
    while page.len() < ERROR_PAGE_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        page.extend(frame.data_ref().into_iter().flatten().take(ERROR_PAGE_BYTES_MAX - page.len()));
    }
    String::from_utf8_lossy(&page).into_owned()
}

fn invalid(cause: String) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Decode, cause.into())
}
