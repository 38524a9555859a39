//! Replies, and their encoding in both versions of the protocol.

use bytes::{BufMut, Bytes, BytesMut};
use drey_core::collection::lean_reads::Fields;

use crate::refusal::Refusal;

/// The version of the protocol that a client speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// The version that every client understands.
    #[default]
    Resp2,
    /// The version after `HELLO 3`. It has maps and only one kind of null.
    Resp3,
}

/// A reply, or a part of one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    /// A short text without line breaks, such as `OK`.
    Simple(&'static str),
    /// The same kind of text, from a script.
    Status(String),
    /// A number.
    Integer(i64),
    /// Any bytes.
    Bytes(Bytes),
    /// Text for people, of several lines.
    Text(String),
    /// Null instead of bytes.
    Null,
    /// Null instead of an array.
    NullArray,
    /// Several values.
    Array(Vec<Value>),
    /// The fields of a stream's entry, as an array.
    Fields(Fields),
    /// A message that is not the reply to a command. In RESP2, it is an array.
    Push(Vec<Value>),
    /// Names and values. In RESP2, they alternate in an array.
    Map(Vec<(Value, Value)>),
    /// Members and their scores or values. In RESP2, they alternate. In RESP3, each pair is an array.
    Pairs(Vec<(Value, Value)>),
    /// Streams and their entries. In RESP2, each pair is an array. In RESP3, they are a map.
    Streams(Vec<(Value, Value)>),
    /// An error.
    Error(Refusal),
    /// In RESP2, it is 1 or 0.
    Boolean(bool),
    /// A number with a fraction, as text. In RESP2, it is bytes.
    Double(String),
    /// A number of any size, in one line. In RESP2, it is bytes.
    BigNumber(String),
    /// Text with its format, such as `txt`.
    Verbatim([u8; 3], Bytes),
    /// Values without an order. In RESP2, they are an array.
    Set(Vec<Value>),
    /// A reply that an executor has encoded.
    Encoded(Bytes),
    /// The same, with the messages that its script has published.
    Publishing(Box<(Bytes, Published)>),
}

/// Pairs of channel and message.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Published {
    pub plain: Vec<Bytes>,
    pub sharded: Vec<Bytes>,
}

impl Value {
    /// The usual reply to a command without a result.
    pub(crate) const OK: Value = Value::Simple("OK");

    /// About the bytes that the protocol adds to a short value.
    pub(crate) const FRAME_BYTES: usize = 8;

    /// Returns the value of a key, or null.
    pub(crate) fn of_bytes(bytes: Option<Bytes>) -> Value {
        bytes.map_or(Value::Null, Value::Bytes)
    }

    /// Returns the reply of an executor.
    pub(crate) fn encoded(reply: Bytes, published: Published) -> Value {
        if published == Published::default() {
            Value::Encoded(reply)
        } else {
            Value::Publishing(Box::new((reply, published)))
        }
    }

    /// Returns a map with names that are texts.
    pub(crate) fn fields(fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
        Value::Map(fields.into_iter().map(|(name, value)| (Value::text(name), value)).collect())
    }

    /// Returns text as bytes.
    pub(crate) fn text(text: impl Into<String>) -> Value {
        Value::Bytes(text.into().into())
    }

    /// Returns about how much memory the reply takes once it is encoded, or before that.
    pub(crate) fn bytes(&self) -> usize {
        self.size(size_of::<Value>())
    }

    /// Returns the size of its content, with `overhead` for each value.
    pub(crate) fn size(&self, overhead: usize) -> usize {
        let content = match self {
            Value::Simple(_) | Value::Integer(_) | Value::Null | Value::NullArray | Value::Boolean(_) => 0,
            Value::Publishing(publishing) => publishing.0.len(),
            Value::Bytes(bytes) | Value::Verbatim(_, bytes) | Value::Encoded(bytes) => bytes.len(),
            Value::Status(text) | Value::Text(text) | Value::Double(text) | Value::BigNumber(text) => text.len(),
            Value::Array(values) | Value::Push(values) | Value::Set(values) => {
                values.iter().map(|value| value.size(overhead)).sum()
            }
            Value::Map(pairs) | Value::Pairs(pairs) | Value::Streams(pairs) => {
                pairs.iter().map(|(name, value)| name.size(overhead) + value.size(overhead)).sum()
            }
            Value::Fields(fields) => fields.bytes() + overhead * fields.count(),
            Value::Error(refusal) => refusal.bytes(),
        };
        overhead + content
    }

    pub(crate) fn flat(pairs: Vec<(Value, Value)>) -> Vec<Value> {
        pairs.into_iter().flat_map(<[Value; 2]>::from).collect()
    }

    pub(crate) fn nested(pairs: Vec<(Value, Value)>) -> Vec<Value> {
        pairs.into_iter().map(|(name, value)| Value::Array(vec![name, value])).collect()
    }

    /// Returns whether each of its pairs is an array.
    pub(crate) fn nests_pairs(&self, protocol: Protocol) -> bool {
        matches!((self, protocol), (Value::Pairs(_), Protocol::Resp3) | (Value::Streams(_), Protocol::Resp2))
    }

