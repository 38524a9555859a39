//! Reads the forms of JSON: rows one after the other, an array of rows, an object around such an
//! array, and a plain object. [`syntax`] finds the values, and [`row`] their meaning.

pub(crate) mod part;
mod row;
mod syntax;

use std::collections::VecDeque;

use serde_json::value::RawValue;

use crate::error::quoted;
use crate::fields::{Role, is_same};
use crate::text::Text;
use crate::{Error, Format, Notes, Options, Parser, ROW_BYTES_MAX, Row};
use row::{Dialect, FIELDS_MAX, Fields};
use syntax::{COMMENTS, Open};

/// The names under which replies of APIs have their rows.
const LISTS: [&str; 7] = ["kvs", "entries", "rows", "data", "items", "records", "results"];

pub(crate) struct Json {
    options: Options,
    /// The first value of the file decides this, and the first row the dialect.
    form: Option<Form>,
    dialect: Option<Dialect>,
    /// Whether all values of an array are valid base64, although no row has shown a dialect that
    /// decodes them. `None`: all were empty so far.
    are_all_base64: Option<bool>,
    /// Whether the last object around rows says that its source has further ones.
    has_more: bool,
    /// Whether a row has had a value. `None` before the first row.
    has_values: Option<bool>,
    flags: Option<u64>,
    array: Option<Open>,
    object: Option<Open>,
    /// The members of a plain object that were read to recognize it.
    members: VecDeque<Member>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Lines,
    Array,
    /// An object has the array of rows as a member.
    Wrapped,
    Object,
}

struct Member {
    name: String,
    json: Box<RawValue>,
    line: u64,
}

/// Returns whether a file begins as JSON does, and not as a title such as `[draft]`.
pub(crate) fn begins(head: &[u8]) -> bool {
    let mut text = Text::of(head);
    let Ok(Some(first @ (b'{' | b'['))) = text.skip_to_row(COMMENTS) else { return false };
    text.consume(1);
    first == b'{' || matches!(text.skip_to_row(COMMENTS), Ok(None | Some(b'{' | b'[' | b']' | b'"')))
}

/// Returns whether the first array has the four fields of a row. Two texts may be a list of keys.
fn is_row_in_brackets(head: &[u8]) -> bool {
    let first = serde_json::Deserializer::from_slice(head).into_iter::<Fields>().next();
    first.is_some_and(|first| first.is_ok_and(|fields| fields.0.len() == 4))
}

/// Returns whether a member beside the rows says that they are only a page of a listing.
fn says_there_is_more(name: &str, json: &str) -> bool {
    let is_any = |names: &[&str]| names.iter().any(|known| is_same(name, known));
    match json {
        "true" => is_any(&["more", "has_more", "has_next", "truncated", "is_truncated"]),
        "false" => is_any(&["list_complete", "complete", "done"]),
        "null" | "\"\"" | "0" | "\"0\"" => false,
        _ => name.to_lowercase().starts_with("next") || is_any(&["cursor", "continuation_token"]),
    }
}

impl Json {
    pub(crate) fn new(options: &Options) -> Json {
        let dialect = match options.format {
            Some(Format::Rows) => Some(Dialect::Plain),
            Some(Format::Consul) => Some(Dialect::Consul),
            Some(Format::Etcd) => Some(Dialect::Etcd),
            _ => None,
        };
        let form = (options.format == Some(Format::Object)).then_some(Form::Object);
        let are_all_base64 = dialect.map(|_| false);
        Json {
            options: options.clone(),
            form,
            dialect,
            are_all_base64,
            has_more: false,
            has_values: None,
            flags: None,
            array: None,
            object: None,
            members: VecDeque::new(),
        }
    }

    fn read_row(&mut self, text: &mut Text, notes: &mut Notes) -> Result<Row, Error> {
        let json = syntax::take_value(text)?;
        self.row_of(&syntax::parse(&json, text)?, text, notes)
    }

    fn row_of(&mut self, fields: &Fields, text: &Text, notes: &mut Notes) -> Result<Row, Error> {
        let dialect = *self.dialect.get_or_insert_with(|| fields.dialect());
        if dialect == Dialect::Plain && self.array.is_some() && self.are_all_base64 != Some(false) {
            self.check_for_base64(fields, text)?;
        }
        self.has_values = self.has_values.filter(|has| *has).or_else(|| Some(fields.get("value").is_some()));
        let flags = fields.get(dialect.name_of_flags()).map(|json| json.trim_matches('"'));
        // Tools that read numbers as floats write 0.0.
        let flags = flags.filter(|text| self.options.keeps_flags && !["null", ""].contains(text));
        let flags = flags.map(|text| text.trim_end_matches(".0").parse()).transpose();
        let flags = flags.map_err(|_| text.error("the flags are not a whole number of 64 bits"))?;
        self.flags = flags.or((dialect == Dialect::Consul).then_some(0));
        fields.row(dialect, &self.options, text, notes)
    }

