//! HTTP for the benchmarks: a minimal client, and a plain service that does no work.
//!
//! Clients and servers share the CPUs. A general client would cost more than the server that is measured. This one
//! understands only responses with `content-length`.

use axum::Router;
use axum::body::Bytes;
use axum::http::{StatusCode, header};
use axum::routing::{get, post};
use cloudlysis_io_nats::worker::Worker;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) const ROW: &str = r#"{"id":"o-1","row":{"cents":900,"owner":"anna"},"seq":1}"#;
const ACCEPTED: &str =
    r#"{"command_id":"place-order-10000","duplicate":false,"stream_seq":10000,"version":1}"#;

/// It answers like a gateway, and like the service of an effect.
pub fn plain_service() -> Router {
    const JSON: [(header::HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/json")];
    Router::new()
        .route("/v1/query/{view}/{id}", get(async || (JSON, ROW)))
        .route("/v1/commands/{type}/{id}", post(async |_: Bytes| (StatusCode::ACCEPTED, JSON, ACCEPTED)))
        .route("/effect", post(async |_: Bytes| (JSON, r#"{"id":"done"}"#)))
}

/// Runs clients on a thread of their own, so that their CPU time can be told apart.
pub async fn on_own_thread<T: Send + 'static, F: Future<Output = T> + 'static>(
    work: impl FnOnce() -> F + Send + 'static,
) -> io::Result<T> {
    let worker = Worker::spawn(
        "bench-clients".to_owned(),
        tokio::runtime::Builder::new_current_thread().enable_all(),
        work,
    )?;
    worker.join().await.ok_or_else(|| io::Error::other("the thread of the clients panicked"))
}

pub(super) struct Client {
    stream: TcpStream,
    headers: String,
    response: Vec<u8>,
}

impl Client {
    pub(super) async fn connect(url: &str, token: Option<&str>) -> io::Result<Self> {
        let stream = TcpStream::connect(url.trim_start_matches("http://")).await?;
        stream.set_nodelay(true)?;
        let token = token.map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
        Ok(Self {
            stream,
            // Each request has this text after its path, so it begins with the rest of the request line.
            headers: format!(" HTTP/1.1\r\nhost: localhost\r\nx-tenant-id: acme\r\n{token}"),
            response: Vec::with_capacity(4_096),
        })
    }

    pub(super) async fn place(&mut self, order: &str) -> io::Result<u16> {
        self.command("order", order).await
    }

    /// Places an order, and fails unless the response says that its saga is completed.
    pub(super) async fn place_and_wait(&mut self, order: &str) -> io::Result<()> {
        const COMPLETED: &[u8] = br#""status":"completed""#;

        let status = self.command_with("order", order, "?wait=order&wait_ms=30000").await?;
        let is_completed = self.response.windows(COMPLETED.len()).any(|text| text == COMPLETED);
        if status == 200 && is_completed { Ok(()) } else { Err(self.unexpected_response()) }
    }

    /// Sends the command `place` to an aggregate.
    pub(super) async fn command(&mut self, aggregate: &str, id: &str) -> io::Result<u16> {
        self.command_with(aggregate, id, "").await
    }

    async fn command_with(&mut self, aggregate: &str, id: &str, query: &str) -> io::Result<u16> {
        let body = format!(r#"{{"command":"place","command_id":"place-{id}","payload":{{"cents":900}}}}"#);
        self.send(format!(
            "POST /v1/commands/{aggregate}/{id}{query}{}content-length: {}\r\n\r\n{body}",
            self.headers,
            body.len()
        ))
        .await
    }

    pub(super) async fn query(&mut self) -> io::Result<u16> {
        self.get("/v1/query/orders/o-1").await
    }

    pub(super) async fn get(&mut self, path: &str) -> io::Result<u16> {
        self.send(["GET ", path, &self.headers, "\r\n"].concat()).await
    }

    pub(super) fn last_response(&self) -> &[u8] {
        &self.response
    }

    /// The last response as an error.
    pub(super) fn unexpected_response(&self) -> io::Error {
        io::Error::other(String::from_utf8_lossy(&self.response).into_owned())
    }

    /// Returns the status.
    async fn send(&mut self, request: String) -> io::Result<u16> {
        self.stream.write_all(request.as_bytes()).await?;
        self.response.clear();

        while self.stream.read_buf(&mut self.response).await? > 0 {
            let mut headers = [httparse::EMPTY_HEADER; 16];
            let mut response = httparse::Response::new(&mut headers);
            let httparse::Status::Complete(head) =
                response.parse(&self.response).map_err(io::Error::other)?
            else {
                continue;
            };

            let length = response.headers.iter().find(|header| header.name == "content-length");
            let length =
                length.and_then(|header| std::str::from_utf8(header.value).ok()?.parse::<usize>().ok());
            if self.response.len() >= head + length.ok_or(io::ErrorKind::InvalidData)? {
                return Ok(response.code.unwrap_or_default());
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}