    /// Appends the encoded reply.
    pub(crate) fn encode(&self, protocol: Protocol, out: &mut BytesMut) {
        match self {
            Value::Simple(text) => {
                out.put_u8(b'+');
                line(text.as_bytes(), out);
            }
            Value::Integer(number) => number_line(b':', *number, out),
            Value::Bytes(bytes) => string(b'$', bytes, out),
            Value::Encoded(bytes) => out.put_slice(bytes),
            Value::Publishing(publishing) => out.put_slice(&publishing.0),
            Value::Text(text) => verbatim(*b"txt", text.as_bytes(), protocol, out),
            Value::Verbatim(format, text) => verbatim(*format, text, protocol, out),
            Value::Boolean(truth) if protocol == Protocol::Resp2 => number_line(b':', (*truth).into(), out),
            Value::Boolean(truth) => line(if *truth { b"#t" } else { b"#f" }, out),
            Value::Double(text) | Value::BigNumber(text) if protocol == Protocol::Resp2 => {
                string(b'$', text.as_bytes(), out)
            }
            Value::Double(text) => one_line(b',', text, out),
            Value::BigNumber(text) => one_line(b'(', text, out),
            Value::Null | Value::NullArray if protocol == Protocol::Resp3 => out.put_slice(b"_\r\n"),
            Value::Null => out.put_slice(b"$-1\r\n"),
            Value::NullArray => out.put_slice(b"*-1\r\n"),
            Value::Array(values) | Value::Push(values) | Value::Set(values) => {
                let kind = match (self, protocol) {
                    (Value::Push(_), Protocol::Resp3) => b'>',
                    (Value::Set(_), Protocol::Resp3) => b'~',
                    _ => b'*',
                };
                number_line(kind, values.len() as i64, out);
                values.iter().for_each(|value| value.encode(protocol, out));
            }
            Value::Map(pairs) | Value::Pairs(pairs) | Value::Streams(pairs) => {
                let is_nested = self.nests_pairs(protocol);
                match protocol {
                    _ if is_nested => number_line(b'*', pairs.len() as i64, out),
                    Protocol::Resp2 => number_line(b'*', 2 * pairs.len() as i64, out),
                    Protocol::Resp3 => number_line(b'%', pairs.len() as i64, out),
                }
                for (name, value) in pairs {
                    if is_nested {
                        number_line(b'*', 2, out);
                    }
                    name.encode(protocol, out);
                    value.encode(protocol, out);
                }
            }
            Value::Fields(fields) => {
                number_line(b'*', fields.count() as i64, out);
                fields.iter().for_each(|field| string(b'$', field, out));
            }
            Value::Status(text) => one_line(b'+', text, out),
            Value::Error(refusal) => one_line(b'-', &refusal.to_string(), out),
        }
    }
}

impl From<Result<Value, Refusal>> for Value {
    fn from(result: Result<Value, Refusal>) -> Value {
        result.unwrap_or_else(Value::Error)
    }
}

fn line(bytes: &[u8], out: &mut BytesMut) {
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

/// Writes a text in one line. Line breaks would end the reply, so they become spaces.
fn one_line(kind: u8, text: &str, out: &mut BytesMut) {
    out.put_u8(kind);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.put_slice(b"\r\n");
}

fn verbatim(format: [u8; 3], text: &[u8], protocol: Protocol, out: &mut BytesMut) {
    match protocol {
        Protocol::Resp2 => string(b'$', text, out),
        Protocol::Resp3 => string(b'=', &[&format[..], b":", text].concat(), out),
    }
}

fn number_line(kind: u8, number: i64, out: &mut BytesMut) {
    out.put_u8(kind);
    line(itoa::Buffer::new().format(number).as_bytes(), out);
}

fn string(kind: u8, bytes: &[u8], out: &mut BytesMut) {
    out.reserve(bytes.len() + 32);
    number_line(kind, bytes.len() as i64, out);
    line(bytes, out);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_have_their_own_maps_and_nulls() {
        let value = Value::Array(vec![
            Value::Map(vec![(Value::text("a"), Value::Integer(-1))]),
            Value::Null,
            Value::NullArray,
            Value::Text("two\nlines".into()),
            Value::Error(Refusal::new("ERR a\r\nb")),
            Value::Push(vec![Value::Integer(1)]),
        ]);
        let encode = |protocol| {
            let mut out = BytesMut::new();
            value.encode(protocol, &mut out);
            String::from_utf8(out.to_vec()).unwrap()
        };
        let resp2 = "*6\r\n*2\r\n$1\r\na\r\n:-1\r\n$-1\r\n*-1\r\n$9\r\ntwo\nlines\r\n-ERR a  b\r\n*1\r\n:1\r\n";
        let resp3 = "*6\r\n%1\r\n$1\r\na\r\n:-1\r\n_\r\n_\r\n=13\r\ntxt:two\nlines\r\n-ERR a  b\r\n>1\r\n:1\r\n";
        assert_eq!((encode(Protocol::Resp2).as_str(), encode(Protocol::Resp3).as_str()), (resp2, resp3));
    }
}
