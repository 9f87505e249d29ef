//! `cloudlysis serve`: runs a process with one role, or with all of them.

mod backups;
mod broker;

use super::validate::contents;
use super::{VerbError, print};
use crate::cli::{Flags, NodeFlags, Serve};
use cloudlysis_gateway::gateway::console;
use cloudlysis_io_nats::address::Address;
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_serve::launch::Launch;
use cloudlysis_serve::lifecycle::{self, Serving};

pub(super) async fn run(serve: Serve) -> Result<(), VerbError> {
    let (kind, flags): (_, &dyn Flags) = match &serve {
        Serve::All(flags) => (NodeKind::All, flags),
        Serve::Gateway(flags) => (NodeKind::Gateway, flags),
        Serve::Aggregate(flags) => (NodeKind::Aggregate, flags),
        Serve::Projection(flags) => (NodeKind::Projection, flags),
        Serve::Runner(flags) => (NodeKind::Runner, flags),
        Serve::Sink(flags) => (NodeKind::Sink, flags),
        Serve::Broker(arguments) => return broker::serve(arguments).await,
    };
    let Some(settings) = load_settings(kind, flags)? else { return Ok(()) };
    let launch = Launch { name: flags.node().app.clone(), ..flags.node().application.launch() };

    if kind == NodeKind::Gateway {
        let announce =
            |url: &str| print(&format!("cloudlysis {} gateway   {url}", env!("CARGO_PKG_VERSION")));
        return Ok(cloudlysis_serve::gateway::serve(&settings, &launch, announce).await?);
    }

    backups::create_folder(&settings)?;
    let opened = lifecycle::open(settings, launch).await?;
    let running = opened.run(async |serving, signals| {
        announce(&serving);
        let _backups = backups::Schedule::start(serving);
        signals.requested().await
    });
    Ok(running.await?)
}

/// Loads the settings. Returns `None` if they were only printed (`--dump-config`).
fn load_settings(node: NodeKind, flags: &dyn Flags) -> Result<Option<Settings>, VerbError> {
    let settings = Settings::load(node, &flags.sources())?;
    // A configuration with an invalid token is refused here too, because the node would not start.
    settings.admin_token()?;

    let NodeFlags { dump_config, json, .. } = *flags.node();
    if !dump_config {
        return Ok(Some(settings));
    }
    if json {
        print(&settings.to_json().to_string());
    } else {
        print(settings.to_toml().trim_end());
    }
    Ok(None)
}

fn announce(Serving { settings, app, url, .. }: &Serving) {
    print(&format!(
        "cloudlysis {} {}   {url}   {}",
        env!("CARGO_PKG_VERSION"),
        settings.node(),
        contents(app)
    ));
    if settings.node() != NodeKind::All {
        return;
    }

    print(&format!("  broker    {}", Address::from(settings.text(Key::Broker))));
    if console::is_served(settings) {
        print(&format!("  console   {url}/console/"));
    }
}
