//! `cloudlysis bench cost`: starts the nodes of `dev`, and counts what single operations cost them.

use super::bench_nodes::{
    common, connect, create_empty_streams, start_embedded_broker, start_gateway, wait_until_ready,
};
use super::bench_saga::begin_journal;
use super::output::Table;
use super::{VerbError, print};
use cloudlysis_backends::runner::Watcher;
use cloudlysis_backends::upstream::{Local, Upstream};
use cloudlysis_bench::child::Server;
use cloudlysis_bench::cost::{self, Cost, Installation};
use cloudlysis_bench::saga::Waiting;
use cloudlysis_io_nats::access::Access;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::store::{Commits, HeedStore, Statistics};
use cloudlysis_nats_server::server::options::SyncPolicy;
use cloudlysis_process::partition::Journal;
use cloudlysis_process::settings::{NodeKind, SettingSources, Settings};
use cloudlysis_serve::built_in;
use cloudlysis_serve::{node, node_store};
use std::sync::Arc;
use tokio::sync::watch;

const REPLICAS: u8 = 3;

pub(super) async fn run(cluster: Option<Address>, json: bool) -> Result<(), VerbError> {
    let data =
        tempfile::tempdir().map_err(|source| VerbError::System { what: "a temporary directory", source })?;
    let service = Server::of(&["bench", "service"]).await?;
    let app = Arc::new(cost::application(service.url()));

    let (broker, embedded) = match cluster {
        Some(url) => (connect(url, Access::default()).await?, None),
        None => {
            let (broker, embedded) = start_embedded_broker(data.path(), SyncPolicy::Always).await?;
            (broker, Some(embedded))
        }
    };
    create_empty_streams(&broker, &app, if embedded.is_some() { 1 } else { REPLICAS }).await?;

    let common = common(app, broker)?;
    let of_kind = |kind| {
        Settings::load(kind, &SettingSources::default()).map(|settings| common.with_settings(settings))
    };
    let open = |name| node_store::open(data.path(), name, &common.app, &common.settings);
    let stores = [open("aggregate")?, open("projection")?, open("runner")?];
    let snapshots = stores.iter().map(HeedStore::snapshots).collect();
    let statistics = stores.each_ref().map(HeedStore::statistics);
    let [aggregate_store, view_store, runner_store] = stores;
    let view_statistics = view_store.statistics();

    let (aggregate, commands) = node::aggregate(&common, aggregate_store)?;
    let (projection, queries) = node::projection(&of_kind(NodeKind::Projection)?, view_store)?;
    let upstream = Upstream::of_commands(commands.clone());

    let sagas = Waiting::default();
    let notified = sagas.clone();
    let watcher = Watcher::new(move |finished| notified.finished(&finished));
    let (runner_store, journal) = match embedded {
        Some(_) => (runner_store, Journal::Local(Commits::Journaled)),
        None => begin_journal(&common.broker, REPLICAS, runner_store).await?,
    };
    let runner = node::runner_with(&of_kind(NodeKind::Runner)?, runner_store, journal, upstream, watcher)?;
    for node in [&aggregate, &projection, &runner] {
        wait_until_ready(node).await?;
    }

    let router = projection.services.clone().merge(runner.services.clone());
    let nodes = Upstream::local(Local { commands, queries: Some(queries), router, replicas: None });
    let (_stop, stopping) = watch::channel(false);
    let sync_count = embedded.as_ref().map(|embedded| embedded.sync_count());
    let broker_syncs = move || sync_count.as_ref().map_or(0, |count| count());
    let installation = Installation {
        gateway: start_gateway(Arc::clone(&common.app), nodes, None, stopping).await?,
        broker: common.broker.clone(),
        sagas,
        stores: snapshots,
        view_store: view_statistics,
        syncs: Box::new(move || statistics.iter().map(Statistics::syncs).sum::<u64>() + broker_syncs()),
    };
    let costs = installation.count().await;

    // Everything is stopped before an error of the measurement is returned.
    let stopped = runner.stop().await.and(projection.stop().await).and(aggregate.stop().await);
    if let Some(embedded) = embedded {
        built_in::stop(embedded, Some(common.broker.connection())).await?;
    }

    print_costs(&costs?, json);
    Ok(stopped.done()?)
}

fn print_costs(costs: &[Cost], json: bool) {
    let mut table = Table::new(cost::HEADER.to_owned());
    for cost in costs {
        if json { print(&serde_json::json!(cost).to_string()) } else { table.row(&cost.text()) }
    }
}
