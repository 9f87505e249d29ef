//! The applications of the simulated worlds. Most worlds have the example shop with short delays, an alarm clock, a bank, and
//! recurring schedules. A [generated](crate::generated) application replaces all of these.

use crate::generated::changes::Version;
use crate::plan::{Application, WorldPlan};
use cloudlysis_core::manifest::{AggregateDef, App, EffectDef, SagaDef, SourceFile};
use cloudlysis_core::plan::Planner;
use cloudlysis_core::plan::shapes::Shapes;
use cloudlysis_core::runner::Source;
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

/// The manifests that a deployment changes: a saga, a view, an aggregate, and a view that it removes.
const CHECKOUT: &str = "sagas/checkout.yaml";
const SUMMARY: &str = "projections/order_summary.yaml";
const OPEN_ORDERS: &str = "projections/open_orders.yaml";
const STOCK: &str = "aggregates/stock.yaml";
/// The aggregate that gets an upcast in the edition of the views.
const ORDER: &str = "aggregates/order.yaml";
const VIEWS_EDITION: u8 = 3;

/// Manifests of the simulator. They are added to those of the shop, or replace them.
const ADDED: [&str; 12] = [
    "aggregates/account.yaml",
    "aggregates/transfer.yaml",
    "sagas/transfer.yaml",
    "sagas/alarm.yaml",
    "sagas/round.yaml",
    "schedules/rounds.yaml",
    "schedules/queued_rounds.yaml",
    "schedules/counts.yaml",
    "effects/count.yaml",
    "effects/send_receipt.yaml",
    "effects/charge_card.yaml",
    "effects/ship_parcel.yaml",
];

static SHOP: LazyLock<Editions> = LazyLock::new(|| {
    let load = |edition| Arc::new(load(&shop_folder(), &ADDED, edition));
    Editions { first: load(1), next: load(2), next_views: load(VIEWS_EDITION), deployed: Vec::new() }
});
static CLAIMS: LazyLock<Arc<AggregateDef>> = LazyLock::new(|| Arc::new(AggregateDef::of_claims()));

/// The definitions of a world, before and after a deployment.
#[derive(Clone, Debug)]
pub struct Editions {
    pub first: Arc<App>,
    /// Its sagas, a view and the state of the stock have another `edition`. The shop also loses a view, and gets other indexes.
    pub next: Arc<App>,
    /// What a deployment gives to the projection node. The shop also gets an upcast with a constant. It changes a field that
    /// only views read, so the rows of a version show whose upcasts it has applied.
    pub next_views: Arc<App>,
    /// In a generated world: the first version, and those that have been deployed since.
    pub deployed: Vec<Deployed>,
}

/// A version of a generated application that is or was active.
#[derive(Clone, Debug)]
pub struct Deployed {
    pub app: Arc<App>,
    pub version: Arc<Version>,
    pub is_rollback: bool,
}

