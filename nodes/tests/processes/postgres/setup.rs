//! An application with the view `items`, its nodes and a database. The table is compared with the view of a projection node,
//! which shares nothing with the sink but the events.

use super::server::Postgres;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World};
use cloudlysis_core::wire::id::derive_hex;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use tokio_postgres::Client;

const TENANTS: [&str; 2] = ["acme", "globex"];

const ITEM: &str = "
aggregate: item
initial_state: { exists: false }
commands:
  put: [{ events: [{ type: put, payload: = command.payload }] }]
  remove: [{ events: [{ type: removed }] }]
events:
  put: { set: { exists: true } }
  removed: { set: { exists: false } }
schemas:
  commands:
    put:
      type: object
      required: [name, qty, price, weight, active, due, tags]
      properties:
        name: { type: string }
        qty: { type: integer }
        price: { type: string, format: decimal }
        weight: { type: number }
        active: { type: boolean }
        due: { type: string, format: date-time }
        tags: { type: array, items: { type: string } }
";

/// One event of it makes many rows.
const DELIVERY: &str = "
aggregate: delivery
initial_state: { exists: false }
commands:
  receive: [{ events: [{ type: received, payload: = command.payload }] }]
events:
  received: { set: { exists: true } }
schemas:
  commands:
    receive:
      type: object
      required: [ids, name]
      properties: { ids: { type: array, items: { type: string } }, name: { type: string } }
";

pub(super) const VIEW: &str = r#"
projection: items
expires: due
on:
  item.put:
    view_id: event.aggregate_id
    project:
      view:
        id: = event.aggregate_id
        name: = event.payload.name
        qty: = event.payload.qty
        price: = event.payload.price
        weight: = event.payload.weight
        active: = event.payload.active
        due: = event.payload.due
        tags: = event.payload.tags
        'say "hi"; --': hi
  item.removed: { view_id: event.aggregate_id, project: { delete: true } }
  delivery.received:
    for_each: event.payload.ids
    view_id: item
    project: { set: { name: = event.payload.name, deliveries: = view.?deliveries.orValue(0) + 1 } }
"#;

/// Rows by tenant and id.
type Rows = BTreeMap<(String, String), Value>;

/// The order of the fields is the order in which they are dropped: processes before files.
pub(super) struct Setup {
    pub(super) aggregate: Node,
    pub(super) projection: Node,
    pub(super) gateway: Node,
    pub(super) postgres: Postgres,
    /// The folder of the application.
    pub(super) app: String,
    pub(super) world: World,
}

impl Setup {
    pub(super) async fn start() -> Self {
        let world = World::with_broker().await;
        let app = world.data("application").to_string_lossy().into_owned();
        write(&app, "app.yaml", "app: store");
        write(&app, "aggregates/item.yaml", ITEM);
        write(&app, "aggregates/delivery.yaml", DELIVERY);
        write(&app, "projections/items.yaml", VIEW);

        let bootstrap = [&["--bootstrap"][..], &STREAM_SIZES].concat();
        let aggregate = world.serve_of(&app, "aggregate", "data", &bootstrap).await;
        let mut projection = world.serve_of(&app, "projection", "data", &STREAM_SIZES).await;
        projection.keep_address();

        // There is no runner. Its default address could be that of another process.
        let aggregate_url = aggregate.url();
        let projection_url = projection.url();
        let upstreams =
            ["--aggregate", &aggregate_url, "--projection", &projection_url, "--runner", &aggregate_url];
        let arguments = [&["serve", "gateway", &app, "--listen", "127.0.0.1:0"][..], &upstreams].concat();
        let gateway =
            Node::start("gateway", &Vec::from_iter(arguments.into_iter().map(str::to_owned)), world.dir())
                .await;

        let setup = Self { aggregate, projection, gateway, postgres: Postgres::create().await, app, world };
        setup.set_url(&setup.postgres.url());
        setup
    }

    /// Sinks use it for their next connection.
    pub(super) fn set_url(&self, url: &str) {
        std::fs::write(self.world.data("url"), format!("{url}\n")).expect("written");
    }

    /// Nodes use it after their next start.
    pub(super) fn set_view(&self, manifest: &str) {
        write(&self.app, "projections/items.yaml", manifest);
    }

    /// Starts a sink for `items` with this data directory.
    pub(super) async fn sink(&self, data: &str, extra: &[&str]) -> Node {
        let url_file = self.world.data("url").to_string_lossy().into_owned();
        let flags =
            [&["--view", "items", "--postgres-url-file", &url_file][..], &STREAM_SIZES, extra].concat();
        self.world.serve_of(&self.app, "sink", data, &flags).await
    }

    pub(super) fn shop(&self) -> Shop {
        self.gateway.shop()
    }

