//! Handles signals, and waits for the drain of a partition before the process ends.
//!
//! | signal | effect |
//! |---|---|
//! | SIGTERM, SIGINT (Ctrl-C) | the process drains: it accepts no new work, finishes the work in flight, and ends |
//! | SIGINT during the drain | the process ends immediately; durable work continues at the next start |
//! | SIGHUP | nothing, except if its terminal was closed: then the process drains |

use crate::status::Status;
use cloudlysis_core::drain::Report;
use cloudlysis_io_nats::task;
use std::io::{IsTerminal, stdin};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// The exit code of a process that was ended by SIGINT, as shells report it.
const INTERRUPTED: i32 = 130;

/// Who requested that the process ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ShutdownSource {
    /// The user of the terminal.
    Terminal,
    /// The program that runs the process, such as Kubernetes. Clients may still send requests here for a short time.
    Supervisor,
}

/// Listens for the signals that end the process. From then on, the first one starts a drain instead.
#[derive(Debug)]
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    has_terminal: bool,
}

impl Signals {
    /// Starts to listen. Call this before the process is visible to others, so that no signal is missed.
    ///
    /// # Errors
    /// If the signal handlers cannot be installed.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            has_terminal: stdin().is_terminal(),
        })
    }

    /// Waits for a signal that requests a drain. After that, Ctrl-C ends the process immediately.
    pub async fn requested(&mut self) -> ShutdownSource {
        let source = loop {
            tokio::select! {
                _ = self.terminate.recv() => {
                    tracing::info!("SIGTERM: draining");
                    break ShutdownSource::Supervisor;
                }
                _ = self.interrupt.recv() => {
                    tracing::info!("SIGINT: draining; press Ctrl-C again to exit immediately");
                    break ShutdownSource::Terminal;
                }
                _ = self.hangup.recv() => {
                    let was_terminal_closed = self.has_terminal && !stdin().is_terminal();
                    if was_terminal_closed {
                        tracing::info!("SIGHUP, and the terminal is closed: draining");
                        break ShutdownSource::Terminal;
                    }
                    tracing::info!("SIGHUP is ignored; use `cloudlysis node reload` to reload the manifests");
                }
            }
        };

        exit_at_next_interrupt();
        source
    }
}

fn exit_at_next_interrupt() {
    match signal(SignalKind::interrupt()) {
        Ok(mut second_interrupt) => {
            task::spawn(async move {
                second_interrupt.recv().await;
                tracing::warn!("second SIGINT: stopping without waiting for the drain");
                std::process::exit(INTERRUPTED);
            });
        }
        Err(error) => tracing::warn!(%error, "cannot listen for a second Ctrl-C"),
    }
}

/// Waits until `stop` is `true`, or its sender is dropped.
pub async fn stopped(stop: &mut watch::Receiver<bool>) {
    drop(stop.wait_for(|stop| *stop).await);
}

/// Waits for the drain of a partition. Returns `None` after `deadline`, or if the partition has halted.
pub async fn drained(mut status: watch::Receiver<Status>, deadline: Duration) -> Option<Report> {
    let finished = status.wait_for(|status| status.drained.is_some() || status.halted.is_some());
    match tokio::time::timeout(deadline, finished).await {
        Ok(Ok(status)) => status.drained,
        Ok(Err(_)) | Err(_) => None,
    }
}