    /// Fails if a row may as well be Consul's, which needs no flags, and something speaks for that.
    fn check_for_base64(&mut self, fields: &Fields, text: &Text) -> Result<(), Error> {
        let Some(is_base64) = fields.is_value_base64() else { return Ok(()) };
        let is_possible = is_base64 && fields.has_only_fields_of_consul();
        self.are_all_base64 = Some(is_possible);
        if is_possible && (self.options.is_for_consul || fields.dialect() == Dialect::Consul) {
            let why = "the values may be base64, as `consul kv import` reads them, or plain text";
            return Err(text
                .error(why)
                .advise("--format consul to decode them, or --format rows to store them as they are"));
        }
        Ok(())
    }

    /// Reads the first object until its form is clear. Returns its row if it is one.
    fn recognize(&mut self, text: &mut Text, notes: &mut Notes) -> Result<Option<Row>, Error> {
        let (mut object, line, mut bytes) = (Open::enter(text, b'}'), text.line(), 0);
        while let Some(name) = object.next_name(text)? {
            if self.is_list(&name, text)? {
                (self.form, self.array) = (Some(Form::Wrapped), Some(Open::enter(text, b']')));
            } else {
                let member = Member::read(name, text)?;
                bytes += member.name.len() + member.json.get().len();
                if member.name == "header"
                    && ["\"cluster_id\"", "\"raft_term\""].iter().all(|name| member.json.get().contains(name))
                {
                    (self.form, self.dialect) = (Some(Form::Wrapped), Some(Dialect::Etcd));
                } else if bytes > ROW_BYTES_MAX || self.members.len() == FIELDS_MAX {
                    self.form = Some(Form::Object);
                }
                self.members.push_back(member);
            }
            if self.form.is_some() {
                self.object = Some(object);
                return Ok(None);
            }
        }
        let is_alone = text.skip_to_row(COMMENTS)?.is_none();
        text.row_line = line;
        let members = std::mem::take(&mut self.members);
        let fields = Fields(members.iter().map(|member| (member.name.clone(), &*member.json)).collect());
        if is_alone && !self.is_single_row(&fields, text)? {
            (self.form, self.members) = (Some(Form::Object), members);
            return Ok(None);
        }
        self.form = Some(Form::Lines);
        self.row_of(&fields, text, notes).map(Some)
    }

    /// Returns whether the only object of a file is a row, and not a plain object.
    fn is_single_row(&self, fields: &Fields, text: &Text) -> Result<bool, Error> {
        let options = &self.options;
        let is_told = self.dialect.is_some() || options.key_column.is_some() || options.value_column.is_some();
        if is_told || options.named_format == Some(Format::Rows) || fields.dialect() != Dialect::Plain {
            return Ok(true);
        }
        if ["columns", "data"].iter().all(|name| fields.get(name).is_some_and(|json| json.starts_with('['))) {
            let advice = format!("--format object, if each name is a key; or {}", row::AS_RECORDS);
            return Err(text.error("the object may be a table that lists its columns and its data").advise(advice));
        }
        match [Role::Key, Role::Value, Role::Other].map(|role| fields.has(role, options)) {
            [true, true, false] => Ok(true),
            [true, false, true] if fields.get(part::FIELD).is_some_and(|json| json.starts_with('{')) => Ok(true),
            [false, false, _] => Ok(false),
            _ => {
                let why = "the object may be one row, which needs `key` and `value`, or each of its names may be a key";
                Err(text.error(why).advise("--format object, or --format rows with --key-column and --value-column"))
            }
        }
    }

    /// Returns whether the value that follows is the array with the rows.
    fn is_list(&self, name: &str, text: &mut Text) -> Result<bool, Error> {
        let Some(items) = text.peek()?.strip_prefix(b"[").filter(|_| LISTS.contains(&name)) else { return Ok(false) };
        if self.form == Some(Form::Wrapped) {
            return Ok(true);
        }
        let is_in_row = self.members.iter().any(|member| Role::of(&member.name, &self.options) == Role::Key);
        let first = serde_json::Deserializer::from_slice(items).into_iter::<Fields>().next();
        let is_row = |first: Fields| {
            first.has(Role::Key, &self.options) && (name == "kvs" || first.has(Role::Value, &self.options))
        };
        Ok(!is_in_row && items.trim_ascii_start().starts_with(b"{") && first.and_then(Result::ok).is_some_and(is_row))
    }