impl Editions {
    /// The shop is loaded only once.
    pub fn of_shop() -> &'static Self {
        &SHOP
    }

    /// # Panics
    /// If a generated manifest is invalid.
    pub fn of(plan: &WorldPlan) -> Self {
        if plan.application != Application::Generated {
            return SHOP.clone();
        }

        let load = |version: &Version| load_generated(version).unwrap_or_else(|errors| panic!("{errors}"));
        let version = Arc::new(Version::first(&plan.shape, 1));
        let mut first = load(&version);
        if !plan.deployments.is_empty() {
            let empty = Planner::new(&first, &first, &Shapes::default()).finish(&OpenWork::default());
            let deployment = empty.deployment(&first, &first, 1);
            first = first.deployed(deployment);
        }

        let first = Arc::new(first);
        let next =
            if plan.deploys { Arc::new(load(&Version::first(&plan.shape, 2))) } else { Arc::clone(&first) };
        let deployed = vec![Deployed { app: Arc::clone(&first), version, is_rollback: false }];
        Self { first, next_views: Arc::clone(&next), next, deployed }
    }

    /// The last version that was deployed, or else the first edition.
    pub(crate) fn active(&self) -> &Arc<App> {
        self.deployed.last().map_or(&self.first, |deployed| &deployed.app)
    }

    /// All definitions that a node can have had. The active ones come first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &App> {
        let deployed = self.deployed.iter().rev().map(|deployed| &deployed.app);
        deployed.chain([&self.first, &self.next, &self.next_views]).map(Arc::as_ref)
    }

    /// The active definition of an aggregate type, or that of claims.
    pub(crate) fn aggregate(&self, name: &Name) -> Option<&Arc<AggregateDef>> {
        self.active().aggregates.get(name).or((CLAIMS.name == *name).then_some(&CLAIMS))
    }

    /// The definition of a saga with this hash.
    pub(crate) fn saga(&self, hash: &str) -> Option<&Arc<SagaDef>> {
        self.all().flat_map(|app| app.sagas.values()).find(|saga| saga.hash == hash)
    }

    /// The last definition of an effect. Its delivery is the same in all versions.
    pub(crate) fn effect(&self, name: &Name) -> Option<&Arc<EffectDef>> {
        self.all().find_map(|app| app.effects.get(name))
    }

    /// The number that the saga with this hash writes into its state.
    pub(crate) fn edition_of(&self, hash: &str) -> Option<u8> {
        let deployed = self.deployed.iter().map(|deployed| (&deployed.app, deployed.version.edition));
        let mut all = deployed.chain([(&self.first, 1), (&self.next, 2)]);
        all.find(|(app, _)| app.sagas.values().any(|saga| saga.hash == hash)).map(|(_, edition)| edition)
    }

    /// The state of an aggregate for the fold with this hash, computed from the state in the first edition; `None` if no
    /// edition has this fold.
    pub(crate) fn state_under(&self, fold: &str, state: &Value) -> Option<Value> {
        let has = |app: &App| app.aggregates.values().any(|aggregate| aggregate.fold == fold);
        if has(&self.first) || self.deployed.iter().any(|deployed| has(&deployed.app)) || CLAIMS.fold == fold
        {
            return Some(state.clone());
        }

        let mut state = state.clone();
        state["edition"] = json!(2);
        has(&self.next).then_some(state)
    }

    /// The aggregate types that a view reads. Its name can have a version.
    pub(crate) fn sources_of(&self, version: &Name) -> impl Iterator<Item = &Name> {
        let views = self.first.projections.values();
        let views = views.filter(|view| version.as_str().starts_with(view.name.as_str()));
        views.flat_map(|view| view.on.keys()).map(|(kind, _)| kind)
    }

    /// The aggregate types whose events sagas read.
    pub(crate) fn sources_of_sagas(&self) -> impl Iterator<Item = &Name> {
        self.active().sagas.values().flat_map(|saga| saga.correlate.keys()).map(|(kind, _)| kind)
    }

    /// The durable consumers that every world with these definitions has.
    pub(crate) fn consumers(&self) -> Vec<(PlatformStream, ConsumerName)> {
        let views = self.first.projections.keys().map(|view| {
            let name = ConsumerName::new(ConsumerRole::Projection, Some(view), 0);
            (PlatformStream::AggregateEvents, name)
        });
        let roles = [
            (Source::Events.stream(), ConsumerRole::SagaEvents),
            (Source::Results.stream(), ConsumerRole::SagaResults),
            (Source::Commands.stream(), ConsumerRole::EffectCommands),
        ];
        let sources = roles.map(|(stream, role)| (stream, ConsumerName::new(role, None, 0)));
        views.chain(sources).collect()
    }
}

/// The folder of the shop's manifests.
pub fn shop_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/shop")
}

