//! Makes requests to S3 for threads that wait: with a timeout that fits their size, with retries, and in the form
//! that the server takes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use drey_core::shipping::ObjectError;
use object_store::aws::AmazonS3;
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use tokio::runtime::{Builder, Handle};

use super::errors::{explain, is_unsupported};
use super::settings::Settings;
use crate::locked;
use crate::store::ON_OUTAGE;

/// How often the files with the credentials are read again.
const READ_AGAIN: Duration = Duration::from_secs(1);
/// The timeout of a request without content.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// The slowest transfer that gets no timeout, about 0.5 Mbit/s. Several transfers share a link.
const BYTES_PER_S_MIN: u64 = 64 << 10;
/// How long a command waits for a store that has answered before, and for one whose address may be wrong.
const OUTAGE_MAX: Duration = Duration::from_secs(600);
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(15);
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(8);

static HAS_ANSWERED: AtomicBool = AtomicBool::new(false);

/// Another form of a request, which some servers need.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quirk {
    /// A bucket with Object Lock refuses a put without a checksum, and some servers refuse one with it.
    Checksums,
    /// The server has no conditional puts.
    NoConditions,
    /// The server has no request that deletes several objects.
    SingleDeletes,
}

impl Quirk {
    /// Returns the setting of object_store, and its value.
    fn setting(self) -> (&'static str, &'static str) {
        match self {
            Quirk::Checksums => ("checksum_algorithm", "sha256"),
            Quirk::NoConditions => ("conditional_put", "disabled"),
            Quirk::SingleDeletes => ("disable_bulk_delete", "true"),
        }
    }
}

pub(super) struct Client {
    bucket: String,
    read_settings: Box<dyn Fn() -> Result<Settings, String> + Send + Sync>,
    /// Those with which a refused request has succeeded.
    quirks: Mutex<BTreeSet<Quirk>>,
    connection: Mutex<Option<Connection>>,
}

struct Connection {
    s3: AmazonS3,
    settings: Settings,
    quirks: BTreeSet<Quirk>,
    read_at: Instant,
}

/// Limits the time of a request, or of a part of one, that transfers so many bytes.
pub(super) async fn within<T>(
    bytes: u64,
    request: impl Future<Output = object_store::Result<T>>,
) -> object_store::Result<T> {
    let answer = tokio::time::timeout(TIMEOUT_MIN + Duration::from_secs(bytes / BYTES_PER_S_MIN), request).await;
    answer.map_err(|elapsed| object_store::Error::Generic {
        store: "S3",
        source: Box::new(HttpError::new(HttpErrorKind::Timeout, elapsed)),
    })?
}

impl Client {
    pub(super) fn new(
        bucket: &str,
        read: impl Fn() -> Result<Settings, String> + Send + Sync + 'static,
    ) -> Arc<Client> {
        Arc::new(Client {
            bucket: bucket.to_owned(),
            read_settings: Box::new(read),
            quirks: Mutex::default(),
            connection: Mutex::default(),
        })
    }

    pub(super) fn head(&self, name: &str, key: Path) -> Result<ObjectMeta, ObjectError> {
        self.request(name, &[], key, |s3, key| async move { within(0, s3.head(&key)).await })
    }

    /// Waits for a request about an object or a folder of this name. If the server refuses its form, it is tried with
    /// each combination of `quirks`. Each attempt gets a copy of `input`.
    pub(super) fn request<I: Clone, T: Send + 'static, F>(
        &self,
        name: &str,
        quirks: &[Quirk],
        input: I,
        request: impl Fn(AmazonS3, I) -> F,
    ) -> Result<T, ObjectError>
    where
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let attempt = |form: &BTreeSet<Quirk>| {
            let (sender, answer) = mpsc::channel();
            let request = request(self.connect(form)?, input.clone());
            runtime()?.spawn(async move { drop(sender.send(request.await)) });
            answer.recv().map_err(|_| ObjectError::Failed("the client of S3 has panicked".to_owned()))
        };
        with_retries(|| {
            let mut refusal = None;
            for form in self.forms(quirks) {
                match attempt(&form)? {
                    Ok(answer) => {
                        locked(&self.quirks).extend(form);
                        return Ok(answer);
                    }
                    Err(error) if is_unsupported(&error) => refusal = refusal.or(Some(error)),
                    Err(error) => return Err(explain(&error, &self.bucket, name)),
                }
            }
            Err(explain(&refusal.expect("there is at least one form"), &self.bucket, name))
        })
    }

    /// Returns the known quirks, and then these with each combination of further ones.
    fn forms(&self, further: &[Quirk]) -> Vec<BTreeSet<Quirk>> {
        let known = locked(&self.quirks).clone();
        further.iter().filter(|quirk| !known.contains(quirk)).fold(vec![known.clone()], |forms, quirk| {
            let with_it = forms.iter().map(|form| form.iter().chain([quirk]).copied().collect());
            forms.iter().cloned().chain(with_it).collect()
        })
    }

    /// Returns a client with the present credentials.
    fn connect(&self, quirks: &BTreeSet<Quirk>) -> Result<AmazonS3, ObjectError> {
        let mut known = locked(&self.connection);
        if let Some(known) = known.as_ref().filter(|it| it.quirks == *quirks && it.read_at.elapsed() < READ_AGAIN) {
            return Ok(known.s3.clone());
        }
        let mut settings = (self.read_settings)().map_err(ObjectError::Failed)?;
        let added = quirks.iter().map(|quirk| quirk.setting());
        settings.values.extend(added.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let s3 = match known.take() {
            Some(known) if known.settings == settings => known.s3,
            _ => settings.connect(&self.bucket).map_err(ObjectError::Failed)?,
        };
        *known = Some(Connection { s3: s3.clone(), settings, quirks: quirks.clone(), read_at: Instant::now() });
        Ok(s3)
    }
}

/// Repeats a command's request during an outage. object_store itself only bridges a second or two.
fn with_retries<T>(attempt: impl Fn() -> Result<T, ObjectError>) -> Result<T, ObjectError> {
    let began = Instant::now();
    let mut backoff = BACKOFF_MIN;
    loop {
        let answer = attempt();
        let has_answered = HAS_ANSWERED.fetch_or(answer.is_ok(), Ordering::Relaxed);
        let may_wait = began.elapsed() < if has_answered { OUTAGE_MAX } else { FIRST_ANSWER_WITHIN };
        match (&answer, ON_OUTAGE.get()) {
            (Err(error @ ObjectError::Unavailable(_)), Some(report)) if may_wait => {
                if backoff == BACKOFF_MIN {
                    report(error);
                }
            }
            _ => return answer,
        }
        thread::sleep(backoff);
        backoff = BACKOFF_MAX.min(2 * backoff);
    }
}

/// Returns the runtime of all requests. Its thread begins with the first one.
fn runtime() -> Result<&'static Handle, ObjectError> {
    static RUNTIME: OnceLock<Handle> = OnceLock::new();
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime);
    }
    let start = || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        thread::Builder::new()
            .name("drey-s3".to_owned())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        std::io::Result::Ok(handle)
    };
    let started = start().map_err(|error| ObjectError::Failed(format!("cannot start a thread: {error}")))?;
    Ok(RUNTIME.get_or_init(|| started))
}
