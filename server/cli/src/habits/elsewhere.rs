//! Looks in the buckets of other stores' clients for the keys that a command has not found in the bucket `default`.
//!
//! The search reads at most one key of each bucket, from the node's own copy and without its value. It ignores all
//! errors, and ends after a part of the command's timeout. A caller with an identity first asks which buckets it may
//! see, so that the others leave no denied calls in the audit log.

use std::time::Duration;

use bytes::Bytes;
use drey_client::proto::KeyRange;
use drey_client::{Client, Credentials, Error, ReadMode, Scan};
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::homes::{self, CONSUL, DEFAULT, ETCD};
use crate::Context;
use crate::output::note::{self, Note};
use crate::output::shell_word;

/// A search may take the command's timeout divided by this number.
const TIMEOUT_DIVISOR: u32 = 5;
/// The beginnings of the names of all [`homes`].
const HOME_PREFIXES: [&str; 3] = [ETCD, CONSUL, "db"];
/// The most buckets that a search reads for a caller who may not use the bucket `default`.
const GRANTED_BUCKETS_MAX: usize = 16;
/// The most buckets that a note names.
const NAMED_BUCKETS_MAX: usize = 3;
/// The pauses between the searches of a watch that has seen no change yet.
const WATCH_PAUSES_S: [u64; 9] = [0, 1, 2, 4, 8, 16, 32, 64, 128];

/// The keys that a command is about.
#[derive(Clone, PartialEq)]
pub(crate) enum Sought {
    Key(Bytes),
    Range { range: KeyRange, glob: Option<Bytes> },
}

impl Sought {
    pub(crate) fn range(range: KeyRange) -> Sought {
        Sought::Range { range, glob: None }
    }

    /// Returns the keys with a prefix, which may be empty.
    pub(crate) fn prefix(prefix: Bytes) -> Sought {
        Sought::range(if prefix.is_empty() { KeyRange::default() } else { KeyRange::with_prefix(prefix) })
    }

    /// Returns the keys as `consul kv` reads them: without a slash at the beginning.
    fn for_consul(&self) -> Sought {
        let without_slash = |key: &Bytes| key.slice(usize::from(key.starts_with(b"/"))..);
        match self {
            Sought::Key(key) => Sought::Key(without_slash(key)),
            Sought::Range { range, glob } => {
                let range = KeyRange { prefix: range.prefix.as_ref().map(without_slash), ..range.clone() };
                Sought::Range { range, glob: glob.clone() }
            }
        }
    }

    /// Returns the arguments that select these keys, each after a space.
    pub(crate) fn arguments(&self) -> String {
        let (range, glob) = match self {
            Sought::Key(key) => return format!(" {}", shell_word(key, "KEY")),
            Sought::Range { range, glob } => (range, glob),
        };
        let options =
            [("--prefix", &range.prefix), ("--start", &range.start), ("--end", &range.end), ("--match", glob)];
        let given = options.into_iter().filter_map(|(option, value)| Some((option, value.as_ref()?)));
        given.map(|(option, value)| format!(" {option} {}", shell_word(value, "KEY"))).collect::<Vec<_>>().concat()
    }

    /// Returns whether a bucket has one of the keys. A pattern is tried only on the first page of the bucket.
    async fn is_in(&self, client: &Client, bucket: &str) -> Result<bool, Error> {
        let scan = match self.clone() {
            Sought::Key(key) => Scan::range(KeyRange::between(key.clone(), [&key[..], b"\0"].concat())),
            Sought::Range { range, glob: None } => Scan::range(range),
            Sought::Range { range, glob: Some(glob) } => Scan::range(range).matching(glob),
        };
        let mut chunks = client.bucket(bucket).scan(scan.limit(1).keys_only(true).read(ReadMode::Local)).await?;
        Ok(chunks.next_chunk().await?.is_some_and(|chunk| !chunk.entries.is_empty()))
    }
}

/// Where a search looks.
#[derive(Clone, Copy)]
enum Places {
    /// The buckets of etcd's and Consul's clients, and the databases of Redis.
    Homes,
    /// Only the first two, because the databases of Redis often have equal keys.
    EtcdAndConsul,
    /// Each bucket that the caller may see. Its grants decide which one the other stores' clients use.
    Granted,
}

/// A search for keys in other buckets.
pub(crate) struct Search {
    client: Client,
    /// Whether grants may limit the caller.
    has_identity: bool,
    connection_options: String,
    /// The command to suggest. `{}` stands for the bucket and the keys.
    command: &'static str,
    sought: Sought,
}

impl Search {
    /// `command` is the one to suggest, with `{}` in place of the bucket and the keys.
    pub(crate) fn new(context: &Context, command: &'static str, sought: Sought) -> Search {
        let has_certificates = matches!(context.login.credentials, Some(Credentials::Certificates(_)));
        Search {
            client: context.client.clone(),
            has_identity: context.login.token.is_some() || has_certificates,
            connection_options: context.connection_options.clone(),
            command,
            sought,
        }
    }