/// Loads an application, with additional manifests that have priority over its own.
///
/// # Panics
/// If a manifest cannot be read or is invalid.
fn load(folder: &Path, added: &[&str], edition: u8) -> App {
    let mut files = vec![read(&folder.join("app.yaml"), "app.yaml".into())];
    // The worlds also need values without types.
    files[0].text = files[0].text.replace("types: strict\n", "");

    files.extend(read_manifests(folder, &["aggregates", "projections", "sagas", "effects"]));
    files.retain(|file| !added.contains(&file.path.as_str()));
    for name in added {
        files.push(read(&Path::new(env!("CARGO_MANIFEST_DIR")).join(name), (*name).to_owned()));
    }

    for file in files.iter_mut().filter(|file| file.path == CHECKOUT) {
        file.text = with_edition(&file.text, edition);
    }
    if edition > 1 {
        files.retain(|file| file.path != OPEN_ORDERS);
        files.iter_mut().for_each(|file| upgrade(file, edition));
    }

    parse(&files)
}

/// Loads a version of a generated application.
///
/// # Errors
/// Its errors and its manifests, as text.
pub(crate) fn load_generated(version: &Version) -> Result<App, String> {
    let files = version.files();
    App::load(&files, &BTreeMap::new()).map_err(|errors| format!("{errors:#?} in {files:#?}"))
}

fn parse(files: &[SourceFile]) -> App {
    App::load(files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"))
}

fn read_manifests(folder: &Path, kinds: &[&str]) -> Vec<SourceFile> {
    let mut files = Vec::new();
    for kind in kinds {
        let entries = fs::read_dir(folder.join(kind)).unwrap_or_else(|error| panic!("{kind}: {error}"));
        for entry in entries {
            let path = entry.unwrap_or_else(|error| panic!("{kind}: {error}")).path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            files.push(read(&path, format!("{kind}/{name}")));
        }
    }
    files
}

/// Changes a view or an aggregate for a later edition: other indexes, and the edition in rows and states.
fn upgrade(file: &mut SourceFile, edition: u8) {
    if file.path.starts_with("projections/") {
        file.text = file
            .text
            .replace("[status, -cents]", "[-seq, status]")
            .replace(": stock_level\n", ": stock_level\nindexes: { by_rest: [on_hand] }\n")
            .replace("by_status:", "by_words: [sku, 'words(status)']\n  by_status:");
    }

    if file.path == SUMMARY {
        let placed = "      status: placed\n";
        assert!(file.text.contains(placed), "the view has changed");
        file.text = file.text.replacen(placed, &format!("{placed}      edition: {edition}\n"), 1);
    }

    if file.path == ORDER && edition == VIEWS_EDITION {
        let shipped = "  order_shipped:\n";
        let upcast = "    upcast: [{ payload: { parcel: '= [carrier, event.payload.parcel]' } }]\n";
        assert!(file.text.contains(shipped), "the order has changed");
        file.text = file.text.replacen(shipped, &format!("{shipped}{upcast}"), 1);
        file.text.push_str("define: { carrier: post }\n");
    }

    if file.path == STOCK {
        let initial = "initial_state: { ";
        assert!(file.text.contains(initial), "the stock has changed");
        file.text = file.text.replacen(initial, &format!("{initial}edition: {edition}, "), 1);
    }
}

/// Changes the checkout saga: it stores its edition when it begins and when the card is charged, and it stores that the
/// order was cancelled.
fn with_edition(manifest: &str, edition: u8) -> String {
    let on_begin = "      order: = event.aggregate_id\n";
    let on_charge = "    set: { charge: = string(event.payload.id) }\n";
    let on_cancel = "  order.order_cancelled: { compensate: true }\n";
    let all = [on_begin, on_charge, on_cancel].iter().all(|line| manifest.contains(line));
    assert!(all, "the checkout has changed");
    let changed = manifest.replacen(on_begin, &format!("{on_begin}      edition: {edition}\n"), 1);
    let changed = changed.replacen(
        on_charge,
        &format!("    set: {{ charge: = string(event.payload.id), edition: {edition} }}\n"),
        1,
    );
    let with_flag = "  order.order_cancelled: { set: { cancelled: true }, compensate: true }\n";
    changed.replacen(on_cancel, with_flag, 1)
}

fn read(path: &Path, name: String) -> SourceFile {
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    SourceFile { path: name, text }
}
