//! The socket of a process. Several servers use it, one after the other, so no connection is refused in between.

use crate::ServeError;
use axum::Router;
use cloudlysis_process::server::{self, ListenerAccess};
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_process::tls::{self, ServerTls};
use std::net::SocketAddr;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The network simulation has no sockets of the operating system.
#[cfg(network_simulation)]
type StdListener = TcpListener;
#[cfg(not(network_simulation))]
type StdListener = std::net::TcpListener;

/// New connections are refused when it is dropped, and its servers have stopped.
pub struct Listener {
    socket: StdListener,
    pub(crate) address: SocketAddr,
    access: ListenerAccess,
    tls: Option<ServerTls>,
}

fn socket_error(source: std::io::Error) -> ServeError {
    ServeError::System { what: "the listener", source }
}

impl Listener {
    /// Binds the address in the settings.
    pub async fn bind(settings: &Settings, access: ListenerAccess) -> Result<Self, ServeError> {
        let tls = tls::server(settings)?;
        let listener = server::bind(settings.text(Key::Listen), &access).await?;
        let address = listener.local_addr().map_err(socket_error)?;
        Ok(Self { socket: listener.into_std().map_err(socket_error)?, address, access, tls })
    }

    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", tls::scheme(self.tls.as_ref()), self.address)
    }

    /// Serves these routes until `stopping` is `true`, or its sender is dropped.
    pub fn serve(
        &self,
        routes: Router,
        stopping: watch::Receiver<bool>,
    ) -> Result<JoinHandle<()>, ServeError> {
        let listener = self.socket.try_clone().and_then(TcpListener::from_std).map_err(socket_error)?;
        let routes = self.access.check_origin(self.address, routes);
        Ok(server::serve(listener, self.tls.clone(), routes, stopping))
    }
}
