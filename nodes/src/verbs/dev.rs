//! `cloudlysis dev`: `serve all` with other defaults, a watcher, a clock, and the services of the application.

mod saved;
mod settings;

use super::services::Services;
use super::validate::contents;
use super::{VerbError, print};
use crate::cli::DevArguments;
use cloudlysis_backends::admin::clock;
use cloudlysis_gateway::gateway::console;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::clock::{Clock, skipped_ms};
use cloudlysis_process::application::watch::{TooManyFiles, Watch};
use cloudlysis_process::probes::Probes;
use cloudlysis_process::settings::Key;
use cloudlysis_process::shutdown::ShutdownSource;
use cloudlysis_process::status::is_halt_reason;
use cloudlysis_process::telemetry;
use cloudlysis_serve::launch::{Development, Launch};
use cloudlysis_serve::lifecycle::{self, Opened, Serving};
use std::convert::Infallible;
use std::time::{Duration, Instant};

/// After this time, `dev` prints which parts are not ready.
const READY_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn run(arguments: DevArguments) -> Result<(), VerbError> {
    let started = Instant::now();
    // A first start has nothing to say beside its banner.
    telemetry::set_quiet(!arguments.data.join("runner").exists());

    // The watch starts first, so that no change is missed.
    let watch = (!arguments.no_watch).then(|| Watch::start(&arguments.application.app_dir));
    restore_clock(&arguments)?;
    let development = Development { sync: arguments.broker_sync, print_findings: saved::print_findings };
    let launch = Launch { development: Some(development), ..arguments.application.launch() };
    let mut opened = lifecycle::open(settings::load(&arguments)?, launch).await?;
    print_heading(&opened, &arguments);

    // Effects call the services that have an address. The others are workers, which call the gateway.
    let (folder, url) = (opened.app(), opened.url());
    let wanted = folder.dev_services.iter().filter(|_| arguments.services).cloned();
    let (servers, workers): (Vec<_>, Vec<_>) = wanted.partition(|service| service.ready.is_some());
    let services = tokio::select! {
        services = Services::start(&servers, &url) => services,
        _ = opened.signals.requested() => return Ok(opened.abandon().await?),
    };
    let services = match services {
        Ok(services) => services,
        Err(error) => return opened.abandon().await.map_err(Into::into).and(Err(error)),
    };

    let mut of_workers = Ok(());
    let running = opened.run(async |serving, signals| {
        print_addresses(&serving, &folder.fingerprint);
        match Services::start(&workers, &url).await {
            Ok(workers) => {
                tokio::select! {
                    _ = signals.requested() => {}
                    never = work(&serving, watch, started) => match never {},
                }
                // They report their jobs while the gateway still serves.
                workers.stop().await;
            }
            Err(error) => of_workers = Err(error),
        }
        ShutdownSource::Supervisor
    });
    let stopped = running.await;

    services.stop().await;
    of_workers?;
    Ok(stopped?)
}

/// It never ends, even if the manifests are not watched.
async fn work(serving: &Serving, watch: Option<Result<Watch, TooManyFiles>>, started: Instant) -> Infallible {
    let readiness = async {
        print_readiness(&serving.probes, started).await;
        telemetry::set_quiet(false);
    };
    tokio::join!(readiness, saved::follow(watch, serving.folder.as_ref()));
    std::future::pending().await
}

fn restore_clock(arguments: &DevArguments) -> Result<(), VerbError> {
    if arguments.broker.is_some() {
        return Ok(());
    }
    clock::restore(&arguments.data)
        .map_err(|source| VerbError::System { what: "the file `clock` in the data directory", source })
}

fn print_heading(opened: &Opened, arguments: &DevArguments) {
    let version = env!("CARGO_PKG_VERSION");
    let state = if opened.has_checkpoints() { "existing" } else { "new" };
    print(&format!(
        "cloudlysis {version} dev   {}   data {} ({state})",
        opened.app().name,
        arguments.data.display()
    ));

    if skipped_ms() > 0 {
        let now = Clock::default().now().wall.rfc3339();
        print(&format!("  clock     {}", super::clock::describe(&now, skipped_ms())));
    }
    let note = if arguments.broker.is_none() { "   built-in" } else { "" };
    print(&format!("  broker    {}{note}", Address::from(opened.settings().text(Key::Broker))));
}

fn print_addresses(Serving { settings, app, url, .. }: &Serving, of_folder: &str) {
    if app.fingerprint != of_folder {
        print(&format!("  version   {} is deployed, so the folder is not used", app.version()));
    }
    print(&format!("  gateway   {url}"));
    if console::is_served(settings) {
        print(&format!("  console   {url}/console/"));
    }
    for webhook in app.webhooks.values() {
        print(&format!("  webhook   {url}{}", webhook.path()));
    }
    print(&format!("  loaded    {}", contents(app)));
}

/// Prints when everything is ready. If that takes long, prints once what is not ready.
async fn print_readiness(probes: &Probes, started: Instant) {
    // Services may have been compiled before. That time does not count here.
    let waiting_since = Instant::now();
    let mut is_reported = false;
    loop {
        let reasons = probes.not_ready();
        if reasons.is_empty() {
            print(&format!("ready in {:.1} s", started.elapsed().as_secs_f64()));
            return;
        }

        let halted = reasons.iter().any(|reason| is_halt_reason(reason));
        if !is_reported && (halted || waiting_since.elapsed() > READY_WITHIN) {
            print("not ready:");
            reasons.iter().for_each(|reason| print(&format!("  {reason}")));
            is_reported = true;
        }

        // A halted node will never be ready.
        if halted {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
