//! Measures lists, totals and a word search on the contracts of a marketplace. SQLite gets the same rows and the same indexes.
//!
//! A page has 100 rows. Both must return the same, except that FTS5 has other ranks.

use super::queries::{open, search};
use super::sqlite::Sqlite;
use super::{BenchViewArguments, Row, build, events, median, write_manifests};
use crate::child::Server;
use crate::error::BenchError;
use cloudlysis_core::Wall;
use cloudlysis_core::manifest::{App, SourceFile};
use cloudlysis_core::query::{GROUPS_MAX, Include, IncludedView, LIMIT_DEFAULT, Search, Totals};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_io_nats::store::{HeedStore, MapSize, Snapshots};
use serde_json::json;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::path::Path;
use std::time::Instant;

const USERS: u64 = 1_000;
const FILES: [(&str, &str); 4] = [
    ("app.yaml", "app: bench"),
    (
        "aggregates/record.yaml",
        "{ aggregate: record, initial_state: {}, commands: {}, events: { offered: {}, joined: {} } }",
    ),
    (
        "projections/users.yaml",
        "{ projection: users, on: { record.joined: { view_id: event.aggregate_id, project: { view: = event.payload } } } }",
    ),
    ("projections/view.yaml", include_str!("contracts.yaml")),
];
const INDEXES: &str = "
    CREATE INDEX by_client ON c (row ->> 'client', row ->> 'number' DESC, id);
    CREATE INDEX by_freelancer ON c (row ->> 'freelancer', row ->> 'number' DESC, id);
    CREATE VIRTUAL TABLE w USING fts5(title, description, content='');
    INSERT INTO w (rowid, title, description) SELECT rowid, row ->> 'title', row ->> 'description' FROM c;
    INSERT INTO w (w) VALUES ('optimize');
    ANALYZE;";

struct Load {
    name: &'static str,
    /// The filter, the order, `include` and `group`.
    arguments: [&'static str; 4],
    select: &'static str,
    /// It is repeated this many times less often than a plain page.
    weight: u64,
}

const LOADS: [Load; 4] = [
    Load {
        name: "or",
        arguments: ["client == 'u-7' || freelancer == 'u-7'", "-number", "", ""],
        select: "SELECT * FROM c WHERE row ->> 'client' = 'u-7' OR row ->> 'freelancer' = 'u-7' ORDER BY row ->> 'number' DESC, id LIMIT 100;\n",
        weight: 2,
    },
    Load {
        name: "include",
        arguments: ["client == 'u-7'", "-number", "client,freelancer", ""],
        select: "SELECT * FROM c LEFT JOIN u a ON a.id = c.row ->> 'client' LEFT JOIN u b ON b.id = c.row ->> 'freelancer' \
                 WHERE c.row ->> 'client' = 'u-7' ORDER BY c.row ->> 'number' DESC, c.id LIMIT 100;\n",
        weight: 2,
    },
    Load {
        name: "totals",
        arguments: ["", "", "", "month(at)"],
        select: "SELECT sum(row ->> 'cents'), count(*), strftime('%Y-%m', row ->> 'at') AS month FROM c GROUP BY month;\n",
        weight: 1_000,
    },
    Load {
        name: "words",
        arguments: ["words(title, description).match('w3x w1')", "-rank()", "", ""],
        select: "SELECT c.* FROM (SELECT rowid FROM w WHERE w MATCH 'w3x w1*' ORDER BY rank LIMIT 100) h JOIN c ON c.rowid = h.rowid;\n",
        weight: 100,
    },
];

/// A number that looks random: the finaliser of SplitMix64.
const fn scattered(seed: u64) -> u64 {
    let mixed = (seed ^ seed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb) >> 20
}

fn contract(number: u64) -> EventMessage {
    let draw = |nth: u64, below: u64| scattered(number * 64 + nth) % below;
    // Low numbers are more frequent.
    let word = |nth: u64| format!("w{}x", draw(nth, 1 + draw(nth + 16, 5_000)));
    let payload = json!({
        "number": number,
        "client": format!("u-{}", number % USERS),
        "freelancer": format!("u-{}", draw(40, USERS)),
        "cents": draw(41, 100_000),
        "at": Wall::from_ms(1_767_225_600_000 + draw(42, 730 * 86_400_000)).rfc3339(),
        "title": Vec::from_iter((0..3).map(word)).join(" "),
        "description": Vec::from_iter((3..12).map(word)).join(" "),
    });
    events::message("record", &format!("c-{number}"), 1, "offered", payload)
}

fn user(number: u64) -> EventMessage {
    events::message(
        "record",
        &format!("u-{number}"),
        1,
        "joined",
        json!({ "name": format!("User {number}"), "city": "Oslo" }),
    )
}

impl Load {
    /// Returns the ids of the rows, or the sums of the groups.
    fn read(&self, store: &Snapshots, app: &App) -> Result<Vec<String>, BenchError> {
        let [filter, sort, include, group] = self.arguments;
        search(store, ["contracts", filter, sort], |untyped| {
            let Search { txn, view, query, .. } = *untyped;
            let query = &query.typed(txn, view)?;
            let search = Search { query, ..*untyped };

            let totals = if group.is_empty() { "" } else { "sum(cents),count()" };
            if let Some(totals) = Totals::parse([group, totals, "", ""], &app.zones)? {
                let groups = search.totals(&totals, GROUPS_MAX)?.first;
                return Ok(groups
                    .iter()
                    .filter_map(|group| group["totals"]["sum(cents)"].as_str())
                    .map(str::to_owned)
                    .collect());
            }

            let includes = Include::parse_all(include, &app.projections[&view.name])?;
            let others = includes.iter().map(|include| {
                open(txn, include.view.as_str()).map(|view| IncludedView { include, view, rules: None })
            });
            let rows = search.page("", LIMIT_DEFAULT)?.rows;
            black_box(search.included(&rows, &others.collect::<Result<Vec<_>, _>>()?)?);
            Ok(rows.iter().map(|row| row.id.as_str().to_owned()).collect())
        })
    }

