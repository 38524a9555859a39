//! `drey top`: shows the cluster live in a terminal.
//!
//! It sends its calls to one node, about once a second, and loads only the data that is visible. So
//! it costs the node little, and works over ssh from any machine that can reach one node.
//!
//! - [`mod@cluster`] and [`queries`] load data, and send it as [`Update`]s;
//! - [`app`] has the state: the data, the visible view, and what each key does;
//! - [`draw`] and [`views`] render the state with ratatui, which sends only the changes;
//! - [`terminal`] sets up the terminal, and restores it at the end.

mod app;
mod changes;
mod draw;
mod events;
mod json;
mod paint;
mod prompt;
mod queries;
mod table;
mod terminal;
mod theme;
mod value;
mod views;

use std::io;
use std::process::ExitCode;

use std::time::Duration;

use drey_client::Client;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::live::cluster::{self, ClusterUpdate};
use crate::{Exit, Failure, suggest_access};
use app::{App, Outcome};
use queries::{Query, QueryResult};
use terminal::{Input, Terminal};

/// How long `drey top` waits for a reply before it tries another node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The most updates that wait to be applied.
const UPDATES_WAITING_MAX: usize = 256;

/// How long updates are collected before the screen is drawn. After a key, it is drawn at once.
const DRAW_INTERVAL: Duration = Duration::from_millis(200);

/// How often the screen is drawn without updates, because it shows a clock.
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// New data for the screen.
#[derive(Debug)]
enum Update {
    Cluster(Box<ClusterUpdate>),
    /// The result of a view's query.
    Loaded(Query, QueryResult),
}

impl From<ClusterUpdate> for Update {
    fn from(update: ClusterUpdate) -> Update {
        Update::Cluster(Box::new(update))
    }
}

/// A task that is aborted when this is dropped.
struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Shows the cluster until the user quits.
///
/// # Errors
/// If there is no terminal, or it was closed.
async fn run(client: Client) -> io::Result<()> {
    let mut terminal = Terminal::open()?;
    let mut inputs = terminal::listen()?;
    let (sender, mut updates) = mpsc::channel(UPDATES_WAITING_MAX);
    let _cluster_task = AbortOnDrop(tokio::spawn(cluster::watch::<Update>(client.clone(), sender.clone())));
    let mut app = App::new();
    let mut _query_task: Option<AbortOnDrop> = None;
    let mut draw_at = Instant::now();
    loop {
        tokio::select! {
            biased;
            input = inputs.recv() => {
                match input {
                    None | Some(Input::End) => return Ok(()),
                    Some(Input::Resized) => terminal.clear()?,
                    Some(Input::Key(key)) if app.press(key) == Outcome::Quit => return Ok(()),
                    Some(Input::Key(_)) => {}
                }
                draw_at = Instant::now();
            }
            () = sleep_until(draw_at) => {
                terminal.draw(|frame| {
                    let area = frame.area();
                    if let Some(cursor) = draw::draw(&mut app, area, frame.buffer_mut()) {
                        frame.set_cursor_position(cursor);
                    }
                })?;
                draw_at = Instant::now() + CLOCK_INTERVAL;
            }
            Some(update) = updates.recv() => {
                app.apply(update);
                draw_at = draw_at.min(Instant::now() + DRAW_INTERVAL);
            }
        }
        if let Some(query) = app.next_query() {
            // Stop the previous query first, so that a node never serves both.
            _query_task = None;
            _query_task = Some(AbortOnDrop(tokio::spawn(queries::load(client.clone(), query, sender.clone()))));
        }
    }
}

/// Runs `drey top`.
pub(crate) async fn top(client: Client) -> Result<ExitCode, Failure> {
    let what = "cannot show the cluster";
    let client = client.with_timeout(ANSWER_TIMEOUT);
    // Report a wrong address or token before the screen is taken over.
    let next = |code| {
        suggest_access(code).unwrap_or("drey top --server HOST:PORT, with the address of a running node").to_owned()
    };
    client.status().await.map_err(|error| Failure::of_call(what, &error, next))?;
    let ended = run(client).await;
    ended.map_err(|error| Failure::new(Exit::Usage, what, error.to_string(), "drey stat, which needs no terminal"))?;
    Ok(ExitCode::SUCCESS)
}
