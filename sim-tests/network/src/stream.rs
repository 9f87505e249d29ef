//! Wraps the TCP stream of a simulator, so that a connection can be lost for ever and without an error.
//!
//! madsim cannot lose segments. turmoil can, but resets the connection when one side has closed it. That would hide that the
//! other side never detects the loss.

use std::cell::RefCell;
use std::io::Result;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

thread_local! {
    /// The links that were lost so far, in order.
    static LOSSES: RefCell<Vec<(IpAddr, IpAddr)>> = RefCell::default();
}

/// The existing connections between these hosts never deliver anything again.
pub(crate) fn lose_connections(a: IpAddr, b: IpAddr) {
    LOSSES.with_borrow_mut(|losses| losses.extend([(a, b), (b, a)]));
}

pub fn wrap_stream(
    local: SocketAddr,
    peer: SocketAddr,
    inner: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> TcpStream {
    let stream =
        Stream { inner, link: (local.ip(), peer.ip()), earlier_losses: LOSSES.with_borrow(Vec::len) };
    TcpStream::simulated(local, peer, stream)
}

struct Stream<S> {
    inner: S,
    link: (IpAddr, IpAddr),
    earlier_losses: usize,
}

impl<S> Stream<S> {
    fn is_lost(&self) -> bool {
        LOSSES.with_borrow(|losses| losses[self.earlier_losses..].contains(&self.link))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Stream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        if self.is_lost() { Poll::Pending } else { Pin::new(&mut self.inner).poll_read(cx, buffer) }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        if self.is_lost() {
            return Poll::Ready(Ok(bytes.len()));
        }
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
        // madsim sends nothing without a flush. It never waits, in either simulator.
        Pin::new(&mut self.inner).poll_flush(cx).map_ok(|()| written)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if self.is_lost() { Poll::Ready(Ok(())) } else { Pin::new(&mut self.inner).poll_shutdown(cx) }
    }
}
