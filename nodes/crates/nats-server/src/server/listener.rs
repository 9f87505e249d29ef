//! The listening sockets for clients.

use super::StartError;
use super::handshake::Handshake;
use super::options::{Listen, Options};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::net::{TcpListener, TcpStream};

/// All addresses of the machine.
const ANY_ADDRESS: &str = "0.0.0.0";

/// The listening sockets, each with its handshake.
pub(super) struct Listeners {
    clients: Listener,
    websockets: Option<Listener>,
}

/// The addresses of the listening sockets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Addresses {
    pub(super) clients: SocketAddr,
    pub(super) websockets: Option<SocketAddr>,
}

struct Listener {
    listener: TcpListener,
    address: SocketAddr,
    handshake: Handshake,
}

/// An accepted socket, the address of the client, and the handshake of the listener.
pub(super) type AcceptedClient = (TcpStream, SocketAddr, Handshake);

impl Listeners {
    pub(super) async fn open(options: &Options) -> Result<Self, StartError> {
        let websockets = match &options.websocket {
            None => None,
            Some(options) => Some(Listener::open(&options.listen, Handshake::of_websockets(options)?).await?),
        };
        let clients = Listener::open(&options.listen, Handshake::of_clients(options.tls.as_ref())?).await?;
        Ok(Self { clients, websockets })
    }

    pub(super) fn addresses(&self) -> Addresses {
        let websockets = self.websockets.as_ref().map(|listener| listener.address);
        Addresses { clients: self.clients.address, websockets }
    }

    /// Waits for the next client.
    pub(super) async fn next(&self) -> io::Result<AcceptedClient> {
        match &self.websockets {
            None => self.clients.next().await,
            Some(websockets) => {
                tokio::select! {
                    accepted = self.clients.next() => accepted,
                    accepted = websockets.next() => accepted,
                }
            }
        }
    }
}

impl Listener {
    /// Binds the socket. `handshake` is what each of its clients must perform before it is served.
    async fn open(listen: &Listen, handshake: Handshake) -> Result<Self, StartError> {
        let bind = async {
            let listener = if listen.host == ANY_ADDRESS {
                // IPv6 is included, as in the original server. Some systems do not support it.
                match TcpListener::bind((Ipv6Addr::UNSPECIFIED, listen.port)).await {
                    Ok(listener) => listener,
                    Err(_) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, listen.port)).await?,
                }
            } else {
                TcpListener::bind((listen.host.as_str(), listen.port)).await?
            };

            let mut address = listener.local_addr()?;

            // The address is reported as it was configured, even if the socket is an IPv6 one.
            if listen.host == ANY_ADDRESS {
                address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            }
            Ok((listener, address))
        };

        let address = || format!("{}:{}", listen.host, listen.port);
        let result = bind.await.map_err(|source| StartError::Bind { address: address(), source });
        result.map(|(listener, address)| Self { listener, address, handshake })
    }

    async fn next(&self) -> io::Result<AcceptedClient> {
        let (stream, mut address) = self.listener.accept().await?;

        // On an IPv6 socket, an IPv4 client appears as `::ffff:a.b.c.d`.
        address.set_ip(address.ip().to_canonical());
        stream.set_nodelay(true)?;
        Ok((stream, address, self.handshake.clone()))
    }
}
