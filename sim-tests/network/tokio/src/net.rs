//! tokio's TCP types on top of a simulated [`Network`].
//!
//! Limits: socket options, including TCP keepalive, have no effect. Names are not simulated: use IP addresses. `peek`, which
//! only TLS needs, fails.

use real::io::{AsyncRead, AsyncWrite, ReadBuf, ReadHalf, WriteHalf};
pub use real::net::{ToSocketAddrs, UnixListener, UnixStream, lookup_host, unix};
use std::io::{ErrorKind, IoSlice, Result};
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};

/// One write sends at most one Ethernet segment, so that callers see partial writes and reads.
const SEGMENT_BYTES_MAX: usize = 1_460;

pub type IoFuture<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;
/// Waits for the next connection of a listener.
pub type Accept = Arc<dyn Fn() -> IoFuture<TcpStream> + Send + Sync>;

/// The TCP of a simulator.
pub struct Network {
    pub connect: fn(SocketAddr) -> IoFuture<TcpStream>,
    pub bind: fn(SocketAddr) -> IoFuture<Accept>,
    /// Is called with the source, the destination and the bytes of each segment.
    pub observe: fn(SocketAddr, SocketAddr, &[u8]),
}

/// Set before the first socket is opened.
pub static NETWORK: OnceLock<Network> = OnceLock::new();

fn network() -> Result<&'static Network> {
    Ok(NETWORK.get().ok_or(ErrorKind::NetworkDown)?)
}

async fn resolve(address: impl ToSocketAddrs) -> Result<SocketAddr> {
    Ok(lookup_host(address).await?.next().ok_or(ErrorKind::InvalidInput)?)
}

trait Transport: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Transport for T {}

pub struct TcpStream {
    /// The mutex only makes the stream `Sync`.
    transport: Mutex<Pin<Box<dyn Transport>>>,
    local: SocketAddr,
    peer: SocketAddr,
}

impl TcpStream {
    /// Wraps a stream of the simulator.
    pub fn simulated(
        local: SocketAddr,
        peer: SocketAddr,
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
    ) -> Self {
        Self { transport: Mutex::new(Box::pin(stream)), local, peer }
    }

    pub async fn connect(address: impl ToSocketAddrs) -> Result<Self> {
        let address = resolve(address).await?;
        (network()?.connect)(address).await
    }

    pub fn local_addr(&self) -> Result<SocketAddr> {
        Ok(self.local)
    }

    pub fn peer_addr(&self) -> Result<SocketAddr> {
        Ok(self.peer)
    }

    pub fn set_nodelay(&self, _: bool) -> Result<()> {
        Ok(())
    }

    pub async fn peek(&self, _: &mut [u8]) -> Result<usize> {
        Err(ErrorKind::Unsupported.into())
    }

    pub fn into_split(self) -> (ReadHalf<Self>, WriteHalf<Self>) {
        real::io::split(self)
    }

    fn transport(&mut self) -> Pin<&mut dyn Transport> {
        self.transport.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut()
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        self.transport().poll_read(cx, buffer)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        let mut segment = [0; SEGMENT_BYTES_MAX];
        let length = std::io::Write::write_vectored(&mut &mut segment[..], slices)?;
        let written = ready!(self.transport().poll_write(cx, &segment[..length]))?;
        (network()?.observe)(self.local, self.peer, &segment[..written]);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        self.transport().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        self.transport().poll_shutdown(cx)
    }
}

/// Callers use the descriptor to set options. That fails, and they continue without them.
impl AsFd for TcpStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        static STDIN: LazyLock<std::io::Stdin> = LazyLock::new(std::io::stdin);
        STDIN.as_fd()
    }
}

impl std::fmt::Debug for TcpStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TcpStream({} to {})", self.local, self.peer)
    }
}

pub struct TcpListener {
    address: SocketAddr,
    accept: Accept,
    accepting: Mutex<IoFuture<TcpStream>>,
}

impl TcpListener {
    fn new(address: SocketAddr, accept: Accept) -> Self {
        Self { address, accepting: Mutex::new(accept()), accept }
    }

    pub async fn bind(address: impl ToSocketAddrs) -> Result<Self> {
        let address = resolve(address).await?;
        Ok(Self::new(address, (network()?.bind)(address).await?))
    }

    pub async fn accept(&self) -> Result<(TcpStream, SocketAddr)> {
        std::future::poll_fn(|cx| self.poll_accept(cx)).await
    }

    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Result<(TcpStream, SocketAddr)>> {
        let mut accepting = self.accepting.lock().unwrap_or_else(PoisonError::into_inner);
        let accepted = ready!(accepting.as_mut().poll(cx));
        *accepting = (self.accept)();
        Poll::Ready(accepted.map(|stream @ TcpStream { peer, .. }| (stream, peer)))
    }

    pub fn local_addr(&self) -> Result<SocketAddr> {
        Ok(self.address)
    }

    /// A starting node converts its listener only to clone it. So this type also plays the standard library's listener.
    pub fn into_std(self) -> Result<Self> {
        Ok(self)
    }

    pub fn try_clone(&self) -> Result<Self> {
        Ok(Self::new(self.address, Arc::clone(&self.accept)))
    }

    /// Accepts only the result of [`into_std`](Self::into_std).
    pub fn from_std(listener: impl std::any::Any) -> Result<Self> {
        <dyn std::any::Any>::downcast_ref::<Self>(&listener).ok_or(ErrorKind::Unsupported)?.try_clone()
    }
}

impl std::fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TcpListener({})", self.address)
    }
}

/// A socket of a client before it connects.
#[derive(Debug)]
pub struct TcpSocket(());

impl TcpSocket {
    pub fn new_v4() -> Result<Self> {
        Ok(Self(()))
    }

    pub fn new_v6() -> Result<Self> {
        Ok(Self(()))
    }

    pub fn from_std_stream(_: std::net::TcpStream) -> Self {
        Self(())
    }

    pub fn set_reuseaddr(&self, _: bool) -> Result<()> {
        Ok(())
    }

    pub fn set_send_buffer_size(&self, _: u32) -> Result<()> {
        Ok(())
    }

    pub fn set_recv_buffer_size(&self, _: u32) -> Result<()> {
        Ok(())
    }

    pub fn bind(&self, _: SocketAddr) -> Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    pub async fn connect(self, address: SocketAddr) -> Result<TcpStream> {
        TcpStream::connect(address).await
    }
}
