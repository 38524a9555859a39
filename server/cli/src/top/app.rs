//! The state of `drey top`: its data, the open views, and what each key does. This module uses
//! neither the terminal nor the network.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use drey_client::Code;
use drey_client::proto::{Bucket, CallsResponse, KeySize};

use super::Update;
use super::events::{Event, Events};
use super::prompt::{self, Prompt, PromptKind, PromptOutcome};
use super::queries::{KEYS_MAX, KEYS_STEP, Keys, OpenedKey, Query, QueryResult};
use super::table::{Step, TableState};
use super::value::ValueFormat;
use super::views::{Content, Page, View};
use crate::live::cluster::Cluster;

/// The most views in the history that Esc goes back through.
const PAGES_MAX: usize = 50;

/// More keys are loaded when the selection is this close to the last one.
const NEAR_END: usize = 50;

/// The state of the program.
pub(super) struct App {
    pub(super) cluster: Cluster,
    /// None if they are not loaded yet. They are kept when the view changes, to complete names of
    /// buckets.
    pub(super) buckets: Option<Vec<Bucket>>,
    pub(super) keys: Option<Keys>,
    pub(super) value: Option<Option<OpenedKey>>,
    pub(super) events: Events,
    pub(super) load: Option<CallsResponse>,
    pub(super) largest: Option<Vec<KeySize>>,
    /// The event that the details view describes. It may have been dropped from `events` meanwhile.
    pub(super) opened: Option<Event>,
    /// Why the data of the visible view cannot be loaded.
    pub(super) load_error: Option<String>,
    pub(super) prompt: Option<Prompt>,
    /// A message about the last input, shown until the next key.
    pub(super) notice: Option<String>,
    /// The history of views. It is never empty, and the last one is visible.
    pages: Vec<Page>,
    /// The current query.
    query: Query,
    /// The width of the terminal.
    pub(super) width: u16,
}

/// Whether the program continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Continue,
    Quit,
}

impl App {
    pub(super) fn new() -> App {
        App {
            cluster: Cluster::default(),
            buckets: None,
            keys: None,
            value: None,
            events: Events::default(),
            load: None,
            largest: None,
            opened: None,
            load_error: None,
            prompt: None,
            notice: None,
            pages: vec![Page::new(View::Nodes)],
            query: Query::Nothing,
            width: 80,
        }
    }

    /// The visible page.
    pub(super) fn page(&self) -> &Page {
        self.pages.last().expect("there is always one")
    }

    fn page_mut(&mut self) -> &mut Page {
        self.pages.last_mut().expect("there is always one")
    }

    pub(super) fn table_state_mut(&mut self) -> &mut TableState {
        &mut self.page_mut().table_state
    }

    /// Returns the query of the visible view if it has changed since the last call.
    pub(super) fn next_query(&mut self) -> Option<Query> {
        let query = match self.page().query() {
            // Load the buckets in any view, because their names are completed in the prompt.
            Query::Nothing if self.buckets.is_none() => Query::Buckets,
            query => query,
        };
        if query == self.query {
            return None;
        }
        match (&query, &self.query) {
            // Keep the data if only the number of keys has changed.
            (Query::Keys { bucket, prefix, .. }, Query::Keys { bucket: before, prefix: same, .. })
                if bucket == before && prefix == same => {}
            _ => {
                self.keys = None;
                self.value = None;
                self.largest = None;
                self.events = Events::default();
            }
        }
        self.load_error = None;
        self.query = query.clone();
        Some(query)
    }

    /// Applies new data.
    pub(super) fn apply(&mut self, update: Update) {
        let (query, loaded) = match update {
            Update::Cluster(update) => return self.cluster.apply(*update),
            Update::Loaded(query, loaded) => (query, loaded),
        };
        if query != self.query {
            return;
        }
        self.load_error = None;
        match loaded {
            QueryResult::Buckets(buckets) => self.buckets = Some(buckets),
            QueryResult::Keys(keys) => self.keys = Some(keys),
            QueryResult::Load(load) => self.load = Some(load),
            QueryResult::Largest(keys) => self.largest = Some(keys),
            QueryResult::Value(value) => self.value = Some(value.map(|entry| *entry)),
            QueryResult::Events(update) => self.events.add(update, !self.page().table_state.follows),
            QueryResult::Failed(error) if error.code == Code::BucketNotFound => {
                self.load_error = Some(error.message);
                self.keys = Some(Keys::default());
            }
            // The visible view may not need the result of this query.
            QueryResult::Failed(error) if self.page().query() == query => self.load_error = Some(error.message),
            QueryResult::Failed(_) => {}
        }
    }

