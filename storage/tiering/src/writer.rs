//! Sends one object to the bucket, within the shard's memory for uploads.

use bucket::Upload;
use bytes::Bytes;
use futures_util::FutureExt;
use runtime::Effects;
use runtime::sync::{Permit, oneshot};

use crate::{Error, Remote, Result};

/// Sends an object in one request, or in parts of equal size.
pub(crate) struct Writer<'a, E: Effects> {
    remote: &'a Remote<E>,
    pub(crate) key: String,
    upload: Option<Box<dyn Upload>>,
    part: Option<Part>,
    sent: Vec<oneshot::Receiver<Result<()>>>,
}

struct Part {
    pieces: Vec<Bytes>,
    free_bytes: usize,
    memory: Permit,
}

impl<'a, E: Effects> Writer<'a, E> {
    pub(crate) const fn new(remote: &'a Remote<E>, key: String) -> Self {
        Self { remote, key, upload: None, part: None, sent: Vec::new() }
    }

    pub(crate) async fn write(&mut self, mut bytes: Bytes) -> Result<()> {
        while !bytes.is_empty() {
            let mut part = match self.part.take() {
                Some(part) => part,
                None => Part {
                    pieces: Vec::new(),
                    free_bytes: self.remote.layout.part_bytes,
                    memory: self.remote.parts.acquire(1).await,
                },
            };
            let piece = bytes.split_to(bytes.len().min(part.free_bytes));
            part.free_bytes -= piece.len();
            part.pieces.push(piece);
            if part.free_bytes == 0 {
                self.send(part).await?;
            } else {
                self.part = Some(part);
            }
        }
        Ok(())
    }

    async fn send(&mut self, Part { pieces, memory, .. }: Part) -> Result<()> {
        while let Some(outcome) = self.sent.first_mut().and_then(FutureExt::now_or_never) {
            outcome.map_err(|_| Error::Interrupted)??;
            drop(self.sent.remove(0));
        }
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => self.remote.bucket.upload(&self.key).await?,
        };
        let (request, (sender, outcome)) = (self.upload.insert(upload).part(pieces), oneshot::channel());
        // In a task, because this writer may be waiting for the part's memory.
        self.remote.effects.spawn(async move {
            let _abandoned = sender.send(request.await.map_err(Error::from));
            drop(memory);
        });
        self.sent.push(outcome);
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<()> {
        match self.part.take() {
            Some(Part { pieces, memory: _held, .. }) if self.upload.is_none() => {
                self.remote.bucket.put(&self.key, pieces).await?
            }
            Some(part) => self.send(part).await?,
            None => {}
        }
        for outcome in self.sent {
            outcome.await.map_err(|_| Error::Interrupted)??;
        }
        if let Some(upload) = self.upload {
            upload.complete().await?;
        }
        Ok(())
    }
}
