//! Tries each kind of request, for `millrace doctor`.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::TryStreamExt;

use crate::{Bucket, Client, Error};

const TIMEOUT: Duration = Duration::from_secs(20);
/// Just above nginx's default limit. A whole part would fail the probe on a slow link that works.
const PART_BYTES: usize = (1 << 20) + 1;

impl Client {
    /// Write, read, list and delete one object. This blocks.
    ///
    /// # Errors
    /// The first step that fails.
    pub fn probe(&self) -> Result<(), Error> {
        let key = format!("probe/{}", UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos());
        let steps = async {
            expect("write", self.create(&key, Bytes::from_static(b"first")).await.map(|_| true))?;
            let outcome = self.probe_object(&key).await;
            outcome.and(expect("delete", self.delete(vec![key.clone()]).await.map(|()| true)))
        };
        let outcome = self.handle.block_on(async { tokio::time::timeout(TIMEOUT, steps).await });
        outcome.map_err(|_| Error::new(format!("no response within {TIMEOUT:?}")))?
    }

    async fn probe_object(&self, key: &str) -> Result<(), Error> {
        let content = Bytes::from_iter((0..=u8::MAX).cycle().take(PART_BYTES));
        let ignored = Error::new("the server has replaced an object, although If-None-Match forbids that");
        let second = self.create(key, content.slice(..8)).await;
        expect(
            "write conditionally",
            second.and_then(|is_created| if is_created { Err(ignored) } else { Ok(true) }),
        )?;
        let in_parts = async {
            let mut upload = self.upload(key).await?;
            upload.part(vec![content.clone()]).await?;
            upload.complete().await.map(|()| true)
        };
        expect("write in parts", in_parts.await)?;
        expect("read", self.get(key, 1..4).await.map(|read| read == content[1..4]))?;
        expect("list", self.list("probe").try_concat().await.map(|keys| keys.iter().any(|it| it == key)))
    }
}

fn expect(step: &str, is_right: Result<bool, Error>) -> Result<(), Error> {
    match is_right {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::new(format!("cannot {step}: the server's response is wrong"))),
        Err(error) => Err(Error::new(format!("cannot {step}: {error}"))),
    }
}
