//! Spells the names of a response's headers as servers written in Go do, such as `X-Consul-Index`. Some clients of
//! Consul and etcd compare them letter by letter.
//!
//! hyper writes names in lower case, and its option for capitals applies to a whole connection, which may also carry
//! calls of REST. But for the sake of proxies, it can record the spelling of a request in a private extension, and
//! obeys that extension in any response. So this module lets hyper parse a request with the wanted spelling, in memory.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::pin::pin;
use std::task::{Context, Waker};

use drey_node::hyper_io::HyperIo;
use futures_lite::future;
use futures_lite::io::Cursor;
use http::{Extensions, HeaderMap, HeaderName, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;

use crate::events::ReplyBody;
use crate::hangup::Watched;

/// The start of the request, with the headers that hyper itself adds to responses. Its parser skips a length that
/// follows an encoding.
const REQUEST_START: &str =
    "PUT / HTTP/1.1\r\nContent-Length: 0\r\nTransfer-Encoding: chunked\r\nConnection: close\r\nDate: 0\r\n";

thread_local! {
    static SPELLING: RefCell<Spelling> = RefCell::default();
}

/// The spelling of all names that the responses of a thread have had. The program has only a few.
#[derive(Default)]
struct Spelling {
    names: Vec<HeaderName>,
    /// None until the first response.
    recorded: Option<Extensions>,
}

impl Spelling {
    fn covering(&mut self, headers: &HeaderMap) -> Extensions {
        for name in headers.keys() {
            if !self.names.contains(name) {
                self.names.push(name.clone());
                self.recorded = None;
            }
        }
        self.recorded.get_or_insert_with(|| record(&self.names)).clone()
    }
}

/// Lets each word in the name of each header begin with a capital. This only concerns HTTP/1.
pub(crate) fn capitalize_headers(response: &mut Response<ReplyBody>) {
    *response.extensions_mut() = SPELLING.with_borrow_mut(|spelling| spelling.covering(response.headers()));
}

/// Returns the extensions of a request that has these headers with capitals.
fn record(names: &[HeaderName]) -> Extensions {
    let mut text = REQUEST_START.to_owned();
    for name in names.iter().map(capitalized).filter(|name| !REQUEST_START.contains(&format!("\n{name}:"))) {
        text.push_str(&name);
        text.push_str(": 0\r\n");
    }
    text.push_str("\r\n");
    let recorded = Cell::new(Extensions::new());
    let service = service_fn(|request: Request<Incoming>| {
        recorded.set(request.into_parts().0.extensions);
        future::pending::<Result<Response<ReplyBody>, Infallible>>()
    });
    // With the stream type of real connections, the program needs no second copy of hyper's parser.
    let stream = HyperIo::new(Watched::new(Box::new(Cursor::new(text.into_bytes()))));
    let mut builder = http1::Builder::new();
    let connection = builder.header_read_timeout(None).preserve_header_case(true).serve_connection(stream, service);
    // The whole request is there, so the first poll parses it.
    let _ = pin!(connection).poll(&mut Context::from_waker(Waker::noop()));
    recorded.take()
}

fn capitalized(name: &HeaderName) -> String {
    let mut text = String::new();
    for letter in name.as_str().chars() {
        let begins_word = text.is_empty() || text.ends_with('-');
        text.push(if begins_word { letter.to_ascii_uppercase() } else { letter });
    }
    text
}
