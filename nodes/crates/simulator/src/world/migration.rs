//! The step `migrate`. A test has no earlier manifest, so the runner gets a definition that only stores a state. Then it gets its own
//! definition back, and migrates the instance.

use super::{NotDone, Response, Stuck, World};
use crate::cluster::NodeId;
use crate::named::Named as _;
use cloudlysis_core::manifest::{App, SagaDef};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::runner::operate::Operation;
use cloudlysis_core::saga;
use cloudlysis_core::store::{ReadTxn as _, Store as _, Table, Txn as _, WriteBatch};
use cloudlysis_core::wire::id::{EntityId, Name};
use serde_json::{Value, json};
use std::sync::Arc;

/// The aggregate type and the event that start the earlier instance.
const START: [&str; 2] = ["cloudlysis-test", "began"];

fn with_earlier_definition(app: &App, saga: &Name) -> Arc<App> {
    let start = START.join(".");
    let manifest = json!({
        "saga": saga,
        "correlate": { &start: "event.aggregate_id" },
        "starts_on": [&start],
        "on_event": { &start: { "state": "= event.payload" } },
    });
    let earlier =
        SagaDef::of_canonical(&manifest.to_string(), None, &app.natives).expect("a valid definition");

    // Other instances keep their definition meanwhile.
    let mut app = app.clone();
    app.sagas.insert(saga.clone(), Arc::new(earlier));
    Arc::new(app)
}

impl World {
    pub(crate) fn migrate(&mut self, saga: &Name, id: &EntityId, state: &Value) -> Result<Response, NotDone> {
        let txn = &self.cluster.runner.store.committed();
        if txn.get(Table::Saga, &saga::keys::saga(&self.tenant, saga, id)).is_ok_and(|row| row.is_some()) {
            return Err(NotDone::InstanceExists);
        }

        let app = Arc::clone(&self.cluster.app);
        let [aggregate, event] = START.map(|name| Name::parse(name).expect("a name"));
        self.switch_to(&with_earlier_definition(&app, saga))?;
        self.append(&aggregate, id, &event, state)?;

        self.begin_step();
        self.forget_lineage(saga);
        self.switch_to(&app)?;
        // The test gives the state, so the instance has no history that could explain it.
        let verb = saga::Verb::Migrate { reason: Reason::parse("test").expect("a reason"), force: true };
        let tenant = self.tenant.clone();
        let saga = saga.clone();
        let correlation = id.clone();
        self.operate(Operation::Saga(saga::Operation { tenant, saga, correlation, verb }))
    }

    /// Otherwise the return to the application would be a rollback, for which `migrate` does not run.
    fn forget_lineage(&mut self, saga: &Name) {
        let mut rows = WriteBatch::default();
        rows.delete(Table::Meta, &saga::keys::lineage(saga));

        let mut txn = self.cluster.runner.store.begin().expect("tests have no faults");
        txn.apply(&rows).and_then(|()| txn.commit()).expect("tests have no faults");
    }

    fn switch_to(&mut self, app: &Arc<App>) -> Result<(), Stuck> {
        self.cluster.deploy(app, std::slice::from_ref(&self.tenant));
        for node in NodeId::ALL {
            self.cluster.recover(*node)?;
        }
        self.run_until(self.cluster.now_ns)
    }
}