    /// Stores an item. `changes` replace fields of the usual one.
    pub(super) async fn put(&self, tenant: &str, id: &str, changes: Value) {
        let mut item = json!({
            "name": "tea", "qty": 3, "price": "4.50", "weight": 0.25, "active": true,
            "due": "2999-01-02T03:04:05.678Z", "tags": ["green"],
        });
        for (field, value) in changes.as_object().into_iter().flatten() {
            item[field] = value.clone();
        }
        let command_id = derive_hex(&[id, &item.to_string()]);
        let put = Command::new(tenant, "item", id, "put").with(item).with_command_id(&command_id);
        self.shop().accepted(&put).await;
    }

    /// Makes or changes the rows `DELIVERY-0`, `DELIVERY-1` and so on, with one event.
    pub(super) async fn deliver(&self, tenant: &str, delivery: &str, rows: usize, name: &str) {
        let ids = Vec::from_iter((0..rows).map(|row| format!("{delivery}-{row}")));
        let receive = Command::new(tenant, "delivery", delivery, "receive");
        self.shop().accepted(&receive.with(json!({ "ids": ids, "name": name }))).await;
    }

    pub(super) async fn remove(&self, tenant: &str, id: &str) {
        self.shop().accepted(&Command::new(tenant, "item", id, "remove")).await;
    }

    /// Waits until the view has this number of rows, and the table has the same rows.
    pub(super) async fn table_equals_view(&self, rows: usize) {
        let client = self.postgres.client().await;
        eventually("the table equals the view", async || {
            let table = rows_of_table(&client).await.map_err(|error| format!("{error:?}"))?;
            if table.len() != rows {
                return Err(format!("the table has {} rows instead of {rows}", table.len()));
            }

            let view = self.rows_of_view().await?;
            match view.keys().chain(table.keys()).find(|key| view.get(key) != table.get(key)) {
                Some(key) => Err(format!(
                    "{key:?} is {:?} in the view, and {:?} in the table",
                    view.get(key),
                    table.get(key)
                )),
                None => Ok(()),
            }
        })
        .await;
    }

    /// Both tenants, unless one was erased.
    async fn rows_of_view(&self) -> Result<Rows, String> {
        let mut rows = Rows::new();
        for tenant in TENANTS {
            let mut arguments = json!({ "limit": 1_000 });
            loop {
                let page = self.shop().post_as(tenant, "/v1/query/items", arguments.to_string()).await?;
                if page.status != 200 && page.problem() == "tenant_erased" {
                    break;
                }

                for row in page.body["rows"].as_array().ok_or_else(|| format!("{page:?}"))? {
                    let id = row["id"].as_str().expect("an id");
                    rows.insert((tenant.to_owned(), id.to_owned()), row["row"].clone());
                }
                match page.body["next"].as_str() {
                    Some(next) => arguments["after"] = next.into(),
                    None => break,
                }
            }
        }
        Ok(rows)
    }
}

async fn rows_of_table(client: &Client) -> Result<Rows, tokio_postgres::Error> {
    // JSON would show a decimal as a number, and a time in another form.
    let query = r#"SELECT tenant, id, _unfit, jsonb_strip_nulls(to_jsonb(items) - '{tenant,id,id_,_unfit,mine}'::text[]
        || jsonb_build_object('id', id_, 'price', price::text,
            'due', to_char(due AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')))::text FROM items"#;
    let object = |text: &str| serde_json::from_str::<Map<String, Value>>(text).expect("an object");

    let mut rows = Rows::new();
    for row in client.query(query, &[]).await? {
        let mut fields = object(row.get(3));
        fields.extend(object(row.get::<_, Option<&str>>(2).unwrap_or("{}")));
        rows.insert((row.get(0), row.get(1)), fields.into());
    }
    Ok(rows)
}

fn write(app: &str, name: &str, text: &str) {
    let path = Path::new(app).join(name);
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
    std::fs::write(path, text).expect("written");
}

/// Waits until `/ready` has this status, and contains the text.
pub(super) async fn until_ready_says(node: &Node, status: u16, text: &str) {
    eventually(text, async || {
        let (actual, body) = node.shop().get("/ready").await?;
        if actual == status && body.to_string().contains(text) { Ok(()) } else { Err(body.to_string()) }
    })
    .await;
}

/// Waits until a metric of `items` has a value for which `holds`.
pub(super) async fn until_metric(node: &Node, name: &str, holds: fn(f64) -> bool) {
    eventually(name, async || {
        let value = node.shop().metric(&format!("{name}{{view=\"items\"}}")).await?;
        if holds(value) { Ok(()) } else { Err(value.to_string()) }
    })
    .await;
}

/// Waits until the view of a sink has applied the event with this sequence.
pub(super) async fn until_checkpoint(sink: &Node, seq: f64) {
    let name = r#"cloudlysis_checkpoint_sequence{node="projection",consumer="projection-items-p0_postgres"}"#;
    eventually(name, async || {
        let value = sink.shop().metric(name).await?;
        if value >= seq { Ok(()) } else { Err(value.to_string()) }
    })
    .await;
}
