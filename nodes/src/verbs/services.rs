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
use cloudlysis_io_nats::task;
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
    pub(super) async fn start(services: &[DevService], gateway_url: &str) -> Result<Self, VerbError> {
        let client = http::client(|client| client.no_proxy().timeout(Duration::from_secs(2)))?;
        let mut started = Self::default();
        for service in services {
            if let Some(url) = &service.ready
                && is_ready(&client, url).await
            {
                print(&format!("  service   {} is already running ({url})", service.name));
                continue;
            }

            let mut running = Running::start(service, gateway_url)?;
            if let Some(url) = &service.ready {
                running.wait_until_ready(&client, service, url).await?;
            }
            let url = service.ready.as_ref().map(|url| format!(" ({url})")).unwrap_or_default();
            print(&format!("  service   {} started{url}", service.name));
            started.supervised.push(task::spawn(supervise(
                running,
                service.clone(),
                gateway_url.to_owned(),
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
    fn start(service: &DevService, gateway_url: &str) -> Result<Self, VerbError> {
        let service_error = |detail: String| VerbError::Service { name: service.name.clone(), detail };
        let (program, arguments) =
            service.command.split_first().ok_or_else(|| service_error("the command is empty".into()))?;
        let child = Command::new(program)
            .args(arguments)
            .env("CLOUDLYSIS_URL", gateway_url)
            .stdin(Stdio::null())
            // Servers print each request. What a worker prints is the output of the user's own code.
            .stdout(if service.ready.is_some() { Stdio::null() } else { Stdio::inherit() })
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
        url: &str,
    ) -> Result<(), VerbError> {
        let service_error = |detail: String| VerbError::Service { name: service.name.clone(), detail };
        let started = Instant::now();
        let mut is_reported = false;
        while !is_ready(client, url).await {
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(service_error(format!("it exited before {url} responded: {status}")));
            }
            if started.elapsed() > READY_WITHIN {
                return Err(service_error(format!("{url} does not respond")));
            }
            if started.elapsed() > REPORT_AFTER && !is_reported {
                is_reported = true;
                print(&format!("  service   waiting for {} to respond at {url}", service.name));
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
async fn supervise(
    mut running: Running,
    service: DevService,
    gateway_url: String,
    mut stop: watch::Receiver<bool>,
) {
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
            match Running::start(&service, &gateway_url) {
                Ok(running) => break running,
                Err(error) => print(&format!("  {error}")),
            }
        };
    }
}

async fn is_ready(client: &reqwest::Client, url: &str) -> bool {
    client.get(url).send().await.is_ok_and(|response| response.status().is_success())
}
