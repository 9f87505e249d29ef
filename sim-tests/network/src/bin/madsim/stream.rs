//! Adds two things to madsim's TCP stream: a write needs no flush, and a connection can be lost without an error.
//!
//! Limits: a write never waits, and a shutdown does nothing. The peer sees the end when the stream is dropped.

use std::cell::RefCell;
use std::io::Result;
use std::net::IpAddr;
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

pub(crate) fn wrap(inner: madsim::net::TcpStream) -> Result<TcpStream> {
    let (local, peer) = (inner.local_addr()?, inner.peer_addr()?);
    let stream =
        Stream { inner, link: (local.ip(), peer.ip()), earlier_losses: LOSSES.with_borrow(Vec::len) };
    Ok(TcpStream::simulated(local, peer, stream))
}

struct Stream {
    inner: madsim::net::TcpStream,
    link: (IpAddr, IpAddr),
    earlier_losses: usize,
}

impl Stream {
    fn is_lost(&self) -> bool {
        LOSSES.with_borrow(|losses| losses[self.earlier_losses..].contains(&self.link))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        if self.is_lost() { Poll::Pending } else { Pin::new(&mut self.inner).poll_read(cx, buffer) }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        if self.is_lost() {
            return Poll::Ready(Ok(bytes.len()));
        }
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
        Pin::new(&mut self.inner).poll_flush(cx).map_ok(|()| written)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }
}
