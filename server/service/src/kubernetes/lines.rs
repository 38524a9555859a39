//! Formats the tree of an object: indented to read it, and flat to compare two of them.

use std::collections::HashMap;

use drey_core::printable::printable;

use super::name_of;
use super::tree::{Members, Node};
use crate::text::numbers::format_quantity;

/// The limits of the lines of one object. The last line can be beyond them.
pub(super) const BYTES_MAX: usize = 1 << 20;
pub(super) const LINES_MAX: usize = 30_000;
const LINE_CHARS_MAX: usize = 10_000;
/// How much of other data than text is shown.
const BINARY_BYTES_MAX: usize = 16;
const CUT: &str = "… (too much to show)";

/// A field in one line. A text of several lines is several fields with the same path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Field {
    /// Such as `spec.containers[web].image: nginx`.
    pub line: String,
    /// If the line does not show all of the field: a number that changes with the field.
    pub digest: Option<u64>,
}

/// Returns the fields that only `before` has, each with `-`, and those that only `after` has, with `+`.
pub fn changes<'a>(before: &'a [Field], after: &'a [Field]) -> Vec<(char, &'a Field)> {
    let mut removed = unmatched(before, after).into_iter().peekable();
    let mut changes = Vec::new();
    for (common, added) in unmatched(after, before) {
        while let Some((_, field)) = removed.next_if(|(earlier, _)| *earlier <= common) {
            changes.push(('-', field));
        }
        changes.push(('+', added));
    }
    changes.extend(removed.map(|(_, field)| ('-', field)));
    changes
}

/// Returns the fields that `others` lacks, each with the number of common fields before it.
fn unmatched<'a>(fields: &'a [Field], others: &[Field]) -> Vec<(usize, &'a Field)> {
    let mut counts = HashMap::<_, usize>::new();
    others.iter().for_each(|field| *counts.entry(field).or_default() += 1);
    let mut unmatched = Vec::new();
    for (index, field) in fields.iter().enumerate() {
        match counts.get_mut(field) {
            Some(count @ 1..) => *count -= 1,
            _ => unmatched.push((index - unmatched.len(), field)),
        }
    }
    unmatched
}

pub(super) fn indented(object: &Members<'_>) -> Vec<String> {
    let mut lines = Lines::default();
    let is_whole = lines.indent_members(object, "", "").is_ok();
    lines.finish(is_whole).into_iter().map(|field| field.line).collect()
}

pub(super) fn flat(object: &Members<'_>) -> Vec<Field> {
    let mut lines = Lines::default();
    let is_whole = object.iter().try_for_each(|(name, node)| lines.flatten(name, node)).is_ok();
    lines.finish(is_whole)
}

/// The lines have reached their limit.
struct Full;

#[derive(Default)]
struct Lines {
    fields: Vec<Field>,
    bytes: usize,
}

impl Lines {
    fn push(&mut self, line: String, digest: Option<u64>) -> Result<(), Full> {
        if self.bytes > BYTES_MAX || self.fields.len() == LINES_MAX {
            return Err(Full);
        }
        self.bytes += line.len();
        self.fields.push(Field { line, digest });
        Ok(())
    }

    fn finish(mut self, is_whole: bool) -> Vec<Field> {
        if !is_whole {
            self.fields.push(Field { line: CUT.to_owned(), digest: None });
        }
        self.fields
    }

    /// `first` begins the first line in place of `indent`, and may have the dash of a list.
    fn indent_members(&mut self, members: &Members<'_>, first: &str, indent: &str) -> Result<(), Full> {
        for (index, (name, node)) in members.iter().enumerate() {
            self.indent(format!("{}{name}:", if index == 0 { first } else { indent }), node, indent)?;
        }
        Ok(())
    }

    fn indent(&mut self, label: String, node: &Node<'_>, indent: &str) -> Result<(), Full> {
        let deeper = format!("{indent}  ");
        match form_of(node) {
            Form::Line(text, _) => self.push(format!("{label} {text}"), None),
            Form::Text(text) => {
                self.push(format!("{label} |"), None)?;
                text.lines().try_for_each(|line| self.push(format!("{deeper}{}", escaped(line)), None))
            }
            Form::Map(members) => {
                self.push(label, None)?;
                self.indent_members(members, &deeper, &deeper)
            }
            Form::List(elements) => {
                self.push(label, None)?;
                elements.iter().try_for_each(|element| match element {
                    Node::Map(members) if !members.is_empty() => {
                        self.indent_members(members, &format!("{indent}- "), &deeper)
                    }
                    Node::List(_) => self.indent(format!("{indent}-"), element, &deeper),
                    _ => self.indent(format!("{indent}-"), element, indent),
                })
            }
        }
    }

    fn flatten(&mut self, path: &str, node: &Node<'_>) -> Result<(), Full> {
        match form_of(node) {
            Form::Line(text, digest) => self.push(format!("{path}: {text}"), digest),
            Form::Text(text) => text.lines().try_for_each(|line| self.push(format!("{path}: {}", escaped(line)), None)),
            Form::Map(members) => {
                members.iter().try_for_each(|(name, node)| self.flatten(&format!("{path}.{name}"), node))
            }
            Form::List(elements) => elements.iter().enumerate().try_for_each(|(index, element)| {
                // With names in place of positions, a new element changes no other path.
                let name = element.text_of("name").or_else(|| element.text_of("type"));
                self.flatten(&format!("{path}[{}]", name.map_or_else(|| index.to_string(), name_of)), element)
            }),
        }
    }
}

/// How a node is shown.
enum Form<'n, 'a> {
    /// With the digest of what the line leaves out.
    Line(String, Option<u64>),
    Text(&'n str),
    Map(&'n Members<'a>),
    List(&'n [Node<'a>]),
}

fn form_of<'n, 'a>(node: &'n Node<'a>) -> Form<'n, 'a> {
    match node {
        Node::Word(word) => Form::Line(word.clone(), None),
        Node::Hidden(remark, digest) => Form::Line(remark.clone(), Some(*digest)),
        Node::Map(members) if members.is_empty() => Form::Line("{}".to_owned(), None),
        Node::Map(members) => Form::Map(members),
        Node::List(elements) if elements.is_empty() => Form::Line("[]".to_owned(), None),
        Node::List(elements) => Form::List(elements),
        Node::Data(bytes) => match str::from_utf8(bytes) {
            Ok(text) if text.contains('\n') => Form::Text(text),
            Ok(text) if needs_quotes(text) => Form::Line(format!("\"{}\"", escaped(text)), None),
            Ok(text) => Form::Line(escaped(text), (text.len() >= LINE_CHARS_MAX).then(|| node.digest())),
            Err(_) => Form::Line(binary(bytes), Some(node.digest())),
        },
    }
}

/// Returns whether a text could be taken for something else.
fn needs_quotes(text: &str) -> bool {
    ["", "true", "false", "null", "|", "{}", "[]"].contains(&text)
        || text.trim() != text
        || text.starts_with('(')
        || text.parse::<f64>().is_ok()
}

fn escaped(line: &str) -> String {
    printable(line, LINE_CHARS_MAX)
}

fn binary(bytes: &[u8]) -> String {
    let digits: String = bytes.iter().take(BINARY_BYTES_MAX).map(|byte| format!(" {byte:02x}")).collect();
    let more = if bytes.len() > BINARY_BYTES_MAX { " …" } else { "" };
    format!("({}:{digits}{more})", format_quantity(bytes.len() as u64, "byte"))
}
