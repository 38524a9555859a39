//! Decodes an object in protobuf. Fields that the schema lacks are named by their numbers: `#7`.

use std::borrow::Cow;

use super::name_of;
use super::schema::{self, Field, Schema, Shape, Type};
use super::tree::{self, DEPTH_MAX, FIELDS_MAX, Members, Node};
use crate::text::moment::format_time;
use drey_core::codec::protobuf::{Content, Fields};

/// How many bytes and fields decide whether an unknown field is text or a message.
const GUESSED_MAX: usize = 64;

pub(super) fn members(message: &[u8], schema: Schema) -> Members<'_> {
    Decoder { fields_left: FIELDS_MAX }.members(message, schema, 0)
}

struct Decoder {
    fields_left: usize,
}

impl Decoder {
    fn members<'a>(&mut self, message: &'a [u8], schema: Schema, depth: usize) -> Members<'a> {
        let mut members = Members::new();
        for field in Fields(message).checked() {
            let Some((number, content)) = field else {
                members.push(tree::damaged());
                break;
            };
            if self.fields_left == 0 || depth == DEPTH_MAX {
                members.push(tree::rest());
                break;
            }
            self.fields_left -= 1;
            match schema.iter().find(|field| field.number == number) {
                Some(field) => self.add_known(&mut members, field, content, depth),
                None => self.add_unknown(&mut members, number, content, depth),
            }
        }
        members
    }

    fn add_known<'a>(&mut self, members: &mut Members<'a>, field: &Field, content: Content<'a>, depth: usize) {
        let name = Cow::Borrowed(field.name);
        // The elements of a list or a map follow each other.
        let last = members.last_mut().filter(|(last, _)| *last == name).map(|(_, node)| node);
        match (field.shape, content) {
            (Shape::Map, Content::Bytes(pair)) => {
                let key = name_of(Fields(pair).find_bytes(1).unwrap_or_default());
                let value = Content::Bytes(Fields(pair).find_bytes(2).unwrap_or_default());
                let pair = (key.into(), self.node(field.element, value, depth));
                match last {
                    Some(Node::Map(pairs)) => pairs.push(pair),
                    _ => members.push((name, Node::Map(vec![pair]))),
                }
            }
            (Shape::List, _) => {
                let element = self.node(field.element, content, depth);
                match last {
                    Some(Node::List(elements)) => elements.push(element),
                    _ => members.push((name, Node::List(vec![element]))),
                }
            }
            _ => match self.node(field.element, content, depth) {
                Node::Map(inner) if field.shape == Shape::Inline => members.extend(inner),
                node if is_zero(&node) && !field.shows_zero => {}
                node => members.push((name, node)),
            },
        }
    }

    fn add_unknown<'a>(&mut self, members: &mut Members<'a>, number: u64, content: Content<'a>, depth: usize) {
        if content == Content::Bytes(&[]) {
            return;
        }
        let name = format!("#{number}");
        let node = self.guess(content, depth);
        match members.last_mut().filter(|(last, _)| *last == name) {
            Some((_, Node::List(elements))) => elements.push(node),
            Some((_, first)) => *first = Node::List(vec![std::mem::replace(first, Node::left_out()), node]),
            None => members.push((name.into(), node)),
        }
    }

    fn node<'a>(&mut self, expected: Type, content: Content<'a>, depth: usize) -> Node<'a> {
        match (expected, content) {
            (Type::Int, Content::Number(number)) => Node::word(number.cast_signed()),
            (Type::Bool, Content::Number(number)) => Node::word(number != 0),
            (Type::Text, Content::Bytes(bytes)) => Node::data(bytes),
            (Type::Time, Content::Bytes(time)) => time_node(time),
            (Type::Quantity, Content::Bytes(quantity)) => {
                Node::data(Fields(quantity).find_bytes(1).unwrap_or_default())
            }
            (Type::IntOrText, Content::Bytes(either)) => match Fields(either).find_number(1) {
                0 => Node::word(Fields(either).find_number(2).cast_signed()),
                _ => Node::data(Fields(either).find_bytes(3).unwrap_or_default()),
            },
            (Type::Message(name), Content::Bytes(message)) => {
                Node::Map(self.members(message, schema::of_message(name), depth + 1))
            }
            _ => self.guess(content, depth),
        }
    }

    fn guess<'a>(&mut self, content: Content<'a>, depth: usize) -> Node<'a> {
        match content {
            Content::Number(number) => Node::word(number.cast_signed()),
            Content::Bytes(bytes) if is_message(bytes) => Node::Map(self.members(bytes, &[], depth + 1)),
            Content::Bytes(_) | Content::GroupMark => Node::data(content.bytes()),
        }
    }
}

/// Short texts can be valid messages by chance, but they have no control characters.
fn is_message(bytes: &[u8]) -> bool {
    bytes.iter().take(GUESSED_MAX).any(u8::is_ascii_control)
        && Fields(bytes).checked().take(GUESSED_MAX).all(|field| field.is_some())
}

fn is_zero(node: &Node<'_>) -> bool {
    match node {
        Node::Word(word) => ["0", "false", "null"].contains(&word.as_str()),
        Node::Data(bytes) => bytes.is_empty(),
        Node::Map(members) => members.is_empty(),
        Node::Hidden(..) | Node::List(_) => false,
    }
}

/// Formats seconds and nanoseconds since 1970, with milliseconds if there are any.
fn time_node(time: &[u8]) -> Node<'_> {
    if time.is_empty() {
        return Node::word("null");
    }
    let seconds = Fields(time).find_number(1);
    if seconds.cast_signed() < 0 {
        return Node::Word(format!("({} s since 1970)", seconds.cast_signed()));
    }
    let time_ms = seconds.saturating_mul(1_000).saturating_add(Fields(time).find_number(2) / 1_000_000);
    Node::Word(format_time(time_ms).replace(".000Z", "Z"))
}
