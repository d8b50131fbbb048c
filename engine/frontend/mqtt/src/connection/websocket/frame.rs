//! Decodes a client's WebSocket frames in place, and encodes the broker's. Source: RFC 6455, 5.
//!
//! ```text
//! FIN 1 | RSV 3 | opcode 4 | MASK 1 | length 7 | length u16 if 126, u64 if 127 | mask [4] | payload
//! ```

use bytes::{BufMut, Bytes};

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
pub(super) const BINARY: u8 = 2;
pub(super) const CLOSE: u8 = 8;
const PING: u8 = 9;
pub(super) const PONG: u8 = 10;

const FIN: u8 = 0x80;
const RESERVED_BITS: u8 = 0x70;
const MASKED: u8 = 0x80;

/// The longest payload of a control frame, and the longest whose length fits in seven bits.
const SHORT_LEN_MAX: u8 = 125;

const HEADER_LEN_MAX: usize = 14;

/// The status code of a Close frame that reports no error.
pub(super) const NORMAL_CLOSURE: u16 = 1000;

/// A frame that ends the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameError {
    Text,
    Unmasked,
    Reserved,
    Fragmentation,
    Length,
    CloseStatus,
}

impl FrameError {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Text => "MQTT over WebSocket needs binary frames, not text frames",
            Self::Unmasked => "a WebSocket frame is not masked",
            Self::Reserved => "a WebSocket frame has a reserved bit or opcode",
            Self::Fragmentation => "a WebSocket message is fragmented incorrectly",
            Self::Length => "a WebSocket frame has an invalid length",
            Self::CloseStatus => "a WebSocket Close frame has an invalid status code",
        }
    }

    /// The status code of the broker's Close frame. Source: RFC 6455, 7.4.1.
    pub(super) fn status(self) -> u16 {
        match self {
            Self::Text => 1003,
            _ => 1002,
        }
    }
}

/// Turns a client's frames into the bytes of their binary payloads.
#[derive(Debug, Default)]
pub(super) struct FrameDecoder {
    header: [u8; HEADER_LEN_MAX],
    header_len: u8,
    /// The frame whose payload is arriving.
    frame: Option<Frame>,
    /// Whether the last data frame lacked FIN.
    is_fragmented: bool,
    /// The payload of the current control frame.
    control: Vec<u8>,
    /// The payload of the last Ping without a Pong. Earlier ones need none (5.5.3).
    pub(super) ping: Option<Vec<u8>>,
    /// The status code of the client's Close frame, or an error. Later input is ignored.
    pub(super) end: Option<Result<u16, FrameError>>,
}

#[derive(Clone, Copy, Debug)]
struct Frame {
    opcode: u8,
    /// Rotated so that its first byte applies to the next payload byte.
    mask: [u8; 4],
    remaining_len: u64,
}

impl FrameDecoder {
    /// Decodes `bytes`, the next of the stream. Moves their payload to the front of the slice and
    /// returns its length.
    pub(super) fn decode(&mut self, bytes: &mut [u8]) -> usize {
        let (mut read, mut written) = (0, 0);
        while self.end.is_none() {
            let Some(frame) = &mut self.frame else {
                let Some(byte) = bytes.get(read) else { break };
                read += 1;
                self.end = self.push_header_byte(*byte).err().map(Err);
                continue;
            };
            let len = frame.remaining_len.min((bytes.len() - read) as u64) as usize;
            let payload = read..read + len;
            unmask(&mut bytes[payload.clone()], frame.mask);
            frame.mask.rotate_left(len % 4);
            frame.remaining_len -= len as u64;
            read += len;
            if frame.opcode < CLOSE {
                bytes.copy_within(payload, written);
                written += len;
            } else {
                self.control.extend_from_slice(&bytes[payload]);
            }
            if frame.remaining_len > 0 {
                break;
            }
            let control = std::mem::take(&mut self.control);
            match frame.opcode {
                PING => self.ping = Some(control),
                CLOSE => self.end = Some(close_status(&control)),
                _ => {}
            }
            self.frame = None;
        }
        written
    }

    /// Adds one byte to the header, and starts the frame if that completes it.
    fn push_header_byte(&mut self, byte: u8) -> Result<(), FrameError> {
        self.header[usize::from(self.header_len)] = byte;
        self.header_len += 1;
        let [first, second, ref rest @ ..] = self.header[..usize::from(self.header_len)] else {
            return Ok(());
        };
        if rest.is_empty() {
            return self.check(first, second);
        }
        let (remaining_len, mask) = match (second & !MASKED, rest.split_last_chunk()) {
            (len @ ..=SHORT_LEN_MAX, Some(([], mask))) => (len.into(), *mask),
            (126, Some((&[high, low], mask))) => (u16::from_be_bytes([high, low]).into(), *mask),
            (127, Some((len, mask))) => match len.as_array() {
                Some(_) if len[0] >= 0x80 => return Err(FrameError::Length),
                Some(len) => (u64::from_be_bytes(*len), *mask),
                None => return Ok(()),
            },
            _ => return Ok(()),
        };
        self.header_len = 0;
        self.frame = Some(Frame {
            opcode: first & 0x0f,
            mask,
            remaining_len,
        });
        Ok(())
    }

