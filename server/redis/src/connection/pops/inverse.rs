//! Makes the commands that undo a pop. They take the elements from its reply, so the log needs no
//! second copy of them.

use bytes::Bytes;
use drey_service::programs::{Line, Program, Reply, Report};
use prost::Message;

use super::Popped;
use crate::commands::is;
use crate::connection::operations;

/// A command takes no further element once it has so many arguments, or so many bytes of them.
const ARGUMENTS_MAX: usize = 1_024;
const ARGUMENT_BYTES_MAX: usize = 256 << 10;

/// Returns the commands that undo the pops of a task, apart from those whose replies begin within the first
/// `sent_bytes`. The last command must run first.
pub(super) fn of_task(popped: &Popped, sent_bytes: u64) -> Vec<Line> {
    let Popped { task, report, .. } = popped;
    let (program, report) = match task.has_operations {
        true => operations::as_commands(popped),
        false => (
            Program::decode(task.program.clone()).unwrap_or_default(),
            Report::decode(report.clone()).unwrap_or_default(),
        ),
    };
    let mut lines = Vec::new();
    let mut offset = 0;
    for (line, reply) in program.lines.iter().zip(report.replies) {
        if offset >= sent_bytes {
            lines.extend(of_pop(line, &reply).unwrap_or_default());
        }
        offset += reply.encoded.len() as u64;
    }
    lines
}

fn of_pop(line: &Line, reply: &Reply) -> Option<Vec<Line>> {
    let pop = reply.pop.as_ref()?;
    let strings = strings_of(&reply.encoded)?;
    let (key, elements) = match &line.name[..] {
        b"LPOP" | b"RPOP" | b"SPOP" | b"ZPOPMIN" | b"ZPOPMAX" => (&line.arguments.first()?[..], &strings[..]),
        _ => (*strings.first()?, &strings[1..]),
    };
    let name = match &line.name[..] {
        b"LPOP" | b"BLPOP" => "LPUSH",
        b"RPOP" | b"BRPOP" => "RPUSH",
        b"LMPOP" | b"BLMPOP" => {
            // A key can have such a name too, but the keys come first.
            let end = line.arguments.iter().rfind(|word| is(word, "LEFT") || is(word, "RIGHT"))?;
            if is(end, "LEFT") { "LPUSH" } else { "RPUSH" }
        }
        b"SPOP" => "SADD",
        _ => "ZADD",
    };
    let has_scores = name == "ZADD";
    let mut elements = elements.chunks(if has_scores { 2 } else { 1 }).peekable();
    let mut lines = Vec::new();
    while elements.peek().is_some() {
        // The arguments are in reverse until the end, which also puts each score before its member.
        let mut arguments = Vec::new();
        let mut bytes = 0;
        while arguments.len() < ARGUMENTS_MAX
            && bytes < ARGUMENT_BYTES_MAX
            && let Some(element) = elements.next()
        {
            bytes += element[0].len();
            arguments.extend(element.iter().copied().map(Bytes::copy_from_slice));
        }
        if has_scores {
            // A member that was added again keeps its newer score.
            arguments.push("NX".into());
        }
        arguments.push(Bytes::copy_from_slice(key));
        arguments.reverse();
        lines.push(Line { name: name.into(), arguments, refusal: None, undoes: Some(pop.clone()) });
    }
    Some(lines)
}

/// Returns the strings and the scores in the reply to a pop, however its protocol nests them.
fn strings_of(mut reply: &[u8]) -> Option<Vec<&[u8]>> {
    let mut strings = Vec::new();
    while let Some((kind, rest)) = reply.split_first() {
        let (text, rest) = rest.split_at(memchr::memchr(b'\r', rest)?);
        reply = rest.strip_prefix(b"\r\n")?;
        match kind {
            b'*' | b'~' => {}
            b',' => strings.push(text),
            b'$' => {
                let (string, rest) = reply.split_at_checked(str::from_utf8(text).ok()?.parse().ok()?)?;
                strings.push(string);
                reply = rest.strip_prefix(b"\r\n")?;
            }
            _ => return None,
        }
    }
    Some(strings)
}
