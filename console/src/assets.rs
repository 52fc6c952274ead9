//! The files of `web`, which the build script has compressed.

use std::io::Read;

use admin::http::{HeaderMap, StatusCode};
use flate2::read::GzDecoder;

use crate::guard::header;
use crate::{Error, Reply, Result};

struct Asset {
    path: &'static str,
    content_type: &'static str,
    etag: &'static str,
    gzip: &'static [u8],
}

impl Asset {
    fn content(&self) -> Result<Vec<u8>> {
        let mut content = Vec::new();
        GzDecoder::new(self.gzip).read_to_end(&mut content).map_err(Error::internal)?;
        Ok(content)
    }
}

static ASSETS: &[Asset] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

/// The page of every screen. Its script reads the address.
pub(crate) const PAGE: &str = "index.html";

pub(crate) fn serve(path: &str, prefix: &str, headers: &HeaderMap) -> Result<Reply> {
    let asset = ASSETS.iter().find(|asset| asset.path == path);
    let asset = asset.ok_or_else(|| Error::not_found("the console has no such file"))?;
    if path == PAGE && !prefix.is_empty() {
        // The scripts find the prefix in their own addresses.
        let page =
            String::from_utf8_lossy(&asset.content()?).replace("\"/assets/", &format!("\"{prefix}/assets/"));
        return Ok(Reply::new(StatusCode::OK, asset.content_type, page.into_bytes())
            .with_header("cache-control", "no-store"));
    }
    let items = |name| header(headers, name).unwrap_or_default().split(',').map(str::trim);
    let reply = if items("if-none-match").any(|etag| etag == asset.etag) {
        Reply::new(StatusCode::NOT_MODIFIED, asset.content_type, Vec::new())
    } else if items("accept-encoding").any(|coding| coding == "gzip") {
        Reply::new(StatusCode::OK, asset.content_type, asset.gzip.to_vec())
            .with_header("content-encoding", "gzip")
    } else {
        Reply::new(StatusCode::OK, asset.content_type, asset.content()?)
    };
    // Browsers revalidate each file, so an upgrade takes effect with the next reload.
    Ok(reply
        .with_header("cache-control", "no-cache")
        .with_header("etag", asset.etag)
        .with_header("vary", "accept-encoding"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_together_take_less_than_a_megabyte() {
        let bytes: usize = ASSETS.iter().map(|asset| asset.gzip.len()).sum();
        assert!(bytes < 1_000_000, "{bytes}");
        assert!(ASSETS.iter().any(|asset| asset.path == PAGE));
    }
}
