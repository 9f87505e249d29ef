//! Supervises the services that `app.yaml` lists under `dev`: `dev` starts them together with the nodes.
//!
//! ```text
//! already running ─► not started
//! started ─► ready ─┬─ the process ends ────► reported, and restarted after a pause
//!                   └─ `dev` has drained ──► stopped, with all its child processes
//! ```
//!
//! Each service has its own process group. So Ctrl-C in the terminal only stops `dev`, and requests in flight can still use
//! the services.

use super::{VerbError, print};
use cloudlysis_core::manifest::DevService;
use cloudlysis_io_nats::http;
use cloudlysis_process::shutdown::stopped;
use rustix::process::{Pid, Signal, kill_process_group};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A service may have to be compiled first.
const READY_WITHIN: Duration = Duration::from_secs(300);
/// After this time, `dev` prints that it waits for the service.
const REPORT_AFTER: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);
/// How long a service may take to stop.
const STOP_WITHIN: Duration = Duration::from_secs(5);
/// The first and the longest pause before a service is restarted.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The services that this process has started.
#[derive(Debug, Default)]
pub(super) struct Services {
    stop: watch::Sender<bool>,
    supervised: Vec<JoinHandle<()>>,
}

impl Services {
    /// Starts the services that are not running yet, one after the other.
    pub(super) async fn start(services: &[DevService]) -> Result<Self, VerbError> {
        let client = http::client(|client| client.no_proxy().timeout(Duration::from_secs(2)))?;
        let mut started = Self::default();
        for service in services {
            if is_ready(&client, &service.ready).await {
                print(&format!("  service   {} is already running ({})", service.name, service.ready));
                continue;
            }

            let mut running = Running::start(service)?;
            running.wait_until_ready(&client, service).await?;
            print(&format!("  service   {} started ({})", service.name, service.ready));
            started.supervised.push(tokio::spawn(supervise(
                running,
                service.clone(),
                started.stop.subscribe(),
            )));
        }
        Ok(started)
    }

    /// Stops all services.
    pub(super) async fn stop(self) {
        self.stop.send_replace(true);
        for service in self.supervised {
            // An error means that the task panicked. Then its process was killed.
            drop(service.await);
        }
    }
}

/// A process and its child processes. They are killed when this value is dropped.
#[derive(Debug)]
struct Running {
    child: Child,
    group: Option<Pid>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.send(Signal::KILL);
    }
}

impl Running {
    fn start(service: &DevService) -> Result<Self, VerbError> {
        let service_error = |detail: String| VerbError::Service { name: service.name.clone(), detail };
        let (program, arguments) =
            service.command.split_first().ok_or_else(|| service_error("the command is empty".into()))?;
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| service_error(format!("cannot start `{program}`: {error}")))?;
        let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        Ok(Self { child, group })
    }

    async fn wait_until_ready(
        &mut self,
        client: &reqwest::Client,
        service: &DevService,
    ) -> Result<(), VerbError> {
        let service_error = |detail: String| VerbError::Service { name: service.name.clone(), detail };
        let started = Instant::now();
        let mut is_reported = false;
        while !is_ready(client, &service.ready).await {
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(service_error(format!("it exited before {} responded: {status}", service.ready)));
            }
            if started.elapsed() > READY_WITHIN {
                return Err(service_error(format!("{} does not respond", service.ready)));
            }
            if started.elapsed() > REPORT_AFTER && !is_reported {
                is_reported = true;
                print(&format!("  service   waiting for {} to respond at {}", service.name, service.ready));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    fn send(&self, signal: Signal) {
        if let Some(group) = self.group {
            // An error means that the group has no process any more.
            let _ = kill_process_group(group, signal);
        }
    }

    /// Asks the processes to stop, and waits. Those that still run afterwards are killed when `self` is dropped.
    async fn end(mut self) {
        self.send(Signal::TERM);
        drop(tokio::time::timeout(STOP_WITHIN, self.child.wait()).await);
    }
}

/// Restarts a service when its process ends, until `stop` is set.
async fn supervise(mut running: Running, service: DevService, mut stop: watch::Receiver<bool>) {
    let mut pause = PAUSE_MIN;
    loop {
        let started = Instant::now();
        let status = tokio::select! {
            status = running.child.wait() => status,
            () = stopped(&mut stop) => return running.end().await,
        };

        let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());

        // A service that ran for a long time is not in a crash loop, so its pause is short again.
        if started.elapsed() > PAUSE_MAX {
            pause = PAUSE_MIN;
        }
        print(&format!("  service   {} ended ({status}) and will be restarted", service.name));

        running = loop {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = stopped(&mut stop) => return,
            }
            pause = (2 * pause).min(PAUSE_MAX);
            match Running::start(&service) {
                Ok(running) => break running,
                Err(error) => print(&format!("  {error}")),
            }
        };
    }
}

async fn is_ready(client: &reqwest::Client, url: &str) -> bool {
    client.get(url).send().await.is_ok_and(|response| response.status().is_success())
}
