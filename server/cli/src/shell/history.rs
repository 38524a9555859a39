//! The history file of the shell. Only its user can read it, and it has no line with a password.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use drey_node::private_files;
use drey_service::text::words::split_words;
use drey_tls::is_generated_token;
use reedline::{FileBackedHistory, History, HistoryItem, HistoryItemId, HistorySessionId, SearchQuery};

use crate::output::without_login;

const LINES_MAX: usize = 10_000;
/// A password follows these words in any command, such as `ACL SETUSER` or `CONFIG SET requirepass`.
const BEFORE_PASSWORDS: [&str; 9] = [
    "setuser",
    "requirepass",
    "masterauth",
    "primaryauth",
    "auth-pass",
    "sentinel-pass",
    "--pass",
    "--password",
    "--user",
];

/// Opens the history. Without a home directory, there is none.
pub(super) fn open() -> Option<Box<dyn History>> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let directory = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?.join("drey");
    private_files::create_dir_all(&directory).ok()?;
    let path = directory.join("history");
    private_files::make_private(private_files::options().create(true).append(true).open(&path).ok()?);
    remove_passwords(&path).ok()?;
    Some(Box::new(WithoutPasswords(FileBackedHistory::with_file(LINES_MAX, path).ok()?)))
}

/// Removes the lines with passwords that a history already has.
fn remove_passwords(path: &Path) -> io::Result<()> {
    let saved = fs::read_to_string(path)?;
    let kept: String = saved.split_inclusive('\n').filter(|line| !has_password(line)).collect();
    if kept.len() == saved.len() {
        return Ok(());
    }
    let path = private_files::follow_links(path)?;
    private_files::replace(&path, &path.with_added_extension("new"), kept.as_bytes())
}

/// Returns whether a line may have a password or a token. The line need not be a valid command.
fn has_password(line: &str) -> bool {
    let unquoted = split_words(line.as_bytes()).unwrap_or_default();
    let unquoted = unquoted.iter().map(|word| String::from_utf8_lossy(word)).collect::<Vec<_>>().join(" ");
    [line, &unquoted].into_iter().any(text_has_password)
}

fn text_has_password(line: &str) -> bool {
    let is_separator = |character: char| character.is_whitespace() || "\"'=>".contains(character);
    let words: Vec<&str> = line.split(is_separator).filter(|word| !word.is_empty()).collect();
    let has_any = |names: &[&str]| words.iter().any(|word| names.iter().any(|name| word.eq_ignore_ascii_case(name)));
    let is_login = match words.first().map(|word| word.to_ascii_lowercase()).as_deref() {
        Some("auth") => true,
        Some("hello" | "migrate" | "drey") => has_any(&["auth", "auth2"]),
        Some("redis-cli" | "valkey-cli") => has_any(&["-a", "auth"]),
        _ => false,
    };
    let is_token = |word: &&str| {
        let is_jwt = word.starts_with("eyJ") && word.matches('.').count() == 2;
        is_jwt || is_generated_token(word.as_bytes())
    };
    let is_address_with_secret =
        |word: &str| without_login(word) != word || (word.contains("://") && word.contains('?'));
    is_login
        || has_any(&BEFORE_PASSWORDS)
        || words.iter().any(is_token)
        || line.split_whitespace().any(is_address_with_secret)
}

/// A history that does not save the lines with passwords.
struct WithoutPasswords(FileBackedHistory);

impl History for WithoutPasswords {
    fn save(&mut self, item: HistoryItem) -> reedline::Result<HistoryItem> {
        if has_password(&item.command_line) { Ok(item) } else { self.0.save(item) }
    }

    fn load(&self, id: HistoryItemId) -> reedline::Result<HistoryItem> {
        self.0.load(id)
    }

    fn count(&self, query: SearchQuery) -> reedline::Result<i64> {
        self.0.count(query)
    }

    fn search(&self, query: SearchQuery) -> reedline::Result<Vec<HistoryItem>> {
        self.0.search(query)
    }

    fn update(&mut self, id: HistoryItemId, updater: &dyn Fn(HistoryItem) -> HistoryItem) -> reedline::Result<()> {
        self.0.update(id, updater)
    }

    fn clear(&mut self) -> reedline::Result<()> {
        self.0.clear()
    }

    fn delete(&mut self, id: HistoryItemId) -> reedline::Result<()> {
        self.0.delete(id)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync()
    }

    fn session(&self) -> Option<HistorySessionId> {
        self.0.session()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_loses_only_the_lines_with_passwords() {
        let token = drey_tls::generate_token().expect("random bytes");
        let secret = [
            "AUTH hunter2",
            "'auth' app hunter2",
            "HELLO 3 AUTH app hunter2",
            "acl setuser app on >hunter2",
            "CONFIG SET requirepass hunter2",
            "MIGRATE h 1 k 0 5 AUTH2 app hunter2",
            "drey import redis://:hunter2@cache:6379",
            "drey import 'consul://a=b@consul:8500'",
            "redis-cli -a hunter2",
            "get k --server app:hunter2@n1:9000",
            "drey AUTH hunter2",
            r#""\x41UTH" hunter2"#,
            "import consul://consul:8500?token=hunter2",
            "SET jwt eyJhbGci.eyJpc3Mi.c2ln",
            &format!("SET backup {token}"),
        ];
        let harmless = "GET auth\nHELLO 3\nSET mail a@example.com\nSET home https://example.com/\n";
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("history");
        fs::write(&path, format!("{}\n{harmless}", secret.join("\n"))).expect("a file");
        remove_passwords(&path).expect("it is readable");
        let mut history = WithoutPasswords(FileBackedHistory::with_file(LINES_MAX, path.clone()).expect("a history"));
        for line in secret.into_iter().chain(["PING"]) {
            history.save(HistoryItem::from_command_line(line)).expect("it is in memory");
        }
        history.sync().expect("space");
        assert_eq!(fs::read_to_string(&path).expect("the file"), format!("{harmless}PING\n"));
    }
}
