//! A projection node with the view `odd` in several versions. Each consumer gets its own copy of the stream.

use super::{
    Config, Harness, Input, Output, Projection, Sent, Upstream, config_with, event, message, name, sent,
    store, tenant,
};
use crate::projection::operate::ViewVerb;
use crate::projection::{Catalog, Role, check_indexes};
use crate::query::{Query, QueryError, Search, View};
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::wire::envelope::{Event, EventMessage};
use cloudlysis_machine::wire::id::Name;
use serde_json::Value;
use std::collections::BTreeMap;

/// A view with these further lines and this program for `stock_added`. `stock_sold` deletes a row.
pub(super) fn view(lines: &str, project: &str) -> Config {
    let added = format!("stock.stock_added: {{ view_id: event.aggregate_id, project: {project} }}");
    let sold = "stock.stock_sold: { view_id: event.aggregate_id, project: { delete: true } }";
    config_with("odd", &format!("projection: odd\n{lines}\non:\n  {added}\n  {sold}"))
}

pub(super) struct Node {
    pub(super) harness: Harness<Projection>,
    stream: Upstream,
    pub(super) copies: BTreeMap<Name, Upstream>,
    versions: BTreeMap<(String, String), u64>,
    pub(super) responses: Vec<Result<u32, Refusal>>,
}

impl Node {
    pub(super) fn new(config: Config) -> Self {
        let (copies, versions, responses) = Default::default();
        Self { harness: Harness::new(config), stream: Upstream::new(), copies, versions, responses }
    }

    pub(super) fn deploy(&mut self, config: Config) {
        let now = self.harness.now;
        self.harness = Harness::with(self.harness.store.clone(), config);
        self.harness.now = now;
        self.turn(Vec::new());
    }

    pub(super) fn change_stream(&mut self, change: impl Fn(&mut Upstream)) {
        self.copies.values_mut().chain([&mut self.stream]).for_each(change);
    }

    /// Stores the next event of an aggregate, and returns its sequence. `kind` begins with the aggregate type.
    pub(super) fn store(&mut self, tenant: &str, id: &str, kind: &str, payload: Value) -> u64 {
        let version = self.versions.entry((tenant.to_owned(), id.to_owned())).or_default();
        *version += 1;
        let (aggregate, timestamp) = (name(&kind[..5]), Some(self.harness.now.wall.rfc3339()));
        let message = EventMessage {
            aggregate,
            timestamp,
            ..message(tenant, id, *version, vec![event(kind, payload)])
        };
        self.change_stream(|stream| _ = store(stream, &message));
        self.stream.facts().last_seq
    }

    pub(super) fn add(&mut self, id: &str, payload: Value) -> u64 {
        self.store("acme", id, "stock_added", payload)
    }

    pub(super) fn erase(&mut self, id: &str) {
        let version = self.versions.get(&("acme".to_owned(), id.to_owned())).map_or(1, |last| last + 1);
        self.change_stream(|stream| {
            _ = store(stream, &message("acme", id, version, vec![Event::erasure(None)]))
        });
    }

    /// Runs turns until the broker has answered all requests.
    pub(super) fn turn(&mut self, mut inputs: Vec<Input>) {
        loop {
            for output in self.harness.turn(std::mem::take(&mut inputs)) {
                if let Output::ViewResponded(reply) = output {
                    self.responses.push(reply.response);
                } else if let Output::Consumer { view, output } = output {
                    let copy = self.copies.entry(view.clone()).or_insert_with(|| self.stream.clone());
                    inputs.extend(copy.perform(output).map(|fact| sent(view.as_str(), fact)));
                }
            }
            for (version, _) in self.harness.machine().consumers() {
                check_indexes(&self.harness.store, version).expect("INV-PRJ-5");
            }
            if inputs.is_empty() {
                return;
            }
        }
    }

    /// Returns whether there was an event for this version.
    pub(super) fn deliver(&mut self, version: &str) -> bool {
        let delivery = self.copies.get_mut(&name(version)).and_then(Upstream::serve);
        delivery.map(|delivery| self.turn(vec![sent(version, Sent::Message(delivery))])).is_some()
    }

    pub(super) fn deliver_all(&mut self) {
        let versions: Vec<Name> = self.copies.keys().cloned().collect();
        versions.iter().for_each(|version| while self.deliver(version.as_str()) {});
    }

    /// Runs the timers that are due, without deliveries.
    pub(super) fn run_timers(&mut self) {
        while self.harness.deadline().is_some_and(|(at, _)| at <= self.harness.now.mono) {
            self.turn(Vec::new());
        }
    }

    /// Runs until nothing is left to do in the next second.
    pub(super) fn settle(&mut self) {
        for _ in 0..10_000 {
            self.deliver_all();
            let Some(ms @ ..=1_000) =
                self.harness.deadline().map(|(at, _)| at.ms_since(self.harness.now.mono))
            else {
                return;
            };
            self.harness.advance_without_waking(ms);
            self.turn(Vec::new());
        }
        panic!("the machine does not come to rest");
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.harness.advance_without_waking(ms);
        self.settle();
    }

    /// `None` while the response is outstanding.
    pub(super) fn ask(&mut self, verb: ViewVerb) -> Option<Result<u32, String>> {
        self.responses.clear();
        self.turn(vec![Input::ViewRequest { ticket: 1, view: name("odd"), verb }]);
        self.responses.pop().map(|response| response.map_err(|refusal| refusal.to_string()))
    }

    /// The numbers of the retired version, the serving one and the candidate; 0 for none.
    pub(super) fn roles(&self) -> [u32; 3] {
        let catalog = Catalog::read(&self.harness.store, &name("odd")).expect("reads").unwrap_or_default();
        let roles = [Role::is_retired, Role::is_serving, Role::is_candidate]
            .map(|role| catalog.find(role).map_or(0, |version| version.number));
        assert_eq!(roles.iter().filter(|number| **number > 0).count(), catalog.versions.len(), "{catalog:?}");
        roles
    }

    pub(super) fn view(&self) -> Option<View> {
        let view = View::open(&self.harness.store, &tenant("acme"), &name("odd")).expect("reads");
        view.map(|view| View { faults: super::injected_faults(), ..view })
    }

    pub(super) fn row(&self, id: &str) -> Value {
        let row = self.view().expect("it responds").row(
            &self.harness.store,
            &id.parse().expect("an id"),
            self.harness.now.wall,
        );
        row.expect("reads").map_or(Value::Null, |row| row.value)
    }

    pub(super) fn search<T>(&self, filter: &str, sort: &str, read: impl FnOnce(Search<'_>) -> T) -> T {
        let view = &self.view().expect("it responds");
        let parsed = Query::parse(filter, sort, "").expect(filter);
        let query = &parsed.typed(&self.harness.store, view).expect("reads");
        read(Search {
            txn: &self.harness.store,
            view,
            query,
            rules: None,
            now: self.harness.now.wall,
            is_late: &|| false,
        })
    }

    /// The ids of all pages.
    pub(super) fn ids(&self, filter: &str, sort: &str, limit: usize) -> Result<Vec<String>, QueryError> {
        let (mut ids, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let page = self.search(filter, sort, |search| search.page(&after, limit))?;
            assert!(page.rows.len() <= limit && ids.len() < 1_000);
            ids.extend(page.rows.iter().map(|row| row.id.to_string()));
            next = page.next;
        }
        Ok(ids)
    }
}
