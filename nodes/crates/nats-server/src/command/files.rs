//! Writes the PID file and the ports file, so that other programs can find this process.
//!
//! Both files are removed when the process ends in an orderly way. The ports file is written atomically.

use serde_json::json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The listening addresses of this process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ports {
    pub clients: SocketAddr,
    /// Whether clients must use TLS.
    pub encrypted: bool,
    pub monitoring: Option<SocketAddr>,
    /// The address for WebSocket clients, and whether they must use TLS.
    pub websocket: Option<(SocketAddr, bool)>,
}

impl Ports {
    /// The content of the ports file.
    fn json(&self) -> String {
        let urls = |scheme: &str, address: SocketAddr| vec![format!("{scheme}://{}", reachable(address))];
        let mut out = json!({ "nats": urls(if self.encrypted { "tls" } else { "nats" }, self.clients) });
        if let Some(address) = self.monitoring {
            out["monitoring"] = json!(urls("http", address));
        }
        if let Some((address, encrypted)) = self.websocket {
            out["websocket"] = json!(urls(if encrypted { "wss" } else { "ws" }, address));
        }
        out.to_string()
    }
}

/// The address at which a client on the same machine can connect to a listening socket.
pub(super) fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

/// The files of this process. They are removed when this value is dropped.
#[derive(Debug, Default)]
pub struct ProcessFiles {
    written: Vec<PathBuf>,
}

impl ProcessFiles {
    /// Writes the process ID to a file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_pid(&mut self, path: &Path) -> io::Result<()> {
        fs::write(path, std::process::id().to_string())?;
        self.written.push(path.to_owned());
        Ok(())
    }

    /// Writes the addresses to a file in this directory. Its name consists of the program name and the process ID.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_ports(&mut self, directory: &Path, program: &str, ports: &Ports) -> io::Result<()> {
        let path = directory.join(format!("{program}_{}.ports", std::process::id()));
        let temporary = path.with_extension("ports.begun");
        fs::write(&temporary, ports.json())?;
        fs::rename(&temporary, &path)?;
        self.written.push(path);
        Ok(())
    }
}

impl Drop for ProcessFiles {
    fn drop(&mut self) {
        for path in &self.written {
            // The file may already be deleted.
            fs::remove_file(path).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_exist_as_long_as_the_process() {
        let directory = tempfile::tempdir().expect("a directory");
        let address = |text: &str| text.parse::<SocketAddr>().expect("an address");
        let ports = Ports {
            clients: address("0.0.0.0:1"),
            encrypted: true,
            monitoring: Some(address("127.0.0.1:2")),
            websocket: Some((address("[::]:3"), false)),
        };
        let mut files = ProcessFiles::default();
        let pid = directory.path().join("pid");
        files.write_pid(&pid).expect("written");
        files.write_ports(directory.path(), "nats-server", &ports).expect("written");
        let id = std::process::id();
        assert_eq!(fs::read_to_string(&pid).ok(), Some(id.to_string()));
        let text =
            fs::read_to_string(directory.path().join(format!("nats-server_{id}.ports"))).expect("a file");
        let parsed: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let expected = json!({
            "nats": ["tls://127.0.0.1:1"], "monitoring": ["http://127.0.0.1:2"], "websocket": ["ws://[::1]:3"],
        });
        assert_eq!(parsed, expected);
        drop(files);
        assert_eq!(fs::read_dir(directory.path()).expect("a directory").count(), 0);
    }
}
