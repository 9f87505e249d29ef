//! Builds a sink: a projection node that has only the chosen views, and the tasks that write them to PostgreSQL.

use super::{Common, Node, observed_projection};
use crate::ServeError;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::task;
use cloudlysis_sink::{Options, Sink, Source};
use std::collections::BTreeSet;
use std::sync::Arc;

pub fn sink(common: &Common, store: HeedStore) -> Result<Node, ServeError> {
    let mut options = Options::read(&common.settings, &common.app)?;
    let views: BTreeSet<Name> =
        common.app.projections.keys().filter(|view| options.has_view(view)).cloned().collect_tree();
    let own_part = move |app: Arc<App>| {
        let mut app = Arc::unwrap_or_clone(app);
        app.projections.retain(|view, _| views.contains(view));
        Arc::new(app)
    };

    let sink = Arc::new(Sink::new(&options));
    let directory = store.directory().to_owned();
    let store_id = store.store_id().to_owned();
    let (node, queries, mut app) =
        observed_projection(common, store, Some(sink.observer()), Some(sink.erased()), own_part)?;
    let source = Source { shared: queries.shared(), erased: queries.erased(), directory };

    // Changes that were not written are no loss: writers that start compare each table with its view.
    let writing = Arc::clone(&sink);
    let broker = common.broker.clone();
    let settings = common.settings.clone();
    let writers = task::spawn(async move {
        loop {
            let mut tasks = writing.start(&options, &source, &broker, &store_id);
            if app.changed().await.is_err() {
                return;
            }

            // A deployment can change the columns. The process has checked these options before its switch.
            tasks.shutdown().await;
            options = Options::read(&settings, &app.borrow_and_update()).unwrap_or(options);
        }
    });

    let partition = node.join;
    let join = Box::pin(async move {
        writers.abort();
        drop(writers.await);
        partition.await;
    });
    Ok(Node { findings: Arc::new(move || sink.findings()), join, ..node })
}
