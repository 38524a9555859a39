//! The node that gets the inputs, and clients that send it any bytes.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use percent_encoding::percent_decode;

/// How long a client waits for a node that does not answer.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How much of a response is kept.
const KEPT_BYTES_MAX: u64 = 1 << 20;

/// A tenant of a node. The names of all its buckets begin with `bucket`.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub address: String,
    pub token: Option<String>,
    pub bucket: String,
}

/// How a call has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Served,
    /// With this error.
    Refused(String),
    /// Without an answer, for this reason.
    Broken(String),
}

type Attempt<T> = Result<T, Box<dyn std::error::Error>>;

impl Outcome {
    /// Fails unless the call was served.
    #[track_caller]
    pub(crate) fn expect_served(self) {
        assert_eq!(self, Outcome::Served);
    }
}

impl Target {
    pub(crate) fn history_bucket(&self) -> String {
        format!("{}-history", self.bucket)
    }

    /// Returns the bucket behind etcd's API.
    pub(crate) fn keyspace(&self) -> String {
        format!("{}-etcd", self.bucket)
    }

    /// Makes a gRPC call. A stream counts as served after `enough_bytes` of its response.
    pub(crate) fn grpc(&self, path: &str, messages: &[Vec<u8>], enough_bytes: usize) -> Outcome {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let call = async { tokio::time::timeout(TIMEOUT, self.try_grpc(path, messages, enough_bytes)).await? };
        runtime.block_on(call).unwrap_or_else(|error| Outcome::Broken(error.to_string()))
    }

    async fn try_grpc(&self, path: &str, messages: &[Vec<u8>], enough_bytes: usize) -> Attempt<Outcome> {
        let socket = tokio::net::TcpStream::connect(&self.address).await?;
        socket.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(4 << 20).initial_connection_window_size(4 << 20).max_frame_size(1 << 20);
        let (mut client, connection) = builder.handshake(socket).await?;
        tokio::spawn(connection);
        let request = http::Request::post(format!("http://{}{path}", self.address))
            .header("content-type", "application/grpc")
            .header("grpc-timeout", format!("{}S", TIMEOUT.as_secs()));
        let request = self.headers().fold(request, |request, (name, value)| request.header(name, value));
        let (response, mut requests) = client.send_request(request.body(())?, false)?;
        let mut frames = Vec::new();
        for message in messages {
            frames.put_u8(0);
            frames.put_u32(message.len() as u32);
            frames.put_slice(message);
        }
        requests.send_data(Bytes::from(frames), true)?;

        let (head, mut body) = response.await?.into_parts();
        let mut trailers = head.headers;
        let mut received_bytes = 0;
        while !trailers.contains_key("grpc-status") {
            match body.data().await.transpose()? {
                Some(data) if received_bytes + data.len() >= enough_bytes => return Ok(Outcome::Served),
                Some(data) => {
                    received_bytes += data.len();
                    body.flow_control().release_capacity(data.len())?;
                }
                None => trailers = body.trailers().await?.ok_or("the response has no status")?,
            }
        }
        let message = trailers.get("grpc-message").map_or(&[][..], |message| message.as_bytes());
        let message = percent_decode(message).decode_utf8_lossy().into_owned();
        Ok(if trailers["grpc-status"] == "0" { Outcome::Served } else { Outcome::Refused(message) })
    }

    /// Makes an HTTP request, whose method and target are one string: `GET /health`.
    pub(crate) fn http(&self, line: &str, headers: &str, body: &[u8]) -> Outcome {
        match self.try_http(line, headers, body) {
            // The error of a stream follows its status.
            Ok((200..400, text)) if !text.contains("\n{\"error\":") => Outcome::Served,
            Ok((status, text)) => Outcome::Refused(format!("{status} {text}")),
            Err(error) => Outcome::Broken(error.to_string()),
        }
    }

    /// Returns the body of the response to a request without one.
    pub(crate) fn fetch(&self, line: &str) -> String {
        self.try_http(line, "", b"").unwrap().1
    }

    /// Returns the status and the beginning of the body.
    fn try_http(&self, line: &str, headers: &str, body: &[u8]) -> Attempt<(u16, String)> {
        let mut socket = TcpStream::connect(&self.address)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut head = format!("{line} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n{headers}", self.address);
        head.extend(self.headers().map(|(name, value)| format!("{name}: {value}\r\n")));
        head += &format!("content-length: {}\r\n\r\n", body.len());
        socket.write_all(&[head.as_bytes(), body].concat())?;

        let mut response = BufReader::new(socket);
        let head = (&mut response).lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
        let head = head.collect::<Result<Vec<_>, _>>()?;
        let status = head.first().and_then(|line| line.split(' ').nth(1)).ok_or("there is no response")?.parse()?;
        let mut kept = Vec::new();
        (&mut response).take(KEPT_BYTES_MAX).read_to_end(&mut kept)?;
        std::io::copy(&mut response, &mut std::io::sink())?;
        Ok((status, String::from_utf8_lossy(&kept).into_owned()))
    }

    fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let authorization = self.token.as_ref().map(|token| ("authorization", format!("Bearer {token}")));
        authorization.into_iter().chain([("drey-bucket", self.keyspace())])
    }
}
