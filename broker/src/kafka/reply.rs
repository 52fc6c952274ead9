//! A response that is ready to be sent, and what stands in it beside its own bytes: records, and ranges of files.

use std::time::Duration;

use bytes::Bytes;
use net::protocol::{
    EncodedResponse, ErrorCounts, Response, Segment, encode_response, unsupported_api_versions_response,
};
use runtime::sync::Permit;
use runtime::{Disk, Effects};

use crate::kafka::request::{CloseReason, RequestContext};
use crate::partitions::response_records::ResponseRecords;

/// A response, ready to be sent. Only encoding makes one, so that its errors are known.
pub struct Reply<E: Effects> {
    encoded: EncodedResponse,
    external: Vec<ExternalPart<E>>,
}

impl<E: Effects> Reply<E> {
    /// Encode a response without file parts.
    ///
    /// # Errors
    /// The response cannot be expressed in the request's version.
    pub fn encode<R: Response>(context: &RequestContext, response: &R) -> Result<Self, CloseReason> {
        Self::encode_with_external(context, response, Vec::new())
    }

    /// Encode a response whose external record parts are indexes into `external`.
    ///
    /// # Errors
    /// The response cannot be expressed in the request's version.
    pub fn encode_with_external<R: Response>(
        context: &RequestContext,
        response: &R,
        external: Vec<ExternalPart<E>>,
    ) -> Result<Self, CloseReason> {
        Ok(Self::of(encode_response(context.api_version, context.correlation_id, response)?, external))
    }

    /// Answer ApiVersions of a version that is not offered.
    ///
    /// # Errors
    /// None in practice.
    pub(super) fn unsupported_api_versions(context: &RequestContext) -> Result<Self, CloseReason> {
        Ok(Self::of(unsupported_api_versions_response(context.correlation_id)?, Vec::new()))
    }

    /// Answer with a response that was encoded for another request of the same version.
    pub(super) fn repeated(context: &RequestContext, encoded: &EncodedResponse) -> Self {
        Self::of(encoded.for_request(context.correlation_id), Vec::new())
    }

    /// Answer with a response that another broker has encoded, and whose errors it has counted.
    pub(super) fn forwarded(response: Bytes) -> Self {
        let (segments, errors) = (vec![Segment::Bytes(response)], ErrorCounts::default());
        Self::of(EncodedResponse { segments, errors, throttle_time_at: 0 }, Vec::new())
    }

    fn of(encoded: EncodedResponse, external: Vec<ExternalPart<E>>) -> Self {
        Self { encoded, external }
    }

    /// Keep memory until the client has taken the answer.
    pub(super) fn keeping(mut self, memory: Vec<Permit>) -> Self {
        if !memory.is_empty() {
            self.encoded.segments.push(Segment::External { token: self.external.len() as u64, length: 0 });
            self.external.push(ExternalPart::Memory(memory));
        }
        self
    }

    /// The error codes in it.
    #[must_use]
    pub const fn errors(&self) -> &ErrorCounts {
        &self.encoded.errors
    }

    /// How many bytes are sent.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.encoded.segments.iter().map(Segment::len).sum()
    }

    /// Tell the client for how long it is throttled.
    pub(super) fn set_throttle_time(&mut self, throttle_time: Duration) {
        let milliseconds = throttle_time.as_millis().max(1);
        self.encoded.set_throttle_time_ms(i32::try_from(milliseconds).unwrap_or(i32::MAX));
    }

    /// What goes on the wire, and what its external segments stand for: their tokens are indexes into it.
    #[must_use]
    pub fn into_parts(self) -> (Vec<Segment>, Vec<ExternalPart<E>>) {
        (self.encoded.segments, self.external)
    }
}

/// A part of a response for which a token stands in its segments.
pub enum ExternalPart<E: Effects> {
    /// A range of a file.
    File(FilePart<E>),
    /// Records in memory.
    Records(ResponseRecords),
    /// Nothing that is sent: memory of what stands before it.
    Memory(Vec<Permit>),
}

/// A range of a file that stands in a response.
pub struct FilePart<E: Effects> {
    /// The file.
    pub file: <E::Disk as Disk>::File,
    /// The first byte.
    pub position: u64,
    /// How many bytes.
    pub length: u64,
}
