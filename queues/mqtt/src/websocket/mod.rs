//! The server's side of WebSocket (RFC 6455), as a byte stream. Frames are unmasked as they arrive, so their size costs nothing.

#[cfg(test)]
mod tests;
mod upgrade;

use std::mem::take;

use bytes::{Bytes, BytesMut};

use crate::{Error, Reason};

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;
const CONTROL_BYTES_MAX: u64 = 125;

const NORMAL_CLOSURE: u16 = 1000;
const PROTOCOL_ERROR: u16 = 1002;
const UNSUPPORTED_DATA: u16 = 1003;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Upgrading,
    Open,
    /// The client is owed a close frame with this status.
    Closing(u16),
    Closed,
}

#[derive(Debug, Default)]
pub(crate) struct WebSocket {
    state: State,
    /// The payload that has arrived. The caller removes what it uses.
    pub(crate) data: BytesMut,
    /// The rest of the current data frame, and the mask for its next bytes.
    missing_bytes: u64,
    mask: [u8; 4],
    is_fragmented: bool,
    response: Box<str>,
    /// Only the latest ping needs an answer.
    ping: Option<Box<[u8]>>,
}

struct Header {
    first: u8,
    length: u64,
    mask: Option<[u8; 4]>,
}

impl Header {
    fn read(rest: &mut &[u8]) -> Option<Self> {
        fn fixed<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
            rest.split_off(..N)?.try_into().ok()
        }
        let [first, second] = fixed(rest)?;
        let length = match second & !MASKED {
            126 => u16::from_be_bytes(fixed(rest)?).into(),
            127 => u64::from_be_bytes(fixed(rest)?),
            short => short.into(),
        };
        Some(Self { first, length, mask: if second & MASKED == 0 { None } else { Some(fixed(rest)?) } })
    }
}

impl WebSocket {
    pub(crate) const fn is_closed(&self) -> bool {
        matches!(self.state, State::Closing(_) | State::Closed)
    }

    /// Take the upgrade request, a control frame, or part of a data frame. Returns false if it needs more input.
    pub(crate) fn read(
        &mut self,
        input: &mut &[u8],
        note_origin: &mut dyn FnMut(&str, &str),
    ) -> Result<bool, Error> {
        if self.state == State::Upgrading {
            let Some(answer) = upgrade::answer(input, note_origin) else { return Ok(false) };
            self.state = if answer.is_ok() { State::Open } else { State::Closed };
            self.response = upgrade::response(&answer).into();
            return answer.map(|_| true).map_err(|refusal| Reason::PROTOCOL_ERROR.because(refusal.text));
        }
        if input.is_empty() || self.missing_bytes == 0 && !self.begin_frame(input)? {
            return Ok(false);
        }
        let (payload, rest) =
            input.split_at(input.len().min(self.missing_bytes.try_into().unwrap_or(usize::MAX)));
        let start = self.data.len();
        self.data.extend_from_slice(payload);
        unmask(&mut self.data[start..], self.mask);
        self.mask.rotate_left(payload.len() % 4);
        self.missing_bytes -= payload.len() as u64;
        *input = rest;
        Ok(true)
    }

    fn begin_frame(&mut self, input: &mut &[u8]) -> Result<bool, Error> {
        let mut rest = *input;
        let Some(Header { first, length, mask }) = Header::read(&mut rest) else { return Ok(false) };
        let Some(mask) = mask else {
            return Err(self.fail(PROTOCOL_ERROR, "a WebSocket frame is not masked"));
        };
        let (opcode, is_final) = (first & !FINAL, first & FINAL != 0);
        match (opcode, self.is_fragmented) {
            (BINARY, false) | (CONTINUATION, true) if length >> 63 == 0 => {
                (self.missing_bytes, self.mask, self.is_fragmented) = (length, mask, !is_final);
            }
            (CLOSE | PING | PONG, _) if is_final && length <= CONTROL_BYTES_MAX => {
                let Some(payload) = rest.split_off(..(length & 0x7F) as usize) else { return Ok(false) };
                match opcode {
                    CLOSE => self.state = State::Closing(NORMAL_CLOSURE),
                    PING => unmask(self.ping.insert(payload.into()), mask),
                    _ => {}
                }
            }
            (TEXT, _) => return Err(self.fail(UNSUPPORTED_DATA, "MQTT needs binary WebSocket frames")),
            _ => return Err(self.fail(PROTOCOL_ERROR, "a WebSocket frame has an invalid header")),
        }
        *input = rest;
        Ok(true)
    }

    fn fail(&mut self, status: u16, text: &'static str) -> Error {
        self.state = State::Closing(status);
        Reason::PROTOCOL_ERROR.because(text)
    }

    /// Make one binary frame of `parts`, and add the HTTP response and the control frames that are due.
    pub(crate) fn wrap(&mut self, parts: &mut Vec<Bytes>, is_last: bool) {
        let mut start = take(&mut self.response).into_string().into_bytes();
        if let Some(payload) = self.ping.take() {
            write_header(PONG, payload.len(), &mut start);
            start.extend_from_slice(&payload);
        }
        if !parts.is_empty() {
            write_header(BINARY, parts.iter().map(Bytes::len).sum(), &mut start);
        }
        if !start.is_empty() {
            parts.insert(0, start.into());
        }
        let [high, low] = match self.state {
            State::Open if is_last => NORMAL_CLOSURE.to_be_bytes(),
            State::Closing(status) => status.to_be_bytes(),
            _ => return,
        };
        parts.push(vec![FINAL | CLOSE, 2, high, low].into());
        self.state = State::Closed;
    }
}

fn unmask(bytes: &mut [u8], mask: [u8; 4]) {
    let (words, rest) = bytes.as_chunks_mut();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(mask)).to_ne_bytes();
    }
    rest.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
}

fn write_header(opcode: u8, length: usize, out: &mut Vec<u8>) {
    let bytes = (length as u64).to_be_bytes();
    let (short, extended) = match length {
        ..=125 => (bytes[7], &[][..]),
        126..=0xFFFF => (126, &bytes[6..]),
        _ => (127, &bytes[..]),
    };
    out.extend([FINAL | opcode, short]);
    out.extend_from_slice(extended);
}
