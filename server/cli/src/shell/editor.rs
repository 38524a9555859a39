//! The line editor of the shell, with a history, completion, and hints for the arguments.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use drey_client::{Client, ReadMode, Scan};
use nu_ansi_term::{Color, Style};
use reedline::{
    ColumnarMenu, Completer, CompletionResult, DefaultPrompt, DefaultPromptSegment, Emacs, Hinter, History, KeyCode,
    KeyModifiers, MenuBuilder, Reedline, ReedlineEvent, ReedlineMenu, Signal, Span, Suggestion, ValidationResult,
    Validator, default_emacs_keybindings,
};
use tokio::runtime::Runtime;

use super::commands::Commands;
use super::open_quote;
use crate::output::{printable, shell_word};
use crate::{CommonArgs, Failure};

/// The most buckets or keys that completion suggests, and the timeout to load them.
const SUGGESTIONS_MAX: usize = 50;
const SUGGESTIONS_TIMEOUT: Duration = Duration::from_millis(500);

const MENU: &str = "completion";

/// Reads lines from the terminal.
pub(super) struct Editor {
    reedline: Reedline,
    /// The bucket whose keys are suggested.
    bucket: Arc<Mutex<String>>,
}

impl Editor {
    pub(super) fn new(common: &CommonArgs, commands: &Commands) -> Result<Editor, Failure> {
        let bucket = Arc::new(Mutex::new("default".to_owned()));
        let mut keys = default_emacs_keybindings();
        let next = vec![ReedlineEvent::Menu(MENU.to_owned()), ReedlineEvent::MenuNext];
        keys.add_binding(KeyModifiers::NONE, KeyCode::Tab, ReedlineEvent::UntilFound(next));
        let menu = ColumnarMenu::default().with_name(MENU);
        let completion =
            Completion { commands: commands.clone(), source: ClusterSource::new(common)?, bucket: bucket.clone() };
        let mut reedline = Reedline::create()
            .with_completer(Box::new(completion))
            .with_quick_completions(true)
            .with_partial_completions(true)
            .with_menu(ReedlineMenu::EngineCompleter(Box::new(menu)))
            .with_edit_mode(Box::new(Emacs::new(keys)))
            .with_hinter(Box::new(Hints { commands: commands.clone() }))
            .with_validator(Box::new(Quotes))
            // A line that starts with a space is not saved.
            .with_history_exclusion_prefix(Some(" ".to_owned()));
        if let Some(history) = super::history::open() {
            reedline = reedline.with_history(history);
        }
        Ok(Editor { reedline, bucket })
    }

    pub(super) fn set_bucket(&self, bucket: String) {
        *self.bucket.lock().unwrap_or_else(PoisonError::into_inner) = bucket;
    }

    /// Reads the next line. Returns none when the user leaves the shell.
    pub(super) fn read(&mut self, prompt: String) -> Result<Option<String>, Failure> {
        let prompt = DefaultPrompt::new(DefaultPromptSegment::Basic(prompt), DefaultPromptSegment::Empty);
        match self.reedline.read_line(&prompt) {
            Ok(Signal::Success(line)) => Ok(Some(line)),
            Ok(Signal::CtrlD) => Ok(None),
            // Ctrl-C discards the line.
            Ok(_) => Ok(Some(String::new())),
            Err(error) => Err(Failure::local("cannot read from the terminal", &io::Error::other(error.to_string()))),
        }
    }
}

/// Returns whether a quote is not closed yet, so that the command continues in the next line.
pub(super) fn has_open_quote(line: &str) -> bool {
    open_quote(None, line).is_some()
}

/// Allows quoted words with several lines.
struct Quotes;

impl Validator for Quotes {
    fn validate(&self, line: &str) -> ValidationResult {
        if has_open_quote(line) { ValidationResult::Incomplete } else { ValidationResult::Complete }
    }
}

/// Shows the remaining arguments of the command.
struct Hints {
    commands: Commands,
}

impl Hinter for Hints {
    fn handle(&mut self, line: &str, pos: usize, _: &dyn History, has_colors: bool, _: &str) -> String {
        let is_at_end = pos == line.len() && line.ends_with(' ') && !has_open_quote(line);
        let mut words = line.split_whitespace();
        let command = words.next().filter(|_| is_at_end).and_then(|name| self.commands.find(name));
        let Some(command) = command else { return String::new() };
        let rest = command.arguments.iter().skip(words.count()).map(|argument| argument.text.as_str());
        let hint = rest.collect::<Vec<_>>().join(" ");
        if has_colors && !hint.is_empty() { Style::new().fg(Color::DarkGray).paint(hint).to_string() } else { hint }
    }

