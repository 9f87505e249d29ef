//! Runs the server command from start to shutdown.

use super::files::{Ports, ProcessFiles};
use super::flags::Flags;
use super::logging::{self, LogOutput};
use super::monitor::Monitor;
use super::settings::Settings;
use super::signals::{SignalAction, Signals};
use super::{digest, reload, system};
use crate::server::options::{JetStream, Listen, Options, Store};
use crate::server::{self, Handle, PROTOCOL_VERSION, Running, StartError};
use cloudlysis_local::task;
use cloudlysis_log_store::Cipher;
use cloudlysis_nats_core::nats::Auth;
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// The banner of the original server, because users look for it.
const BANNER: [&str; 4] = [
    r"    _ ___ _____ ___ _____ ___ ___   _   __  __",
    r" _ | | __|_   _/ __|_   _| _ \ __| /_\ |  \/  |",
    r"| || | _|  | | \__ \ | | |   / _| / _ \| |\/| |",
    r" \__/|___| |_| |___/ |_| |_|_\___/_/ \_\_|  |_|",
];

/// Runs until the process is asked to stop, or until the broker fails. The error is a text for the user.
pub(super) async fn run(flags: &Flags, mut settings: Settings, program: &str) -> Result<(), String> {
    let log_output =
        logging::start(&settings.log).map_err(|error| format!("error opening log file: {error}"))?;
    let mut signals = Signals::listen().map_err(|error| error.to_string())?;

    let server_id = server::new_server_id();
    settings.options.server_id = Some(server_id.clone());
    log_start(&settings, &server_id);
    let running = server::start(settings.options.clone()).await.map_err(|error| log_start_error(&error))?;
    let monitoring = match &settings.options.monitor {
        None => None,
        Some(listen) => Some(start_monitor(listen, &settings.options, &server_id, &running).await?),
    };

    system::start(&settings.options, &server_id, &running).await;

    let mut process_files = ProcessFiles::default();
    write_process_files(&mut process_files, &settings, &running, monitoring, program)?;
    log_ready(&settings.options, &running);

    let handle = running.handle();
    loop {
        tokio::select! {
            () = handle.stopped() => break,
            action = signals.next() => match action {
                SignalAction::Stop => break,
                SignalAction::Reload => reconfigure(flags, &mut settings, &handle).await,
                SignalAction::Reopen => reopen(&log_output),
                SignalAction::EnterLameDuckMode => handle.enter_lame_duck_mode().await,
            },
        }
    }

    tracing::info!("Initiating Shutdown...");
    let has_jetstream = settings.options.jetstream.is_some();
    if has_jetstream {
        tracing::info!("Initiating JetStream Shutdown...");
    }
    let result = running.stop().await;
    if has_jetstream {
        tracing::info!("JetStream Shutdown");
    }
    drop(process_files);
    tracing::info!("Server Exiting..");
    result.map_err(|halt| halt.to_string())
}

/// Logs why the broker cannot start, and returns the text for the user.
fn log_start_error(error: &StartError) -> String {
    if let StartError::Bind { address, source } = error {
        tracing::error!("Error listening on port: {address}, \"{source}\"");
    } else {
        tracing::error!("Can't start: {error}");
    }
    error.to_string()
}

fn log_start(settings: &Settings, server_id: &str) {
    let options = &settings.options;
    tracing::info!("Starting nats-server");
    tracing::info!("  Version:  {PROTOCOL_VERSION}");
    tracing::info!("  Git:      [cloudlysis {}]", env!("CARGO_PKG_VERSION"));
    tracing::info!("  Name:     {}", options.server_name.as_deref().unwrap_or(server_id));
    tracing::info!("  ID:       {server_id}");

    if !options.tags.is_empty() {
        tracing::info!("  Tags:     [{}]", options.tags.join(" "));
    }
    if options.auth != Auth::Open {
        tracing::debug!("Authentication required for client connections");
    }
    if let Some(path) = &settings.config_file {
        tracing::info!("Using configuration file: {} ({})", path.display(), digest(path));
    }
    settings.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    if let Some(jetstream) = &options.jetstream {
        log_jetstream_start(jetstream);
    }
}

