//! The address at which the other processes reach this one.

use crate::ServeError;
use cloudlysis_io_nats::{servers, task};
use cloudlysis_process::settings::{Key, Settings};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};

pub(crate) fn check(settings: &Settings) -> Result<(), ServeError> {
    if settings.list(Key::Advertise).count() > 1 {
        return Err(ServeError::Argument("`advertise` must be one address".to_owned()));
    }

    let has_tls = settings.file(Key::TlsCertFile).is_some();
    if has_tls && settings.can_have_peers() && settings.file(Key::UpstreamCaFile).is_none() {
        let advice = "with TLS, the processes need `upstream.ca_file` to verify each other";
        return Err(ServeError::Argument(advice.to_owned()));
    }
    Ok(())
}

pub(crate) async fn advertised(settings: &Settings, mut listening: SocketAddr) -> String {
    if let Some(url) = settings.list(Key::Advertise).next() {
        return url.to_owned();
    }
    // A certificate is made for a name.
    if settings.file(Key::TlsCertFile).is_some() {
        return format!("https://{}", name_of(listening));
    }

    if listening.ip().is_unspecified() {
        let servers = servers::hosts(&settings.text(Key::Broker).into());
        let own = task::blocking(move || own_address_towards(&servers, listening.ip())).await;
        listening.set_ip(own.ok().flatten().unwrap_or(Ipv4Addr::LOCALHOST.into()));
    }
    format!("http://{listening}")
}

/// The address from which this machine reaches a server on another one, and on which `listening` accepts connections.
fn own_address_towards(servers: &[(String, u16)], listening: IpAddr) -> Option<IpAddr> {
    let resolved = servers.iter().flat_map(|server| server.to_socket_addrs().into_iter().flatten());
    let mut usable =
        resolved.filter(|server| !server.ip().is_loopback() && (server.is_ipv4() || listening.is_ipv6()));

    // Connecting a UDP socket only chooses the route. Nothing is sent.
    usable.find_map(|server| {
        let socket = UdpSocket::bind((listening, 0)).ok()?;
        socket.connect(server).ok()?;
        Some(socket.local_addr().ok()?.ip().to_canonical())
    })
}

pub(crate) fn machine_name() -> Option<String> {
    Some(std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
}

/// The address of a process as operators know it.
pub(crate) fn name_of(address: SocketAddr) -> String {
    let machine = machine_name().filter(|_| address.ip().is_unspecified());
    machine.map_or_else(|| address.to_string(), |machine| format!("{machine}:{}", address.port()))
}