    /// Checks the first two bytes of a frame.
    fn check(&mut self, first: u8, second: u8) -> Result<(), FrameError> {
        let is_final = first & FIN != 0;
        match first & 0x0f {
            _ if first & RESERVED_BITS != 0 => Err(FrameError::Reserved),
            _ if second & MASKED == 0 => Err(FrameError::Unmasked),
            TEXT => Err(FrameError::Text),
            opcode @ (CONTINUATION | BINARY) => {
                let continues = std::mem::replace(&mut self.is_fragmented, !is_final);
                if continues == (opcode == CONTINUATION) {
                    Ok(())
                } else {
                    Err(FrameError::Fragmentation)
                }
            }
            CLOSE..=PONG if !is_final => Err(FrameError::Fragmentation),
            CLOSE..=PONG if second & !MASKED > SHORT_LEN_MAX => Err(FrameError::Length),
            CLOSE..=PONG => Ok(()),
            _ => Err(FrameError::Reserved),
        }
    }
}

fn unmask(payload: &mut [u8], mask: [u8; 4]) {
    let (words, rest) = payload.as_chunks_mut();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(mask)).to_ne_bytes();
    }
    for (byte, mask) in rest.iter_mut().zip(mask) {
        *byte ^= mask;
    }
}

/// The status code in the payload of a Close frame. Source: RFC 6455, 7.4, and IANA's registry.
fn close_status(payload: &[u8]) -> Result<u16, FrameError> {
    match payload.first_chunk().copied().map(u16::from_be_bytes) {
        None if payload.is_empty() => Ok(NORMAL_CLOSURE),
        Some(status @ (1000..=1003 | 1007..=1014 | 3000..=4999)) => Ok(status),
        _ => Err(FrameError::CloseStatus),
    }
}

/// The header of an unfragmented, unmasked frame with `len` bytes of payload.
pub(super) fn encode_header(opcode: u8, len: usize) -> Bytes {
    let mut header = Vec::with_capacity(HEADER_LEN_MAX);
    header.put_u8(FIN | opcode);
    if len <= SHORT_LEN_MAX.into() {
        header.put_u8(len as u8);
    } else if let Ok(len) = u16::try_from(len) {
        header.put_u8(126);
        header.put_u16(len);
    } else {
        header.put_u8(127);
        header.put_u64(len as u64);
    }
    header.into()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A client's frame whose first byte is `first`.
    pub(in crate::connection::websocket) fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
        let (mut frame, mask) = (encode_header(0, payload.len()).to_vec(), [1, 0x20, 3, 0xf4]);
        (frame[0], frame[1]) = (first, frame[1] | MASKED);
        frame.extend(mask);
        frame.extend(payload.iter().zip(mask.iter().cycle()).map(|(a, b)| a ^ b));
        frame
    }

    fn decode(stream: &[u8], read_len: usize) -> (Vec<u8>, FrameDecoder) {
        let (mut payload, mut decoder) = (Vec::new(), FrameDecoder::default());
        for read in stream.to_vec().chunks_mut(read_len) {
            let len = decoder.decode(read);
            payload.extend_from_slice(&read[..len]);
        }
        (payload, decoder)
    }

    #[test]
    fn payloads_do_not_depend_on_how_the_stream_is_split() {
        let data: Vec<u8> = (0..66_000_u32).map(|at| (at % 251) as u8).collect();
        let stream = [
            masked(0x02, &data[..125]),
            masked(0x89, b"first"),
            masked(0x00, b""),
            masked(0x80, &data[125..251]),
            masked(0x89, b"last"),
            masked(0x8a, b"pong"),
            masked(0x82, &data[251..]),
            masked(0x88, b"\x03\xe9bye"),
            masked(0x82, b"ignored"),
        ];
        for read_len in (1..20).chain([1_000, 100_000]) {
            let (payload, decoder) = decode(&stream.concat(), read_len);
            assert!(payload == data, "reads of {read_len}");
            assert_eq!(decoder.ping.as_deref(), Some(&b"last"[..]));
            assert_eq!(decoder.end, Some(Ok(1001)));
        }
    }

    #[test]
    fn an_invalid_frame_ends_the_stream_after_the_payload_before_it() {
        let too_long = [&[0x82, 0xff, 0x80][..], &[0; 11]].concat();
        for (frames, error) in [
            (masked(0x81, b"x"), FrameError::Text),
            (vec![0x82, 1, b'x'], FrameError::Unmasked),
            (masked(0xc2, b"x"), FrameError::Reserved),
            (masked(0x83, b"x"), FrameError::Reserved),
            (masked(0x8b, b"x"), FrameError::Reserved),
            (masked(0x80, b"x"), FrameError::Fragmentation),
            (masked(0x02, b"").repeat(2), FrameError::Fragmentation),
            (masked(0x09, b"x"), FrameError::Fragmentation),
            (masked(0x89, &[0; 126]), FrameError::Length),
            (too_long, FrameError::Length),
            (masked(0x88, b"x"), FrameError::CloseStatus),
            (masked(0x88, b"\x03\xed"), FrameError::CloseStatus),
        ] {
            let stream = [masked(0x82, b"ok"), frames, masked(0x82, b"late")].concat();
            let (payload, decoder) = decode(&stream, 64);
            assert_eq!((&payload[..], decoder.end), (&b"ok"[..], Some(Err(error))));
        }
    }

    #[test]
    fn a_header_has_the_shortest_form_of_its_length() {
        assert_eq!(encode_header(BINARY, 125), &b"\x82\x7d"[..]);
        assert_eq!(encode_header(BINARY, 126), &b"\x82\x7e\0\x7e"[..]);
        assert_eq!(encode_header(BINARY, 65_535), &b"\x82\x7e\xff\xff"[..]);
        let long = b"\x82\x7f\0\0\0\0\0\x01\0\0";
        assert_eq!(encode_header(BINARY, 65_536), &long[..]);
    }
}
