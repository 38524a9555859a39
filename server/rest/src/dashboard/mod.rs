//! The dashboard: a web page that shows the cluster and its data, and lets users change both.
//!
//! It is plain HTML, CSS and JavaScript without a build step, and is compiled into the program. The
//! page uses only the public [REST](crate) interface. `main.js` is the entry point, `parts/`
//! has the code that the views share, and each view has a folder. [`page`] lists them.

mod page;

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::HeaderValue;
use xxhash_rust::xxh3::xxh3_64;

/// The path of the page itself.
pub(crate) const PAGE: &str = "index.html";

/// A file of the dashboard, with the headers of its response.
#[derive(Debug)]
pub(crate) struct File {
    pub(crate) content_type: HeaderValue,
    pub(crate) plain: Representation,
    /// Compressed with gzip. None if the compression failed; then browsers get the plain file.
    pub(crate) compressed: Option<Representation>,
}

/// The bytes of a file, plain or compressed.
#[derive(Debug)]
pub(crate) struct Representation {
    pub(crate) bytes: Bytes,
    /// A hash of the bytes.
    pub(crate) entity_tag: HeaderValue,
}

/// All files by path. They are compressed at the first request, which takes a few milliseconds.
static FILES: LazyLock<BTreeMap<&str, File>> = LazyLock::new(|| {
    let files = [(PAGE, page::text()), ("icon.svg", include_str!("icon.svg").to_owned())];
    let modules = page::MODULES.iter().map(|(path, text)| (*path, (*text).to_owned()));
    files.into_iter().chain(modules).map(|(path, text)| (path, File::new(path, text))).collect()
});

/// Returns the content security policy of the page.
pub(crate) fn policy() -> &'static HeaderValue {
    &page::POLICY
}

/// Returns the file with this path.
pub(crate) fn file(path: &str) -> Option<&'static File> {
    FILES.get(path)
}

impl File {
    fn new(path: &str, text: String) -> File {
        let content_type = match path.rsplit_once('.') {
            Some((_, "html")) => "text/html; charset=utf-8",
            Some((_, "js")) => "text/javascript; charset=utf-8",
            _ => "image/svg+xml",
        };
        File {
            content_type: HeaderValue::from_static(content_type),
            compressed: compress(text.as_bytes()).ok().map(Representation::new),
            plain: Representation::new(text.into_bytes()),
        }
    }
}

impl Representation {
    fn new(bytes: Vec<u8>) -> Representation {
        let tag = Bytes::from(format!("\"{:016x}\"", xxh3_64(&bytes)));
        Representation {
            bytes: bytes.into(),
            entity_tag: HeaderValue::from_maybe_shared(tag).expect("digits in quotes"),
        }
    }
}

fn compress(source: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(source)?;
    encoder.finish()
}
