//! An HTTP/1.1 connection that has no task: the call that uses it also does its I/O.
//!
//! `reqwest` passes each call through a second task and several layers, which costs a tenth of the CPU time of a saga.
//!
//! Invariant: an idle connection has nothing left to write, because nobody would write it.

use super::connector::Stream;
use crate::task;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1};
use hyper_util::rt::TokioIo;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout_at};

pub(super) type Message = hyper::Request<Full<Bytes>>;
/// Reads and writes a connection while it is polled.
type Driver = http1::Connection<TokioIo<Watched>, Full<Bytes>>;

pub(super) struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    /// `None` when the connection has ended.
    driver: Option<Box<Driver>>,
    is_flushed: Arc<AtomicBool>,
}

impl Connection {
    pub(super) async fn begin(stream: Box<dyn Stream>) -> hyper::Result<Self> {
        let is_flushed = Arc::new(AtomicBool::new(true));
        let stream = Watched { stream, is_flushed: Arc::clone(&is_flushed) };
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender, driver: Some(Box::new(driver)), is_flushed })
    }

    /// Whether it had written everything when it was last polled, and can take a request.
    pub(super) fn is_idle(&self) -> bool {
        self.driver.is_some() && self.sender.is_ready() && self.is_flushed.load(Ordering::Relaxed)
    }

    /// Polls an idle connection, because the service may have closed it.
    pub(super) fn is_still_open(&mut self) -> bool {
        self.poll_driver(&mut Context::from_waker(Waker::noop()));
        self.is_idle()
    }

    pub(super) async fn send(
        &mut self,
        message: Message,
    ) -> Result<hyper::Response<Incoming>, TrySendError<Message>> {
        let response = self.sender.try_send_request(message);
        self.drive(response).await
    }

    /// Waits for a part of the response, and does the I/O for it.
    pub(super) async fn drive<T>(&mut self, part: impl Future<Output = T>) -> T {
        let mut part = pin!(part);
        poll_fn(|cx| {
            self.poll_driver(cx);
            part.as_mut().poll(cx)
        })
        .await
    }

    /// Writes what is left, and closes the connection. A task does that until the deadline.
    pub(super) fn close(self, deadline: Instant) {
        // The driver ends when it has no sender.
        if let Some(driver) = self.driver {
            task::spawn(timeout_at(deadline, driver));
        }
    }

    fn poll_driver(&mut self, cx: &mut Context<'_>) {
        // The request or its body gets the error of the connection.
        if let Some(driver) = &mut self.driver
            && Pin::new(driver).poll(cx).is_ready()
        {
            self.driver = None;
        }
    }
}

/// A stream that reports whether its last flush has finished. TLS has a buffer of its own, which hyper does not see.
struct Watched {
    stream: Box<dyn Stream>,
    is_flushed: Arc<AtomicBool>,
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.is_flushed.store(false, Ordering::Relaxed);
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.is_flushed.store(flushed.is_ready(), Ordering::Relaxed);
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter};

    #[tokio::test]
    async fn bytes_in_the_buffer_of_the_stream_reach_a_service_that_responds_early() {
        let (client, mut service) = tokio::io::duplex(64);
        let mut connection = Connection::begin(Box::new(BufWriter::new(client))).await.expect("a connection");
        let respond = async {
            service.read_u8().await.expect("a request");
            service.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.expect("written");
        };

        let (response, ()) = tokio::join!(connection.send(Message::new(vec![b'x'; 1_000].into())), respond);
        assert!(response.is_ok() && !connection.is_idle());

        connection.close(Instant::now() + Duration::from_secs(60));
        let mut request = Vec::new();
        service.read_to_end(&mut request).await.expect("read");
        assert!(request.ends_with(&[b'x'; 1_000]));
    }
}