    /// Handles a key.
    pub(super) fn press(&mut self, key: KeyEvent) -> Outcome {
        self.notice = None;
        if self.prompt.is_some() {
            return self.type_key(key);
        }
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return Outcome::Quit,
            KeyCode::Char('q') => return Outcome::Quit,
            KeyCode::Char('b') if is_control => self.go(Step::Pages(-1)),
            KeyCode::Char('f') if is_control => self.go(Step::Pages(1)),
            KeyCode::Up | KeyCode::Char('k') => self.go(Step::Lines(-1)),
            KeyCode::Down | KeyCode::Char('j') => self.go(Step::Lines(1)),
            KeyCode::PageUp => self.go(Step::Pages(-1)),
            KeyCode::PageDown | KeyCode::Char(' ') => self.go(Step::Pages(1)),
            KeyCode::Home | KeyCode::Char('g') => self.go(Step::First),
            KeyCode::End | KeyCode::Char('G') => self.go(Step::Last),
            KeyCode::Esc | KeyCode::Backspace => self.go_back(),
            KeyCode::Enter => self.open(Page::open),
            KeyCode::Char('d') => self.open(Page::describe),
            KeyCode::Char(':') => self.prompt = Some(Prompt::new(PromptKind::View, String::new())),
            KeyCode::Char('/') => {
                if self.has_rows() {
                    self.prompt = Some(Prompt::new(PromptKind::Filter, self.page().filter.clone()));
                } else {
                    self.notice = Some("only tables can be filtered".to_owned());
                }
            }
            KeyCode::Char('?') | KeyCode::F(1) => self.show(View::Help),
            KeyCode::Char('s') => {
                if let Content::Table(table) = self.content() {
                    self.table_state_mut().sort_by_next(&table);
                }
            }
            KeyCode::Char('S') => self.table_state_mut().reverse(),
            KeyCode::Char('v') => self.change_value_format(),
            _ => {}
        }
        Outcome::Continue
    }

    fn content(&self) -> Content {
        self.page().content(self, self.width)
    }

    fn has_rows(&self) -> bool {
        matches!(self.content(), Content::Table(_))
    }

    fn go(&mut self, step: Step) {
        match self.content() {
            Content::Table(table) => {
                self.table_state_mut().go(step, &table.rows);
                self.load_more(table.rows.len());
            }
            Content::Lines(lines) => self.table_state_mut().scroll_text(step, lines.len()),
            Content::Charts => {}
        }
    }

    /// Loads more keys when the selection gets close to the end of the list.
    fn load_more(&mut self, rows: usize) {
        let has_more = self.keys.as_ref().is_some_and(|keys| keys.more);
        let page = self.page_mut();
        if has_more && matches!(page.view, View::Keys(_)) && page.table_state.is_near_end(rows, NEAR_END) {
            page.count = (page.count.min(rows as u64) + KEYS_STEP).min(KEYS_MAX);
        }
    }

    fn go_back(&mut self) {
        if !self.page().filter.is_empty() {
            self.page_mut().filter.clear();
        } else if self.pages.len() > 1 {
            self.pages.pop();
        }
    }

    fn open(&mut self, view: impl Fn(&Page, &bytes::Bytes) -> Option<View>) {
        let Content::Table(table) = self.content() else { return };
        let page = self.page();
        let Some(row) = page.table_state.row(&table.rows) else { return };
        if let Some(view) = view(page, &row.id) {
            self.opened = self.events.get(&row.id).cloned();
            self.show(view);
        }
    }

    fn show(&mut self, view: View) {
        if self.page().view == view {
            return;
        }
        if self.pages.len() == PAGES_MAX {
            self.pages.remove(0);
        }
        self.pages.push(Page::new(view));
    }

    fn change_value_format(&mut self) {
        if let (View::Value(..), Some(Some(key))) = (&self.page().view, &self.value) {
            let value_format = self.page().value_format.unwrap_or_else(|| ValueFormat::detect(&key.entry.value)).next();
            self.page_mut().value_format = Some(value_format);
        }
    }

    /// Returns the names of all buckets, for completion.
    pub(super) fn bucket_names(&self) -> Vec<String> {
        self.buckets.iter().flatten().map(|bucket| bucket.name.clone()).collect()
    }

    fn type_key(&mut self, key: KeyEvent) -> Outcome {
        let Some(mut prompt) = self.prompt.take() else { return Outcome::Continue };
        let typed = prompt.press(key);
        if typed == PromptOutcome::Complete {
            prompt.complete(&self.bucket_names());
        }
        // Apply the filter while it is typed.
        if prompt.kind == PromptKind::Filter {
            let filter = if typed == PromptOutcome::Cancelled { String::new() } else { prompt.text.clone() };
            let page = self.page_mut();
            if page.filter != filter {
                page.count = KEYS_STEP;
                page.filter = filter;
                // The old selection has no meaning in other rows. Logs and calls stay at their
                // position.
                if !matches!(page.view, View::Logs | View::Calls) {
                    page.table_state.go_to_start();
                }
            }
        }
        match typed {
            PromptOutcome::Edited | PromptOutcome::Complete => self.prompt = Some(prompt),
            PromptOutcome::Submitted if prompt.kind == PromptKind::View && !prompt.text.is_empty() => {
                match prompt::view_of(&prompt.text) {
                    Ok(Some(view)) => self.show(view),
                    Ok(None) => return Outcome::Quit,
                    Err(why) => self.notice = Some(why),
                }
            }
            PromptOutcome::Submitted | PromptOutcome::Cancelled => {}
        }
        Outcome::Continue
    }
}