fn log_jetstream_start(jetstream: &JetStream) {
    tracing::info!("Starting JetStream");
    BANNER.iter().for_each(|line| tracing::info!("{line}"));
    tracing::info!("");
    tracing::info!("---------------- JETSTREAM ----------------");

    let limit =
        |bytes: Option<u64>| bytes.map_or_else(|| "Unlimited".to_owned(), |bytes| format!("{bytes} B"));
    tracing::info!("  Strict:          true");
    tracing::info!("  Max Memory:      {}", limit(jetstream.memory_bytes_max));
    tracing::info!("  Max Storage:     {}", limit(jetstream.storage_bytes_max));
    match &jetstream.store {
        Store::Memory => tracing::info!("  Store Directory: none"),
        Store::Directory { directory, .. } => {
            tracing::info!("  Store Directory: \"{}\"", directory.display())
        }
    }
    match jetstream.encryption.as_ref().map(|encryption| encryption.cipher) {
        Some(Cipher::ChaCha20Poly1305) => tracing::info!("  Encryption:      ChaCha20-Poly1305"),
        Some(Cipher::AesGcm) => tracing::info!("  Encryption:      AES-GCM"),
        None => {}
    }
    if let Some(domain) = &jetstream.domain {
        tracing::info!("  Domain:          {domain}");
    }
    tracing::info!("-------------------------------------------");
}

/// Starts the HTTP monitor, and returns its address.
async fn start_monitor(
    listen: &Listen,
    options: &Options,
    server_id: &str,
    running: &Running,
) -> Result<SocketAddr, String> {
    let address = format!("{}:{}", listen.host, listen.port);
    let bind_error = |error: std::io::Error| {
        tracing::error!("Can't listen to the monitor port: {address}: {error}");
        format!("can't listen to the monitor port {address}: {error}")
    };
    let listener = TcpListener::bind((listen.host.as_str(), listen.port)).await.map_err(bind_error)?;
    let local = listener.local_addr().map_err(bind_error)?;
    tracing::info!("Starting http monitor on {local}");
    let monitor =
        Monitor::of(running.handle(), options.clone(), server_id.to_owned(), running.address.port());
    task::spawn(axum::serve(listener, monitor.router()).into_future());
    Ok(local)
}

fn write_process_files(
    process_files: &mut ProcessFiles,
    settings: &Settings,
    running: &Running,
    monitoring: Option<SocketAddr>,
    program: &str,
) -> Result<(), String> {
    let Settings { options, pid_file, ports_file_dir, .. } = settings;
    if let Some(path) = pid_file {
        process_files
            .write_pid(path)
            .map_err(|error| format!("could not write pid file {}: {error}", path.display()))?;
    }

    if let Some(directory) = ports_file_dir {
        let websocket = running.websocket.map(|address| {
            (address, options.websocket.as_ref().is_some_and(|websocket| websocket.tls.is_some()))
        });
        let encrypted = options.tls.is_some();
        let ports = Ports { clients: running.address, encrypted, monitoring, websocket };
        let written = process_files.write_ports(directory, program, &ports);
        written.map_err(|error| format!("could not write ports file in {}: {error}", directory.display()))?;
    }
    Ok(())
}

fn log_ready(options: &Options, running: &Running) {
    if let (Some(address), Some(websocket)) = (running.websocket, &options.websocket) {
        let scheme = if websocket.tls.is_some() { "wss" } else { "ws" };
        tracing::info!("Listening for websocket clients on {scheme}://{address}");
        if websocket.tls.is_none() {
            tracing::warn!("Websocket not configured with TLS. DO NOT USE IN PRODUCTION!");
        }
    }
    tracing::info!("Listening for client connections on {}", running.address);
    if options.tls.as_ref().is_some_and(|tls| !tls.optional) {
        tracing::info!("TLS required for client connections");
    }
    tracing::info!("Server is ready");
}

/// Applies the changes of the configuration. If a change needs a restart, no change is applied.
async fn reconfigure(flags: &Flags, settings: &mut Settings, handle: &Handle) {
    let result = flags.settings().and_then(|mut new| {
        // The ID belongs to this run, and is in no configuration.
        new.options.server_id.clone_from(&settings.options.server_id);
        reload::is_possible(settings, &new).map(|()| new)
    });
    match result {
        Ok(new) => {
            *settings = new;
            let options = &settings.options;
            handle.reconfigure(options.auth.clone(), options.limits).await;
            let digest = settings.config_file.as_deref().map(digest).unwrap_or_default();
            tracing::info!("Reloaded server configuration ({digest})");
        }
        Err(text) => tracing::error!("Failed to reload server configuration: {}", text.trim_end()),
    }
}

fn reopen(log_output: &LogOutput) {
    match log_output.reopen() {
        Ok(true) => tracing::info!("File log re-opened"),
        Ok(false) => tracing::info!("File log re-open ignored, not a file logger"),
        Err(error) => tracing::error!("File log could not be re-opened: {error}"),
    }
}
