//! What the server serves.

/// The pages of a server.
pub trait Site: Send + Sync + 'static {
    /// Render the page at `path`, which has no query. It may block: the server calls it on a worker thread.
    fn page(&self, path: &str) -> Page;
}

/// The response to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The HTTP status code.
    pub status: u16,
    /// The media type of the body.
    pub content_type: &'static str,
    /// The body.
    pub body: String,
}

impl Page {
    /// A page of plain text.
    #[must_use]
    pub fn text(status: u16, body: impl Into<String>) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", body: body.into() }
    }
}
