//! Builds a sink: a projection node that has only the chosen views, and the tasks that write them to PostgreSQL.

use super::{Common, Node, observed_projection};
use crate::ServeError;
use cloudlysis_core::manifest::App;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_sink::{Options, Sink, Source};
use std::sync::Arc;

pub fn sink(common: &Common, store: HeedStore, options: Options) -> Result<Node, ServeError> {
    let mut app = App::clone(&common.app);
    app.projections.retain(|view, _| options.has_view(view));
    let common = Common { app: Arc::new(app), ..common.clone() };

    let sink = Sink::new(options);
    let directory = store.directory().to_owned();
    let store_id = store.store_id().to_owned();
    let (node, queries) = observed_projection(&common, store, Some(sink.observer()), Some(sink.erased()))?;
    let source = Source { shared: queries.shared(), erased: queries.erased(), directory };
    let tasks = sink.start(&source, &common.broker, &store_id);

    // Changes that were not written are no loss: the next start compares each table with its view.
    let partition = node.join;
    let join = Box::pin(async move {
        drop(tasks);
        partition.await;
    });
    Ok(Node { findings: Arc::new(move || sink.findings()), join, ..node })
}