#[cfg(test)]
mod tests {
    use drey_client::proto::{Member, StatusResponse};

    use super::*;
    use crate::live::cluster::ClusterUpdate;

    fn app() -> App {
        let member = |name: &str| Member { name: name.to_owned(), reachable: true, ..Member::default() };
        let status = StatusResponse { members: vec![member("n1"), member("n2")], ..StatusResponse::default() };
        let mut app = App::new();
        app.apply(ClusterUpdate::Status(Ok(status)).into());
        app
    }

    fn press(app: &mut App, keys: &str) {
        for key in keys.chars() {
            let code = match key {
                '\n' => KeyCode::Enter,
                '\x1b' => KeyCode::Esc,
                '\t' => KeyCode::Tab,
                key => KeyCode::Char(key),
            };
            assert_eq!(app.press(KeyEvent::from(code)), Outcome::Continue);
        }
    }

    #[test]
    fn enter_opens_and_escape_goes_back() {
        let mut app = app();
        press(&mut app, "j\n");
        assert_eq!(app.page().title(), "node n2");
        press(&mut app, ":buc\t\n");
        assert_eq!(app.page().title(), "buckets");
        assert_eq!(app.next_query(), Some(Query::Buckets));
        assert_eq!(app.next_query(), None);
        press(&mut app, "\x1b\x1b\x1b\x1b");
        assert_eq!(app.page().title(), "nodes");
    }

    #[test]
    fn a_filter_applies_while_it_is_typed_and_escape_removes_it() {
        let mut app = app();
        let rows = |app: &App| match app.content() {
            Content::Table(table) => table.rows.len(),
            _ => panic!("nodes are rows"),
        };
        press(&mut app, "/n2");
        assert_eq!(rows(&app), 1);
        press(&mut app, "\n");
        assert_eq!(rows(&app), 1);
        press(&mut app, "\x1b");
        assert_eq!((rows(&app), app.page().title()), (2, "nodes".to_owned()));
    }

    #[test]
    fn results_of_an_earlier_query_are_ignored() {
        let mut app = app();
        press(&mut app, ":keys users\n");
        let first = app.next_query().unwrap();
        press(&mut app, ":keys orders\n");
        app.next_query().unwrap();
        app.apply(Update::Loaded(first, QueryResult::Keys(Keys::default())));
        assert!(app.keys.is_none());
        press(&mut app, ":nothing\n");
        assert!(app.notice.is_some());
    }
}
