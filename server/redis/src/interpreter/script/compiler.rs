//! Compiles scripts. No limit applies inside Luau's compiler, so it only gets sources that are safe.
//!
//! Its parser limits its own recursion, and each chain such as `a + b + c` or `a.b().c`. But a chain
//! can begin with another one in brackets, and the compiler recurses through the whole tree. So the
//! depth of that tree is estimated first, from the tokens alone. The estimate only has to hold for a
//! source without syntax errors, because no other reaches the compiler.

use std::borrow::Cow;

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Function, Lua};

use crate::refusal::Refusal;

/// The most operators, calls and brackets on one path through a script. The parser allows one chain
/// of about this length.
const DEPTH_MAX: usize = 1_200;

pub(super) fn compile(lua: &Lua, source: &[u8]) -> Result<Function, Refusal> {
    let source = &*without_newer_escapes(source);
    check(source)?;
    // The optimizer copies a constant string to each use of it, which can take minutes and gigabytes.
    // A comment such as `--!optimize 2` turns it on, unless a statement comes first.
    let source = match memchr::memmem::find(source, b"--!") {
        Some(_) => Cow::Owned([b"do end ", source].concat()),
        None => Cow::Borrowed(source),
    };
    // Accept only text, because compiled code could do anything.
    let chunk = lua.load(&*source).set_name("=user_script").set_mode(ChunkMode::Text);
    chunk.set_compiler(Compiler::new().set_optimization_level(0)).into_function().map_err(|error| {
        let message = format!("Error compiling script: {error}");
        // Luau has no other sign of its own limits.
        const OF_LUAU: [&str; 4] = ["Exceeded ", "exceeded limit", "not enough memory", "malformed escape sequence"];
        let is_limit = OF_LUAU.iter().any(|part| message.contains(part));
        if is_limit { Refusal::limit(message) } else { Refusal::error(message) }
    })
}

/// Removes the backslash from `\x`, `\u` and `\z` in quoted strings. In Lua 5.1, they stand for their letters.
fn without_newer_escapes(source: &[u8]) -> Cow<'_, [u8]> {
    let is_newer = |letter: Option<&u8>| matches!(letter, Some(b'x' | b'u' | b'z'));
    if !memchr::memchr_iter(b'\\', source).any(|at| is_newer(source.get(at + 1))) {
        return Cow::Borrowed(source);
    }
    let mut converted = Vec::with_capacity(source.len());
    let mut tokens = Tokens { rest: source, braces: Vec::new() };
    while !tokens.rest.is_empty() {
        let before = tokens.rest;
        tokens.skip_blanks();
        converted.extend(&before[..before.len() - tokens.rest.len()]);
        let before = tokens.rest;
        tokens.next();
        let token = &before[..before.len() - tokens.rest.len()];
        let is_quoted = matches!(token.first(), Some(b'"' | b'\''));
        let mut bytes = token.iter();
        while let Some(&byte) = bytes.next() {
            let escaped = if is_quoted && byte == b'\\' { bytes.next() } else { None };
            if !is_newer(escaped) {
                converted.push(byte);
            }
            converted.extend(escaped);
        }
    }
    Cow::Owned(converted)
}

fn check(source: &[u8]) -> Result<(), Refusal> {
    let mut tokens = Tokens { rest: source, braces: Vec::new() };
    let mut outer = Vec::new();
    let mut level = Level::default();
    let mut previous = Token::Separator;
    while let Some(token) = tokens.next() {
        match token {
            Token::Attribute => {
                // `@native` turns the optimizer on, and Lua 5.1 has no `@`.
                return Err(Refusal::error("Error compiling script: unexpected symbol '@'"));
            }
            Token::Open => outer.push(std::mem::take(&mut level)),
            Token::Close => {
                let inner = std::mem::replace(&mut level, outer.pop().unwrap_or_default());
                level.depth = level.depth.max(inner.deepest) + 1;
            }
            Token::Separator => level.end_expression(),
            // After an operand, a word begins a statement, or another part of one.
            Token::Word | Token::End if previous.ends_operand() => level.end_expression(),
            Token::Word | Token::End => {}
            Token::Type => level.stop_telling_expressions_apart(),
            Token::Operator | Token::Text => {
                // The chain may continue with a whole function as its first operand.
                let continues_function = previous == Token::End;
                level.depth = if continues_function { level.deepest } else { level.depth } + 1;
            }
        }
        level.deepest = level.deepest.max(level.depth);
        if level.deepest.max(outer.len()) > DEPTH_MAX {
            return Err(Refusal::limit(format_args!(
                "Error compiling script: its expressions have more than {DEPTH_MAX} levels"
            )));
        }
        previous = token;
    }
    Ok(())
}

/// The tokens so far between a pair of brackets, or outside of all.
#[derive(Default)]
struct Level {
    /// The depth of the current expression.
    depth: usize,
    /// The depth of the deepest expression.
    deepest: usize,
    /// Whether all tokens count as one expression.
    is_one_expression: bool,
}

impl Level {
    fn end_expression(&mut self) {
        if !self.is_one_expression {
            self.depth = 0;
        }
    }

