//! Signals of a simulated process.
//!
//! Limits: only SIGTERM is ever sent, and only the main task of a process can start to listen for it.

pub use real::signal::*;
use real::sync::watch;

real::task_local! {
    /// Sends SIGTERM to the current process. Each receiver is a signal handler.
    pub static SIGTERM: watch::Sender<()>;
}

pub mod unix {
    use super::{SIGTERM, watch};
    pub use real::signal::unix::SignalKind;

    #[derive(Debug)]
    pub struct Signal(Option<watch::Receiver<()>>);

    pub fn signal(kind: SignalKind) -> std::io::Result<Signal> {
        Ok(Signal((kind == SignalKind::terminate()).then(|| SIGTERM.with(watch::Sender::subscribe))))
    }

    impl Signal {
        pub async fn recv(&mut self) -> Option<()> {
            match &mut self.0 {
                Some(receiver) => receiver.changed().await.ok(),
                None => std::future::pending().await,
            }
        }
    }
}