    fn conclude(&self, notes: &mut Notes) {
        if self.has_more {
            notes.lose("the file says that its source has more keys than it lists", 0);
        }
        if self.dialect == Some(Dialect::Etcd) && self.has_values == Some(false) {
            notes.lose("the values: no key has one, as after `etcdctl get --keys-only`", 0);
        }
        if self.are_all_base64 == Some(true) {
            notes.add("all values are valid base64, and stay as they are written; --format consul decodes them");
        }
    }

    fn note_beside_rows(&mut self, Member { name, json, .. }: &Member, notes: &mut Notes) {
        if says_there_is_more(name, json.get()) {
            // Replies can follow each other, and then only the last one tells.
            self.has_more = true;
        } else if self.dialect != Some(Dialect::Etcd) {
            notes.add(&format!("ignored {} beside the rows; --format object makes each name a key", quoted(name)));
        }
    }
}

impl Member {
    fn read(name: String, text: &mut Text) -> Result<Member, Error> {
        Ok(Member { name, json: syntax::parse(&syntax::take_value(text)?, text)?, line: text.row_line })
    }

    fn into_row(self, text: &mut Text, notes: &mut Notes) -> Result<Row, Error> {
        text.row_line = self.line;
        Ok(Row { key: self.name.into(), value: row::value_of(&self.json, text, notes)?, ttl_ms: None, part: None })
    }
}

impl Parser for Json {
    fn flags(&self) -> Option<u64> {
        self.flags
    }

    fn is_of_consul(&self) -> bool {
        self.dialect == Some(Dialect::Consul)
    }

    fn is_of_etcd(&self) -> bool {
        self.dialect == Some(Dialect::Etcd)
    }

    fn next(&mut self, text: &mut Text, notes: &mut Notes) -> Result<Option<Row>, Error> {
        loop {
            if let Some(member) = self.members.pop_front() {
                if self.form == Some(Form::Object) {
                    return member.into_row(text, notes).map(Some);
                }
                self.note_beside_rows(&member, notes);
            } else if let Some(array) = &mut self.array {
                if array.next_item(text)? {
                    return self.read_row(text, notes).map(Some);
                }
                self.array = None;
            } else if let Some(object) = &mut self.object {
                match object.next_name(text)? {
                    Some(name) if self.form == Some(Form::Wrapped) && self.is_list(&name, text)? => {
                        self.array = Some(Open::enter(text, b']'));
                    }
                    Some(name) => self.members.push_back(Member::read(name, text)?),
                    None => self.object = None,
                }
            } else {
                match (text.skip_to_row(COMMENTS)?, self.form) {
                    (None, _) => {
                        self.conclude(notes);
                        return Ok(None);
                    }
                    (Some(b','), Some(Form::Lines)) => text.consume(1),
                    (Some(b'{'), Some(Form::Wrapped | Form::Object)) => {
                        self.object = Some(Open::enter(text, b'}'));
                        self.has_more = false;
                    }
                    (Some(_), Some(Form::Wrapped | Form::Object)) => return Err(text.error("expected an object")),
                    (Some(b'['), None) if is_row_in_brackets(text.peek()?) => self.form = Some(Form::Lines),
                    (Some(b'['), None | Some(Form::Array)) => {
                        (self.form, self.array) = (Some(Form::Array), Some(Open::enter(text, b']')));
                    }
                    (Some(b'{'), None) => {
                        if let Some(row) = self.recognize(text, notes)? {
                            return Ok(Some(row));
                        }
                    }
                    (Some(_), _) => return self.read_row(text, notes).map(Some),
                }
            }
        }
    }

    fn form(&self) -> String {
        let form = match (self.dialect, self.form) {
            (Some(Dialect::Consul), _) => "an export of Consul",
            (Some(Dialect::Etcd), _) => "an export of etcdctl",
            (_, None) => "an empty file",
            (_, Some(Form::Lines)) => "JSON lines",
            (_, Some(Form::Array)) => "a JSON array of rows",
            (_, Some(Form::Wrapped)) => "a JSON object around an array of rows",
            (_, Some(Form::Object)) => "a JSON object whose names are the keys",
        };
        form.to_owned()
    }
}
