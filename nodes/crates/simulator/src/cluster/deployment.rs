//! The switch of the cluster to another version of the application.
//!
//! A real node handles nothing of a later version before its own switch. So here all nodes get the version at once, and a late one
//! is down until it has switched. No node waits for its requests in flight, as after the deadline of a drain.

use super::{Cluster, NodeId, settings};
use crate::named::Named as _;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::id::TenantId;
use std::sync::Arc;

impl Cluster {
    /// Stops all nodes; each has this application when it recovers. Returns whether the views are built again.
    pub(crate) fn deploy(&mut self, app: &Arc<App>, tenants: &[TenantId]) -> bool {
        NodeId::ALL.iter().for_each(|id| self.end_process(*id));
        let hashes = |app: &App| Vec::from_iter(app.projections.values().map(|view| view.hash.clone()));
        let has_new_views = hashes(app) != hashes(&self.app);

        let faults = self.runner.config.faults;
        self.aggregate.config = settings::aggregate(app, faults);
        self.runner.config = settings::runner(app, tenants, faults);
        self.projection.config.definitions = app.projections.clone();

        // The rules see one version of a view. To them, the new one is a view that has fallen behind.
        if has_new_views {
            self.projection.set_views(app.projections.keys().cloned().collect());
            self.replace_store_of_views();
        }
        self.app = Arc::clone(app);
        has_new_views
    }
}