    /// Hints describe arguments, so they cannot be inserted.
    fn complete_hint(&self) -> String {
        String::new()
    }

    fn next_hint_token(&self) -> String {
        String::new()
    }
}

/// Suggests commands, buckets and keys.
struct Completion {
    commands: Commands,
    source: ClusterSource,
    bucket: Arc<Mutex<String>>,
}

impl Completer for Completion {
    fn complete(&mut self, line: &str, pos: usize) -> CompletionResult {
        let typed = &line[..pos];
        let start = typed.rfind(char::is_whitespace).map_or(0, |at| at + 1);
        let (before, word) = typed.split_at(start);
        let mut words = before.split_whitespace();
        let command = words.next().unwrap_or_default();
        let suggestions = match command.to_ascii_lowercase().as_str() {
            "" | "help" => self.names(word, false),
            "drey" if words.next().is_none() => self.names(word, true),
            "select" | "ls" | "drop" | "export" => self.source.buckets(word),
            _ => {
                let index = words.count();
                let argument = self.commands.find(command).and_then(|command| command.argument(index));
                if argument.is_some_and(|argument| argument.is_key) {
                    let bucket = self.bucket.lock().unwrap_or_else(PoisonError::into_inner).clone();
                    self.source.keys(&bucket, word)
                } else {
                    Vec::new()
                }
            }
        };
        let suggestion = |(value, description)| Suggestion {
            value,
            description,
            span: Span::new(start, pos),
            append_whitespace: true,
            ..Suggestion::default()
        };
        CompletionResult::fresh(suggestions.into_iter().map(suggestion).collect::<Vec<_>>())
    }
}

/// A word with its description.
type WordWithDescription = (String, Option<String>);

impl Completion {
    /// Returns the matching commands, in the case that the user types.
    fn names(&self, start: &str, only_own: bool) -> Vec<WordWithDescription> {
        let is_lower_case = start.starts_with(|first: char| first.is_ascii_lowercase());
        let name = |name: &str| if is_lower_case { name.to_lowercase() } else { name.to_owned() };
        let found = self.commands.starting_with(start, only_own);
        found.map(|command| (name(&command.name), Some(command.summary.clone()))).collect()
    }
}

/// Loads buckets and keys from the cluster. After a timeout or an error, there are no suggestions.
struct ClusterSource {
    runtime: Runtime,
    client: Client,
}

impl ClusterSource {
    fn new(common: &CommonArgs) -> Result<ClusterSource, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::local("cannot start", &error))?;
        let client = common
            .login()?
            .client(common.server.iter().cloned())?
            .timeout(SUGGESTIONS_TIMEOUT)
            .discover(false)
            .connect()
            .map_err(|error| Failure::usage("invalid --server", &error.message, "drey shell --server HOST:PORT"))?;
        Ok(ClusterSource { runtime, client })
    }

    fn buckets(&self, start: &str) -> Vec<WordWithDescription> {
        let buckets = self.runtime.block_on(self.client.list_buckets(start)).unwrap_or_default();
        buckets.into_iter().take(SUGGESTIONS_MAX).map(|bucket| (bucket.name, None)).collect()
    }

    fn keys(&self, bucket: &str, start: &str) -> Vec<WordWithDescription> {
        let scan = Scan::prefix(start.as_bytes().to_vec()).limit(SUGGESTIONS_MAX as u64).keys_only(true);
        let entries = self
            .runtime
            .block_on(async { self.client.bucket(bucket).scan(scan.read(ReadMode::Local)).await?.collect().await });
        let word = |key: &[u8]| match shell_word(key, "") {
            word if word.is_empty() => format!("\"{}\"", printable(key)),
            word => word,
        };
        entries.unwrap_or_default().iter().map(|entry| (word(&entry.key), None)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_word_may_have_several_lines() {
        for open in ["SET a \"b", "SET a 'b\nc", r#"SET a "b\""#] {
            assert!(has_open_quote(open), "{open}");
        }
        for closed in ["", "SET a \"b\"", "SET a 'b\nc'", "SET a it's", r#"SET a "b\"" c"#] {
            assert!(!has_open_quote(closed), "{closed}");
        }
    }
}
