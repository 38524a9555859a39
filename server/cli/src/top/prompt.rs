//! The prompt at the bottom of the screen, for the name of a view or for a filter.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::views::{NAMES, View};

/// The most characters that can be typed.
const CHARS_MAX: usize = 200;

/// The purpose of the prompt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PromptKind {
    /// `:` opens a view.
    View,
    /// `/` filters the rows.
    Filter,
}

/// The prompt, with the text that the user has typed so far.
#[derive(Clone, Debug)]
pub(super) struct Prompt {
    pub(super) kind: PromptKind,
    pub(super) text: String,
}

/// The effect of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PromptOutcome {
    /// The text may have changed.
    Edited,
    /// The user requests a completion.
    Complete,
    Submitted,
    Cancelled,
}

impl Prompt {
    pub(super) fn new(kind: PromptKind, text: String) -> Prompt {
        Prompt { kind, text }
    }

    /// Handles a key.
    pub(super) fn press(&mut self, key: KeyEvent) -> PromptOutcome {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Enter => return PromptOutcome::Submitted,
            KeyCode::Esc => return PromptOutcome::Cancelled,
            KeyCode::Char('c') if is_control => return PromptOutcome::Cancelled,
            KeyCode::Tab | KeyCode::Right => return PromptOutcome::Complete,
            // Like in vim, backspace in an empty prompt closes it.
            KeyCode::Backspace if self.text.is_empty() => return PromptOutcome::Cancelled,
            KeyCode::Backspace => drop(self.text.pop()),
            KeyCode::Char('u') if is_control => self.text.clear(),
            KeyCode::Char('w') if is_control => {
                let end = self.text.trim_end().rfind(' ').map_or(0, |space| space + 1);
                self.text.truncate(end);
            }
            KeyCode::Char(c) if !is_control && self.text.chars().count() < CHARS_MAX => self.text.push(c),
            _ => {}
        }
        PromptOutcome::Edited
    }

    /// Returns the possible completions, with descriptions.
    pub(super) fn completions(&self, buckets: &[String]) -> Vec<(String, &'static str)> {
        if self.kind == PromptKind::Filter {
            return Vec::new();
        }
        match self.text.split_once(' ') {
            None => {
                let names = NAMES.iter().filter(|(name, _)| name.starts_with(&self.text));
                names.map(|(name, shows)| ((*name).to_owned(), *shows)).collect()
            }
            Some(("keys", start)) => {
                let buckets = buckets.iter().filter(|bucket| bucket.starts_with(start.trim_start()));
                buckets.map(|bucket| (format!("keys {bucket}"), "")).collect()
            }
            Some(_) => Vec::new(),
        }
    }

    /// Extends the text to the common prefix of all completions.
    pub(super) fn complete(&mut self, buckets: &[String]) {
        let completions = self.completions(buckets);
        let Some((first, _)) = completions.first() else { return };
        let is_common = |end: &usize| {
            first.get(..*end).is_some_and(|start| completions.iter().all(|(text, _)| text.starts_with(start)))
        };
        let end = (0..=first.len()).rev().find(is_common).unwrap_or_default();
        if let Some(common) = first.get(..end).filter(|common| common.len() >= self.text.len()) {
            self.text = common.to_owned();
        }
        if self.text == "keys" {
            self.text.push(' ');
        }
    }
}

/// Returns the view with this name, which can be abbreviated. None means quit.
pub(super) fn view_of(text: &str) -> Result<Option<View>, String> {
    let (name, of) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
    if matches!(name, "q" | "q!" | "quit" | "exit") {
        return Ok(None);
    }
    let found = NAMES.iter().find(|(known, _)| !name.is_empty() && known.starts_with(name));
    let bucket = || if of.is_empty() { "default" } else { of.trim() }.to_owned();
    let view = match found.map(|(name, _)| *name) {
        Some("nodes") => View::Nodes,
        Some("groups") => View::Groups,
        Some("buckets") => View::Buckets,
        Some("keys") => View::Keys(bucket()),
        Some("largest") => View::Largest(bucket()),
        Some("findings") => View::Findings,
        Some("slow") => View::Slowest,
        Some("hot") => View::BusyKeys,
        Some("clients") => View::BusyClients,
        Some("stats") => View::Statistics,
        Some("logs") => View::Logs,
        Some("calls") => View::Calls,
        Some("help") => View::Help,
        _ => return Err(format!("there is no view {name:?}: press Tab to see all")),
    };
    Ok(Some(view))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed_up_to_the_first_difference() {
        let buckets = ["users".to_owned(), "users-old".to_owned()];
        let completed = |text: &str| {
            let mut prompt = Prompt::new(PromptKind::View, text.to_owned());
            prompt.complete(&buckets);
            prompt.text
        };
        let texts = ["", "n", "ke", "keys u", "keys users-", "x", "nodes x"].map(completed);
        assert_eq!(texts, ["", "nodes", "keys ", "keys users", "keys users-old", "x", "nodes x"]);
    }

    #[test]
    fn names_of_views_can_be_abbreviated() {
        assert_eq!(view_of("g"), Ok(Some(View::Groups)));
        assert_eq!(view_of(" keys  users "), Ok(Some(View::Keys("users".to_owned()))));
        assert_eq!(view_of("q"), Ok(None));
        assert!(view_of("").is_err() && view_of("nodess").is_err());
    }

    #[test]
    fn a_text_is_edited_as_in_a_shell() {
        let mut prompt = Prompt::new(PromptKind::Filter, "one two".to_owned());
        let control = |c| KeyEvent::new(KeyCode::Char(c), KeyModifiers::CONTROL);
        assert_eq!(prompt.press(control('w')), PromptOutcome::Edited);
        assert_eq!(prompt.text, "one ");
        prompt.press(control('u'));
        assert_eq!(prompt.press(KeyEvent::from(KeyCode::Backspace)), PromptOutcome::Cancelled);
    }
}
