//! An HTTP client with a single connection that sends exactly the bytes of a test.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use crate::support::server::{Server, TIMEOUT};

/// The first bytes of a gRPC client: the preface of HTTP/2 and empty settings.
pub(crate) const HTTP2_HELLO: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

pub(crate) struct Client {
    stream: BufReader<TcpStream>,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub status: u16,
    /// The values by their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The names as the server has spelled them.
    pub header_names: Vec<String>,
    pub body: Vec<u8>,
}

impl Client {
    pub(crate) fn connect(server: &Server) -> Client {
        Client::connect_to(server.address())
    }

    /// Connects to a node that may not be ready.
    pub(crate) fn connect_at_once(address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Client { stream: BufReader::new(stream) }
    }

    pub(crate) fn connect_to(address: SocketAddr) -> Client {
        let mut client = Client::connect_at_once(address);
        // A new cluster refuses newer operations until its nodes have agreed on the data format.
        let probe = "PATCH /v1/buckets/default/keys/none?ttl=1s";
        while client.request(probe, "if-match: *\r\n", "").status == 503 {
            std::thread::sleep(Duration::from_millis(5));
        }
        client
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.stream.get_mut().write_all(bytes).unwrap();
    }

    /// Sends a request, whose method and target are one string: `GET /health`.
    pub(crate) fn request(&mut self, line: &str, headers: &str, body: impl AsRef<[u8]>) -> Answer {
        let body = body.as_ref();
        let length = if body.is_empty() { String::new() } else { format!("content-length: {}\r\n", body.len()) };
        let head = format!("{line} HTTP/1.1\r\nhost: drey\r\n{headers}{length}\r\n");
        self.send(&[head.as_bytes(), body].concat());
        self.receive(!line.starts_with("HEAD"))
    }

    pub(crate) fn get(&mut self, target: &str) -> Answer {
        self.request(&format!("GET {target}"), "", "")
    }

    /// Reads the next response.
    pub(crate) fn receive(&mut self, has_body: bool) -> Answer {
        let mut line = || {
            let mut line = String::new();
            self.stream.read_line(&mut line).unwrap();
            line.trim_end().to_owned()
        };
        let first = line();
        let status = first.split(' ').nth(1).and_then(|status| status.parse().ok());
        let status = status.unwrap_or_else(|| panic!("not a response: {first:?}"));
        let spelled: Vec<(String, String)> = std::iter::from_fn(|| {
            let line = line();
            line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned()))
        })
        .collect();
        let header_names = spelled.iter().map(|(name, _)| name.clone()).collect();
        let headers = BTreeMap::from_iter(spelled.into_iter().map(|(name, value)| (name.to_lowercase(), value)));
        let length = headers.get("content-length").filter(|_| has_body && status != 304);
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        self.stream.read_exact(&mut body).unwrap();
        Answer { status, headers, header_names, body }
    }

    /// Reads until the server closes the connection.
    pub(crate) fn read_to_end(&mut self, text: &mut String) {
        self.stream.read_to_string(text).unwrap();
    }

    /// Returns whether the server has closed the connection.
    pub(crate) fn is_closed(&mut self) -> bool {
        matches!(self.stream.read(&mut [0]), Ok(0) | Err(_))
    }
}

impl Answer {
    /// Checks the status, and returns the body as JSON.
    #[track_caller]
    pub(crate) fn json(&self, status: u16) -> Value {
        let text = String::from_utf8_lossy(&self.body);
        assert_eq!(self.status, status, "{text}");
        assert_eq!(self.headers.get("content-type").map(String::as_str), Some("application/json"));
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Checks the status and the error code, and returns the message of the error.
    #[track_caller]
    pub(crate) fn error(&self, status: u16, code: &str) -> String {
        let json = self.json(status);
        assert_eq!(json["error"]["code"], code, "{json}");
        json["error"]["message"].as_str().unwrap().to_owned()
    }

    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }
}