    /// Returns the note for a command that has found nothing in this bucket.
    pub(crate) async fn after_miss(self, bucket: &str) -> Option<Note> {
        if bucket != DEFAULT {
            return None;
        }
        self.within_time(self.note(Places::Homes)).await
    }

    /// Returns the note for a command that this bucket has denied.
    pub(crate) async fn after_denial(self, bucket: &str) -> Option<Note> {
        if bucket != DEFAULT {
            return None;
        }
        self.within_time(self.note(Places::Granted)).await
    }

    /// Returns the note for a write to the bucket `default` that may be meant for etcd's or Consul's clients. A list
    /// of buckets costs more than a write, so a caller with an identity gets no note.
    pub(crate) async fn after_write(self) -> Option<Note> {
        if self.has_identity {
            return None;
        }
        self.within_time(self.note(Places::EtcdAndConsul)).await
    }

    /// Reports a note as soon as only other buckets have the keys that a watch of this bucket waits for. The
    /// search ends when the result is dropped.
    pub(crate) fn beside_watch(self, bucket: &str) -> Option<Running> {
        if bucket != DEFAULT {
            return None;
        }
        let search = async move {
            for pause_s in WATCH_PAUSES_S {
                sleep(Duration::from_secs(pause_s)).await;
                let Some(found) = self.within_time(self.note(Places::Homes)).await else { continue };
                if self.sought.is_in(&self.client, DEFAULT).await.is_ok_and(|has_keys| !has_keys) {
                    note::report(Some(found));
                }
                return;
            }
        };
        Some(Running(tokio::spawn(search)))
    }

    /// Returns whether a bucket has one of the keys, if the bucket exists and the caller may read it.
    pub(crate) async fn finds_in(self, bucket: &str) -> Option<bool> {
        let look = async {
            if self.has_identity && !self.visible(bucket).await.iter().any(|name| name == bucket) {
                return None;
            }
            self.sought.is_in(&self.client, bucket).await.ok()
        };
        self.within_time(look).await
    }

    fn within_time<T, F: Future<Output = Option<T>>>(&self, search: F) -> impl Future<Output = Option<T>> + use<T, F> {
        let limited = timeout(self.client.timeout() / TIMEOUT_DIVISOR, Box::pin(search));
        async { limited.await.ok().flatten() }
    }

    /// Returns the buckets with a prefix that the caller may see.
    async fn visible(&self, prefix: &str) -> Vec<String> {
        let listed = self.client.list_buckets(prefix).await.unwrap_or_default();
        listed.into_iter().map(|bucket| bucket.name).collect()
    }

    async fn buckets(&self, places: Places) -> Vec<String> {
        match places {
            Places::EtcdAndConsul => vec![ETCD.to_owned(), CONSUL.to_owned()],
            Places::Homes if self.has_identity => {
                let visible = join_all(HOME_PREFIXES.map(|prefix| self.visible(prefix))).await.concat();
                homes::all().into_iter().filter(|home| visible.contains(home)).collect()
            }
            Places::Homes => homes::all(),
            Places::Granted => {
                let others = self.visible("").await.into_iter().filter(|name| name != DEFAULT);
                others.take(GRANTED_BUCKETS_MAX).collect()
            }
        }
    }

    /// Returns the keys as they are named in a bucket, if it has one of them.
    async fn look_in(&self, bucket: &str) -> Option<Sought> {
        if self.sought.is_in(&self.client, bucket).await.ok()? {
            return Some(self.sought.clone());
        }
        let sought = self.sought.for_consul();
        if bucket != CONSUL || sought == self.sought {
            return None;
        }
        sought.is_in(&self.client, bucket).await.ok()?.then_some(sought)
    }

    async fn note(&self, places: Places) -> Option<Note> {
        let buckets = self.buckets(places).await;
        let results = join_all(buckets.iter().map(|bucket| self.look_in(bucket))).await;
        let found = buckets.iter().zip(results).filter_map(|(bucket, sought)| Some((bucket, sought?)));
        let found: Vec<_> = found.take(NAMED_BUCKETS_MAX).collect();
        let verb = match found.len() {
            0 => return None,
            1 => "has",
            _ => "have",
        };
        let names = found.iter().map(|(bucket, _)| homes::describe(bucket)).collect::<Vec<_>>().join(" and ");
        let keys = if matches!(self.sought, Sought::Key(_)) { "this key" } else { "such keys" };
        let mut note = Note::new(format!("the command uses bucket `{DEFAULT}`, but {names} {verb} {keys}"));
        for (bucket, sought) in found {
            let place = shell_word(bucket.as_bytes(), "BUCKET") + &sought.arguments();
            note = note.suggest(format!("drey {}{}", self.command.replace("{}", &place), self.connection_options));
        }
        Some(note)
    }
}

/// A search that runs beside its command.
pub(crate) struct Running(JoinHandle<()>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}
