//! Chooses the server of a cluster to which a node connects next.
//!
//! A node tries each server once before it tries one again. It begins with the server on its own machine, so the loss of a
//! machine disconnects no other one. Servers that the cluster has only advertised come last, because they can be other
//! addresses of those that were tried.

use crate::task;
use async_nats::{Server, ServerAddr};
use futures_util::future::join_all;
use std::hash::{BuildHasher, RandomState};
use std::net::{ToSocketAddrs, UdpSocket};
use std::time::Duration;
use tokio::time::timeout;

/// A name that takes longer to resolve counts as that of another machine.
const RESOLVE_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Choice {
    local: Vec<ServerAddr>,
    /// The servers that were chosen in this round. The last one is in use, or is being tried.
    tried: Vec<ServerAddr>,
    /// Spreads the nodes over equal servers.
    order: RandomState,
}

impl Choice {
    pub(super) async fn among(servers: &[ServerAddr]) -> Self {
        if servers.len() < 2 {
            return Self::default();
        }

        let if_local = async |server: &ServerAddr| is_local(server).await.then(|| server.clone());
        let local = join_all(servers.iter().map(if_local)).await.into_iter().flatten().collect();
        Self { local, ..Self::default() }
    }

    pub(super) fn next(&mut self, pool: &[Server]) -> Option<ServerAddr> {
        if pool.iter().all(|server| self.tried.contains(&server.addr)) {
            self.begin_round();
        }

        let rank = |Server { addr, is_discovered, .. }: &&Server| {
            (self.tried.contains(addr), *is_discovered, !self.local.contains(addr), self.order.hash_one(addr))
        };
        let next = pool.iter().min_by_key(rank)?.addr.clone();
        self.tried.push(next.clone());
        Some(next)
    }

    /// Makes all other servers candidates again.
    pub(super) fn begin_round(&mut self) {
        self.tried.drain(..self.tried.len().saturating_sub(1));
    }

    /// The host and the port of the server that was chosen last.
    pub(super) fn current(&self) -> Option<String> {
        self.tried.last().map(|server| format!("{}:{}", server.host(), server.port()))
    }
}

/// A socket can be bound only to an address of this machine.
async fn is_local(server: &ServerAddr) -> bool {
    let host = (server.host().to_owned(), 0);
    let can_bind = task::blocking(move || {
        host.to_socket_addrs().is_ok_and(|mut all| all.any(|address| UdpSocket::bind(address).is_ok()))
    });
    matches!(timeout(RESOLVE_WITHIN, can_bind).await, Ok(Ok(true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(host: &str, is_discovered: bool) -> Server {
        let addr = host.parse().expect("an address");
        Server { addr, failed_attempts: 0, did_connect: false, is_discovered, last_error: None }
    }

    #[tokio::test]
    async fn the_own_machine_comes_first_and_a_server_that_was_left_comes_last() {
        // The second address is reserved for documentation. Nothing connects to either.
        let [own, other, advertised] = ["127.0.0.1", "192.0.2.1", "192.0.2.2"];
        let pool = [server(advertised, true), server(other, false), server(own, false)];
        let mut choice = Choice::among(&[pool[1].addr.clone(), pool[2].addr.clone()]).await;
        let next = |choice: &mut Choice| choice.next(&pool).expect("a server").host().to_owned();

        assert_eq!([(); 5].map(|()| next(&mut choice)), [own, other, advertised, own, other]);
        choice.begin_round();
        assert_eq!(next(&mut choice), own);
        choice.begin_round();
        assert_eq!(next(&mut choice), other);
    }

    #[test]
    fn a_single_server_is_tried_again_and_again() {
        let pool = [server("a", false)];
        let mut choice = Choice::default();
        assert!((0..100).all(|_| choice.next(&pool).is_some()));
        assert!(choice.tried.len() <= 2);
    }
}
