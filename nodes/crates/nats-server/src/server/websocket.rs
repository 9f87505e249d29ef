//! A byte stream over a WebSocket connection.
//!
//! As in the original server, the limits of frames have no meaning: an operation may be split over several frames, and
//! a frame may contain several operations. Any path is accepted, and frames are not compressed.
//!
//! - Limits: the size of received frames, see [`FRAME_BYTES_MAX`]. Written frames have at most `WRITE_BYTES_MAX` bytes.

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{Sink, Stream};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Error, Message};

/// Maximum size of a frame or message from a client. It is sufficient for the largest possible payload with its control
/// line.
pub const FRAME_BYTES_MAX: usize = 65 * 1024 * 1024;
/// Maximum size of a written frame.
const WRITE_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub struct WebSocketBytes<S> {
    frames: WebSocketStream<S>,
    /// The part of the last frame that was not read yet.
    unread: Bytes,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocketBytes<S> {
    /// Accepts the HTTP request for a WebSocket.
    ///
    /// # Errors
    /// If the request is invalid, or if the connection fails.
    pub async fn accept(stream: S) -> io::Result<Self> {
        let config = WebSocketConfig::default()
            .max_message_size(Some(FRAME_BYTES_MAX))
            .max_frame_size(Some(FRAME_BYTES_MAX));
        let accepted = tokio_tungstenite::accept_async_with_config(stream, Some(config)).await;
        Ok(Self { frames: accepted.map_err(io_error)?, unread: Bytes::new() })
    }

    /// Sends the bytes as one binary frame.
    fn write(&mut self, cx: &mut Context<'_>, bytes: Bytes) -> Poll<io::Result<usize>> {
        ready!(Pin::new(&mut self.frames).poll_ready(cx)).map_err(io_error)?;
        let written = bytes.len();
        Pin::new(&mut self.frames).start_send(Message::Binary(bytes)).map_err(io_error)?;
        Poll::Ready(Ok(written))
    }
}

fn io_error(error: Error) -> io::Error {
    io::Error::other(error)
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WebSocketBytes<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() {
            match ready!(Pin::new(&mut this.frames).poll_next(cx)) {
                Some(Ok(Message::Binary(bytes))) => this.unread = bytes,
                Some(Ok(Message::Text(text))) => this.unread = text.into(),
                // The WebSocket library answers pings itself.
                Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {}
                // A read without bytes signals the end of the stream.
                Some(Ok(Message::Close(_)) | Err(Error::ConnectionClosed)) | None => {
                    return Poll::Ready(Ok(()));
                }
                Some(Err(error)) => return Poll::Ready(Err(io_error(error))),
            }
        }

        let len = this.unread.len().min(buf.remaining());
        buf.put_slice(&this.unread[..len]);
        this.unread.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WebSocketBytes<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let len = buf.len().min(WRITE_BYTES_MAX);
        self.get_mut().write(cx, Bytes::copy_from_slice(&buf[..len]))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut bytes = BytesMut::new();
        for slice in slices {
            let free_bytes = WRITE_BYTES_MAX - bytes.len();
            bytes.extend_from_slice(&slice[..slice.len().min(free_bytes)]);
        }
        self.get_mut().write(cx, bytes.freeze())
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().frames).poll_flush(cx).map_err(io_error)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.get_mut().frames).poll_close(cx)) {
            Ok(()) | Err(Error::ConnectionClosed) => Poll::Ready(Ok(())),
            Err(error) => Poll::Ready(Err(io_error(error))),
        }
    }
}