    /// One of Luau's types can have commas and words in the middle of a chain.
    fn stop_telling_expressions_apart(&mut self) {
        self.is_one_expression = true;
        self.depth = self.deepest + 1;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    /// A name, a number or a keyword.
    Word,
    End,
    /// A string, which may also be the argument of a call.
    Text,
    /// Any other sign, or `and`, `or` or `not`.
    Operator,
    Open,
    Close,
    /// `,` or `;`.
    Separator,
    /// `::` or `<<`, in front of a type.
    Type,
    Attribute,
}

impl Token {
    fn ends_operand(self) -> bool {
        matches!(self, Token::Word | Token::End | Token::Text | Token::Close)
    }
}

/// Tells code from strings and comments exactly as Luau's lexer does.
struct Tokens<'a> {
    rest: &'a [u8],
    /// For each open brace, whether it is inside an interpolated string.
    braces: Vec<bool>,
}

impl Tokens<'_> {
    fn next(&mut self) -> Option<Token> {
        self.skip_blanks();
        if self.skip_long_string() {
            return Some(Token::Text);
        }
        let is_of_word = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
        let word_len = self.rest.iter().take_while(is_of_word).count();
        Some(match self.rest.split_off(..word_len.max(1))? {
            b"and" | b"or" | b"not" => Token::Operator,
            b"end" => Token::End,
            _ if word_len > 0 => Token::Word,
            [quote @ (b'"' | b'\'')] => {
                self.skip_string(&[*quote]);
                Token::Text
            }
            b"`" => self.interpolated(Token::Text, Token::Open),
            b"{" => {
                self.braces.push(false);
                Token::Open
            }
            b"}" if self.braces.pop() == Some(true) => self.interpolated(Token::Close, Token::Separator),
            b"(" | b"[" => Token::Open,
            b")" | b"]" | b"}" => Token::Close,
            b"," | b";" => Token::Separator,
            b"@" => Token::Attribute,
            [sign @ (b':' | b'<')] => {
                self.skip_blanks();
                if self.rest.first() == Some(sign) { Token::Type } else { Token::Operator }
            }
            _ => Token::Operator,
        })
    }

    /// Skips a part of an interpolated string. Returns one token if the string ends, and the other if
    /// an expression follows.
    fn interpolated(&mut self, at_end: Token, at_expression: Token) -> Token {
        if self.skip_string(b"`{") != Some(b'{') {
            return at_end;
        }
        self.braces.push(true);
        at_expression
    }

    /// Skips the first of these bytes that is not escaped, and returns it.
    fn skip_string(&mut self, ends: &[u8]) -> Option<u8> {
        loop {
            self.rest = match self.rest {
                [b'\\', b'u', b'{', rest @ ..] | [b'\\', _, rest @ ..] => rest,
                [end, ..] if ends.contains(end) => return self.rest.split_off_first().copied(),
                [_, rest @ ..] => rest,
                [] => return None,
            };
        }
    }

    /// Skips a string such as `[==[ ... ]==]`, if one begins here.
    fn skip_long_string(&mut self) -> bool {
        let Some(rest) = self.rest.strip_prefix(b"[") else { return false };
        let (signs, rest) = rest.split_at(rest.iter().take_while(|byte| **byte == b'=').count());
        let Some(rest) = rest.strip_prefix(b"[") else { return false };
        let end = [b"]", signs, b"]"].concat();
        self.rest = memchr::memmem::find(rest, &end).map_or(&[], |at| &rest[at + end.len()..]);
        true
    }

    /// Skips white space and comments.
    fn skip_blanks(&mut self) {
        loop {
            match self.rest {
                [b' ' | b'\t'..=b'\r', rest @ ..] => self.rest = rest,
                [b'-', b'-', rest @ ..] => {
                    self.rest = rest;
                    if !self.skip_long_string() {
                        self.rest = memchr::memchr2(b'\n', b'\r', rest).map_or(&[], |end| &rest[end..]);
                    }
                }
                _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns 20 chains of 500 links, each with the one before in its first operand.
    fn nested(before: &str, after: &str, link: &str) -> String {
        (0..20).fold("a".to_owned(), |inner, _| format!("{before}{inner}{after}{}", link.repeat(500)))
    }

    #[test]
    fn a_deep_tree_is_refused_however_it_is_written() {
        let operands = [
            ("(", ")"),
            ("f(a, ", ", a)"),
            ("(a[", "])"),
            ("({a, x = ", "; a})"),
            ("(`{a}}{", "}\\u{61}\\{`)"),
            ("(function() local x = ", " f() return a end)"),
            ("(--[=[ ]] ) ]=]\n", " -- )\r)"),
            ("(')\\'' .. [[)]] .. ", " .. \")\\\\\")"),
        ];
        for (before, after) in operands {
            for link in ["+a", " or not a", ".a", "[a]", "()", "''", ":a{}", " --,\n- ','", "<<A, B>>()"] {
                assert!(check(nested(before, after, link).as_bytes()).is_err(), "{before} {after} {link}");
            }
        }
        let without_brackets = [
            ("function() local x = ", " f() if a then end return a end"),
            ("function() return ", " end :: T<A, B>"),
            ("if a then ", " else a :: T :: T"),
        ];
        for (before, after) in without_brackets {
            assert!(check(nested(before, after, "+a").as_bytes()).is_err(), "{before} {after}");
        }
    }

    #[test]
    fn a_long_script_is_not_deep() {
        let parts = [
            "redis.call('SET', KEYS[1], a .. b) ",
            "a = a + 1\n",
            "if a then return {a, b[1]} end ",
            "local f = function() return ... end ",
            "-- a + (a + a @\n",
            "a = '((((' .. [[@((]] ",
        ];
        for part in parts {
            assert_eq!(check(part.repeat(10_000).as_bytes()), Ok(()), "{part}");
        }
        assert_eq!(check(format!("return {{{}}}", "{a = -1, 'b'}, ".repeat(10_000)).as_bytes()), Ok(()));
    }
}
