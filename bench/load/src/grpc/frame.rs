//! gRPC's length-prefixed messages: a byte for the compression (0: none), four bytes for the
//! length, and the message.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use super::status::CallError;

const PREFIX_LENGTH: usize = 5;

/// The largest accepted answer, in bytes.
pub(super) const ANSWER_LENGTH_MAX: usize = 64 << 20;

/// Frames `message` in `buffer` and returns the frame. The buffer reuses the memory once the frame
/// is dropped.
pub fn write_message(message: &impl Message, buffer: &mut BytesMut) -> Bytes {
    append_message(message, buffer);
    buffer.split().freeze()
}

/// Frames `message` at the end of `buffer`.
pub(super) fn append_message(message: &impl Message, buffer: &mut BytesMut) {
    let length = message.encoded_len();
    buffer.reserve(PREFIX_LENGTH + length);
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(length).expect("a value's size is limited to far less than 4 GiB"));
    message.encode(buffer).expect("the buffer has reserved room for the whole message");
}

/// Returns the only message in the body of a unary answer.
pub(super) fn read_message(mut body: Bytes) -> Result<Bytes, CallError> {
    if body.len() < PREFIX_LENGTH {
        return Err(CallError::Malformed(format!(
            "{} bytes, where a message has at least {PREFIX_LENGTH}",
            body.len()
        )));
    }
    let (compressed, length) = (body.get_u8(), body.get_u32());
    if compressed != 0 {
        return Err(CallError::Malformed("a compressed message, which was not asked for".into()));
    }
    if length as usize != body.len() {
        return Err(CallError::Malformed(format!("a message of {length} bytes in {}", body.len())));
    }
    Ok(body)
}

/// Removes the first message from the received part of a stream, if it is complete.
pub(super) fn take_message(received: &mut BytesMut) -> Result<Option<Bytes>, CallError> {
    let Some(length) = received.get(1..PREFIX_LENGTH) else { return Ok(None) };
    let length = PREFIX_LENGTH + length.iter().fold(0, |length, &byte| length << 8 | usize::from(byte));
    if length > ANSWER_LENGTH_MAX {
        return Err(CallError::Malformed(format!("a message of {length} bytes")));
    }
    if received.len() < length {
        received.reserve(length - received.len());
        return Ok(None);
    }
    read_message(received.split_to(length).freeze()).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_message_is_read_back() {
        let mut buffer = BytesMut::new();
        for text in ["", "a", "some longer text"] {
            let framed = write_message(&text.to_owned(), &mut buffer);
            let message = read_message(framed).unwrap();
            assert_eq!(String::decode(message).unwrap(), text);
        }
    }

    #[test]
    fn messages_of_a_stream_may_arrive_in_parts() {
        let mut buffer = BytesMut::new();
        let texts = ["", "first", "second"].map(str::to_owned);
        let stream: Vec<u8> = texts.iter().flat_map(|text| write_message(text, &mut buffer)).collect();
        let (mut received, mut found) = (BytesMut::new(), Vec::new());
        for byte in stream {
            received.extend_from_slice(&[byte]);
            while let Some(message) = take_message(&mut received).unwrap() {
                found.push(String::decode(message).unwrap());
            }
        }
        assert_eq!(found, texts);
        assert!(take_message(&mut b"\0\xff\xff\xff\xff".as_slice().into()).is_err(), "too long");
    }

    #[test]
    fn damaged_frames_are_refused() {
        for body in [&b""[..], b"\0\0\0\0", b"\x01\0\0\0\0", b"\0\0\0\0\x02a", b"\0\0\0\0\0a"] {
            assert!(read_message(Bytes::from_static(body)).is_err(), "{body:?}");
        }
    }
}