    fn measure(
        &self,
        store: &Snapshots,
        app: &App,
        sqlite: Option<&Sqlite<'_>>,
        arguments: &BenchViewArguments,
    ) -> Result<Vec<Row>, async_nats::Error> {
        let our_result = self.read(store, app)?;
        if let Some(theirs) = sqlite.map(|sqlite| sqlite.first_column(self.select)).transpose()? {
            let is_ranked = self.arguments.contains(&"-rank()");
            if theirs.len() != our_result.len() || (theirs != our_result && !is_ranked) {
                return Err(format!("SQLite has another result for `{}`", self.name).into());
            }
        }

        let count = arguments.queries.div_ceil(self.weight);
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..arguments.rounds {
            theirs.extend(
                sqlite
                    .map(|sqlite| sqlite.time(self.select, count))
                    .transpose()?
                    .map(|time| time.as_secs_f64()),
            );
            let started = Instant::now();
            (0..count).try_for_each(|_| self.read(store, app).map(drop))?;
            ours.push(started.elapsed().as_secs_f64());
        }

        let ours = median(ours);
        let yardstick = sqlite.map(|_| median(theirs));
        let row = |measured, seconds: f64| Row {
            load: self.name,
            measured,
            per_second: count as f64 / seconds,
            ratio: yardstick.map(|yardstick| yardstick / seconds),
            of_fastest: ours.min(yardstick.unwrap_or(ours)) / seconds,
        };
        Ok(yardstick.map(|seconds| row("SQLite", seconds)).into_iter().chain([row("view", ours)]).collect())
    }
}

/// Replaces the view of the application in `dir`. There are as many contracts as there were orders.
pub(super) async fn run(
    dir: &Path,
    broker: &Server,
    client: &async_nats::Client,
    arguments: &BenchViewArguments,
) -> Result<Vec<Row>, async_nats::Error> {
    events::publish(client, (0..USERS).map(user).chain((0..arguments.events / 4).map(contract))).await?;
    write_manifests(dir, &FILES)?;
    let (node, _) = build(dir, broker, &["users", "contracts"], arguments.events).await?;
    node.kill().await;

    let files = FILES.map(|(path, text)| SourceFile { path: path.into(), text: text.into() });
    let app = App::load(&files, &BTreeMap::new()).map_err(|_| "the manifests are invalid")?;
    let store = HeedStore::open(&dir.join("projection"), MapSize::default())?;
    let snapshots = store.snapshots();

    let sqlite = Sqlite::new(&arguments.sqlite3)?;
    if let Some(sqlite) = &sqlite {
        sqlite.copy(&snapshots, "contracts", "c")?;
        sqlite.copy(&snapshots, "users", "u")?;
        sqlite.first_column(INDEXES)?;
    }

    let mut rows = Vec::new();
    for load in &LOADS {
        rows.extend(load.measure(&snapshots, &app, sqlite.as_ref(), arguments)?);
    }
    Ok(rows)
}
