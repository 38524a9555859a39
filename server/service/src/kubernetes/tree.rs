//! The fields of an object, in whichever format it was stored.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::name_of;

/// A large Pod has a few thousand fields, at a depth of 12.
pub(super) const FIELDS_MAX: usize = 30_000;
pub(super) const DEPTH_MAX: usize = 32;
const MANAGERS_SHOWN_MAX: usize = 10;

/// Fields with their names, which are escaped.
pub(super) type Members<'a> = Vec<(Cow<'a, str>, Node<'a>)>;

#[derive(Debug, Hash)]
pub(super) enum Node<'a> {
    /// A number, a time or a remark, which is shown as it is.
    Word(String),
    /// Text or other bytes of the user.
    Data(Cow<'a, [u8]>),
    /// A remark in place of a node, and the digest of that node.
    Hidden(String, u64),
    Map(Members<'a>),
    List(Vec<Node<'a>>),
}

impl<'a> Node<'a> {
    pub(super) fn data(bytes: &'a [u8]) -> Node<'a> {
        Node::Data(bytes.into())
    }

    pub(super) fn word(word: impl ToString) -> Node<'a> {
        Node::Word(word.to_string())
    }

    /// Stands for what is beyond a limit.
    pub(super) fn left_out() -> Node<'a> {
        Node::word("(too much to show)")
    }

    /// Returns the text of a member.
    pub(super) fn text_of(&self, wanted: &str) -> Option<&[u8]> {
        let Node::Map(members) = self else { return None };
        members.iter().find_map(|(name, node)| match node {
            Node::Data(bytes) if name == wanted => Some(&bytes[..]),
            _ => None,
        })
    }

    /// Returns a number that changes with its content.
    pub(super) fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

/// The last member of a map that is cut off.
pub(super) fn rest<'a>() -> (Cow<'a, str>, Node<'a>) {
    ("…".into(), Node::left_out())
}

/// The last member of a map whose further bytes make no sense.
pub(super) fn damaged<'a>() -> (Cow<'a, str>, Node<'a>) {
    ("…".into(), Node::word("(the rest cannot be read)"))
}

/// Replaces the record of who has set which field by the names of these programs. It is often
/// longer than the object, and kubectl leaves it out, too.
pub(super) fn shorten_managed_fields(object: &mut Members<'_>) {
    let Some(Node::Map(metadata)) = member(object, "metadata") else { return };
    let Some(managed) = member(metadata, "managedFields") else { return };
    let Node::List(entries) = managed else { return };
    let managers = entries.iter().filter_map(|entry| entry.text_of("manager")).take(MANAGERS_SHOWN_MAX);
    let mut managers: Vec<String> = managers.map(name_of).collect();
    managers.sort();
    managers.dedup();
    *managed = Node::Word(format!("(by {})", managers.join(", ")));
}

fn member<'m, 'a>(members: &'m mut Members<'a>, wanted: &str) -> Option<&'m mut Node<'a>> {
    members.iter_mut().find(|(name, _)| name == wanted).map(|(_, node)| node)
}
