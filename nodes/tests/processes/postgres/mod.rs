//! `cloudlysis serve sink` with a real PostgreSQL. The step `postgres` of CI selects these tests by the name of this module.

mod erasure;
mod kills;
mod server;
mod setup;

use crate::access::openssl;
use crate::backup::run;
use crate::deployments::{deploy_unchecked, files_in};
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World, cloudlysis};
use cloudlysis_testkit::eventually;
use serde_json::json;
use server::{PASSWORD, Postgres};
use setup::{Setup, VIEW, until_checkpoint, until_metric, until_ready_says};
use std::path::Path;

const COLUMNS: &str = "SELECT string_agg(column_name || ' ' || udt_name, ', ' ORDER BY column_name COLLATE \"C\") \
    FROM information_schema.columns WHERE table_name = 'items'";

/// A sink whose table has the item `a` of both tenants.
async fn with_two_items() -> (Node, Setup) {
    let setup = Setup::start().await;
    setup.put("acme", "a", json!({})).await;
    setup.put("globex", "a", json!({ "qty": 7 })).await;

    let mut sink = setup.sink("sink", &[]).await;
    sink.ready().await;
    setup.table_equals_view(2).await;
    (sink, setup)
}

/// How often the sink has compared its table with the view.
fn comparisons(sink: &Node) -> usize {
    sink.log().matches("the table was compared").count()
}

async fn restart(node: &mut Node) {
    node.kill();
    node.restart().await;
}

/// Erases `globex`, and returns the exit code.
async fn erase_tenant(setup: &Setup, wait_seconds: &str) -> Option<i32> {
    let broker = setup.world.broker_url();
    let arguments = [
        "tenant",
        "erase",
        "globex",
        "--reason",
        "left",
        "--yes",
        "--wait",
        wait_seconds,
        "--broker",
        &broker,
    ];
    cloudlysis("erase", &arguments.map(str::to_owned), setup.world.dir()).exit().await.code()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_sink_follows_a_deployment_and_its_rollback() {
    let (_sink, setup) = with_two_items().await;

    setup.set_view(&VIEW.replace(
        "qty: = event.payload.qty",
        "qty: = event.payload.qty\n        twice: = event.payload.qty * 2",
    ));
    deploy_unchecked(&setup.aggregate, files_in(Path::new(&setup.app))).await;
    setup.put("acme", "b", json!({})).await;
    until_sum_of_twice(&setup, "26").await;
    setup.table_equals_view(3).await;

    deploy_unchecked(&setup.aggregate, json!({ "version": 0 })).await;
    setup.put("acme", "c", json!({})).await;
    until_sum_of_twice(&setup, "0").await;
    setup.table_equals_view(4).await;
}

/// It is 0 without that column.
async fn until_sum_of_twice(setup: &Setup, expected: &str) {
    let query = "SELECT coalesce(sum((to_jsonb(items) ->> 'twice')::int), 0)::text FROM items";
    eventually("the table has the rows of the active version", async || {
        let sum = setup.postgres.value(query).await;
        if sum == expected { Ok(()) } else { Err(sum) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn columns_have_types_and_no_value_is_lost() {
    let (mut sink, setup) = with_two_items().await;
    assert_eq!(
        setup.postgres.value(COLUMNS).await,
        "_other jsonb, _unfit text, active bool, deliveries int8, due timestamptz, id text, id_ text, name text, \
         price numeric, qty int8, say \"hi\"; -- text, tags jsonb, tenant text, weight float8"
    );

    setup
        .put("acme", "o'; DROP TABLE items", json!({ "name": "{\"\\N\",\tNULL} 茶\n'", "qty": i64::MIN }))
        .await;
    setup.put("acme", "nul", json!({ "name": "a\0b", "tags": ["\0"] })).await;
    setup.table_equals_view(4).await;
    let unfit = "SELECT string_agg(id || _unfit, '') FROM items WHERE name IS NULL AND tags IS NULL";
    assert_eq!(setup.postgres.value(unfit).await, r#"nul{"name":"a\u0000b","tags":["\u0000"]}"#);
    until_metric(&sink, "cloudlysis_sink_unfit_rows_total", |rows| rows == 1.0).await;

    // The next start repairs what a user has changed.
    setup
        .postgres
        .execute("UPDATE items SET price = 4.5; INSERT INTO items (tenant, id) VALUES ('acme', 'x')")
        .await;
    sink.terminate();
    assert!(sink.exit().await.success());
    sink.restart().await;
    setup.table_equals_view(4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn deletions_expiry_and_erasures_reach_the_table() {
    let (sink, mut setup) = with_two_items().await;
    for id in ["removed", "expired", "erased"] {
        setup.put("acme", id, json!({})).await;
    }
    setup.table_equals_view(5).await;

    setup.remove("acme", "removed").await;
    setup.table_equals_view(4).await;
    setup.put("acme", "expired", json!({ "due": "2020-01-01T00:00:00.000Z" })).await;
    setup.table_equals_view(3).await;

    let erase = ["erase", "item", "erased", "--reason", "request 17", "--yes"];
    let (_, output) = setup.aggregate.run_for_acme(&setup.world, "aggregate", &erase).await;
    assert!(output.contains("is erased"), "{output}");
    setup.table_equals_view(2).await;

    // The rebuild of a tenant is followed by a comparison.
    setup.postgres.execute("UPDATE items SET qty = 0").await;
    let (code, output) = sink.run_for_acme(&setup.world, "view", &["rebuild", "items"]).await;
    assert_eq!(code, Some(0), "{output}");
    setup.put("acme", "b", json!({})).await;
    setup.table_equals_view(3).await;

    // The erasure of a tenant is not finished while the table has its rows.
    setup.postgres.crash();
    assert_eq!(erase_tenant(&setup, "6").await, Some(6));
    setup.postgres.start(&[]).await;
    assert_eq!(erase_tenant(&setup, "100").await, Some(0));
    assert_eq!(setup.postgres.value("SELECT count(*) FROM items WHERE tenant = 'globex'").await, "0");
    setup.table_equals_view(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_outage_is_reported_and_loses_nothing() {
    let (mut sink, mut setup) = with_two_items().await;
    setup.postgres.crash();
    until_ready_says(&sink, 503, "table of items: PostgreSQL").await;

    setup.put("acme", "b", json!({})).await;
    setup.remove("globex", "a").await;
    until_metric(&sink, "cloudlysis_sink_writing", |writing| writing == 0.0).await;
    until_metric(&sink, "cloudlysis_sink_lag_seconds", |seconds| seconds > 1.0).await;

    setup.postgres.start(&[]).await;
    sink.ready().await;
    setup.table_equals_view(2).await;
    until_metric(&sink, "cloudlysis_sink_lag_seconds", |seconds| seconds == 0.0).await;

    assert_eq!(comparisons(&sink), 1, "the changes in memory were enough");

    for damage in ["TRUNCATE items", "DROP TABLE items"] {
        setup.postgres.execute(damage).await;
        setup.table_equals_view(2).await;
    }
    setup.postgres.execute("ALTER TABLE items DROP COLUMN qty").await;
    setup.put("acme", "c", json!({})).await;
    setup.table_equals_view(3).await;

    // A sink also starts during an outage.
    setup.postgres.crash();
    setup.remove("acme", "b").await;
    let earlier_log = sink.log();
    restart(&mut sink).await;
    until_ready_says(&sink, 503, "table of items: PostgreSQL").await;
    setup.postgres.start(&[]).await;
    setup.table_equals_view(2).await;

    let (_, info) = sink.shop().get("/info").await.expect("a response");
    assert!(!format!("{earlier_log}{}{}{info}", sink.log(), sink.out()).contains(PASSWORD));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_outage_with_more_changes_than_fit_into_memory_loses_nothing() {
    let (sink, mut setup) = with_two_items().await;
    setup.postgres.crash();
    setup.remove("globex", "a").await;
    for number in 0..40 {
        setup.deliver("acme", &format!("d-{number}"), 100, &"x".repeat(10_000)).await;
    }
    until_checkpoint(&sink, 43.0).await;
    // The checkpoint also passes deferred events, which have not changed a row yet.
    eventually("no event is deferred", async || {
        let deferred = sink.shop().metric("cloudlysis_deferred_messages").await?;
        if deferred == 0.0 { Ok(()) } else { Err(deferred.to_string()) }
    })
    .await;

    setup.postgres.start(&[]).await;
    setup.table_equals_view(4_001).await;

    // The sink writes its log after the commit.
    eventually(
        "the second comparison",
        async || if comparisons(&sink) == 2 { Ok(()) } else { Err(sink.log()) },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn row_security_hides_no_row_from_an_erasure() {
    let (mut sink, setup) = with_two_items().await;
    let as_owner = "CREATE ROLE writer; GRANT ALL ON SCHEMA public TO writer; ALTER TABLE items OWNER TO writer; \
        ALTER TABLE cloudlysis_sinks OWNER TO writer; ALTER ROLE CURRENT_USER SET role = writer";
    setup.postgres.execute(as_owner).await;
    restart(&mut sink).await;

    setup.postgres.execute("ALTER TABLE items ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY").await;
    assert_eq!(erase_tenant(&setup, "6").await, Some(6));
    until_ready_says(&sink, 503, "NO FORCE ROW LEVEL SECURITY").await;

    setup.postgres.execute("ALTER TABLE items NO FORCE ROW LEVEL SECURITY").await;
    assert_eq!(erase_tenant(&setup, "100").await, Some(0));
    assert_eq!(setup.postgres.value("SELECT string_agg(tenant, ' ') FROM items").await, "acme");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_only_tenant_of_a_partition_is_erased() {
    let setup = Setup::start().await;
    setup.put("acme", "a", json!({})).await;
    setup.put("globex", "a", json!({})).await;
    let mut sink = setup.sink("sink", &["--placement", "globex=0,acme=1"]).await;
    sink.ready().await;

    let tenants = "SELECT string_agg(tenant, ' ') FROM items";
    assert_eq!(setup.postgres.value(tenants).await, "globex");
    assert_eq!(erase_tenant(&setup, "100").await, Some(0));
    assert_eq!(setup.postgres.value(tenants).await, "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn fields_beyond_the_limit_and_with_long_names_are_stored() {
    let setup = Setup::start().await;
    let fields = (0..250).map(|number| format!("{}{number}: = event.payload.name", "f".repeat(70)));
    let fields = Vec::from_iter(fields).join("\n        ");
    setup.set_view(&VIEW.replace("name: = event.payload.name\n", &format!("{fields}\n")));
    let mut sink = setup.sink("sink", &[]).await;
    setup.put("acme", "a", json!({ "name": "x".repeat(23) })).await;
    sink.ready().await;

    let count = "SELECT count(*) FROM items, regexp_matches(items::text, 'x{23}', 'g')";
    eventually("the row has all its values", async || {
        let count = setup.postgres.value(count).await;
        if count == "250" { Ok(()) } else { Err(count) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_new_version_changes_the_columns_and_keeps_what_users_added() {
    let (mut sink, mut setup) = with_two_items().await;
    let added = "CREATE INDEX by_qty ON items (qty); CREATE ROLE reader; GRANT SELECT ON items TO reader; \
        ALTER TABLE items ADD mine int; UPDATE items SET mine = 1; \
        CREATE VIEW names AS SELECT name FROM items; CREATE VIEW weights AS SELECT weight FROM items";
    setup.postgres.execute(added).await;
    let first_columns = setup.postgres.value(COLUMNS).await;

    let changed = VIEW.replace("weight: = event.payload.weight", "heavy: = event.payload.weight > 1.0");
    let changed = changed.replace("qty: = event.payload.qty", "qty: = string(event.payload.qty)");
    setup.set_view(&format!("{changed}promote: manual\n"));
    restart(&mut sink).await;
    restart(&mut setup.projection).await;

    // The earlier version serves, with its own columns.
    until_ready_says(&sink, 200, "it waits for `view promote`").await;
    until_ready_says(&setup.projection, 200, "it waits for `view promote`").await;
    setup.put("acme", "b", json!({})).await;
    setup.table_equals_view(3).await;
    assert_eq!(setup.postgres.value(COLUMNS).await, first_columns);

    let on_both_nodes = async |verb: &str| {
        for node in [&sink, &setup.projection] {
            let (code, output) = node.run_for_acme(&setup.world, "view", &[verb, "items"]).await;
            assert_eq!(code, Some(0), "{output}");
        }
    };
    on_both_nodes("promote").await;
    until_ready_says(&sink, 503, "view weights depends on column weight").await;
    assert_eq!(setup.postgres.value("SELECT sum(weight) FROM weights").await, "0.75");

    setup.postgres.execute("DROP VIEW weights").await;
    setup.table_equals_view(3).await;
    let columns = setup.postgres.value(COLUMNS).await;
    assert!(
        columns.contains("heavy bool") && columns.contains("qty text") && !columns.contains("weight"),
        "{columns}"
    );

    on_both_nodes("rollback").await;
    setup.table_equals_view(3).await;
    assert_eq!(setup.postgres.value(COLUMNS).await, first_columns);

    let kept = "SELECT concat_ws(' ', to_regclass('by_qty'), to_regclass('names'), \
        has_table_privilege('reader', 'items', 'SELECT'), sum(mine)) FROM items";
    assert_eq!(setup.postgres.value(kept).await, "by_qty names t 2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_second_sink_takes_over_but_not_while_it_is_behind() {
    let (mut first, setup) = with_two_items().await;
    let second = setup.sink("second", &["--replica", "second"]).await;
    until_ready_says(&second, 200, "another sink writes it").await;
    assert_eq!(erase_tenant(&setup, "100").await, Some(0));

    first.kill();
    setup.put("acme", "b", json!({})).await;
    setup.table_equals_view(2).await;
    drop(second);

    // As if the second sink had written the next event too.
    setup
        .postgres
        .execute("UPDATE cloudlysis_sinks SET sequence = sequence + 1; UPDATE items SET qty = 99")
        .await;
    first.restart().await;
    until_ready_says(&first, 503, "the view is behind the table").await;
    assert_eq!(setup.postgres.value("SELECT min(qty) FROM items").await, "99");

    setup.put("acme", "c", json!({})).await;
    setup.table_equals_view(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_table_of_somebody_else_is_not_touched() {
    let (sink, setup) = with_two_items().await;
    setup.postgres.execute("DROP TABLE items; CREATE TABLE items AS SELECT 'mine' AS id").await;
    until_ready_says(&sink, 503, "was not created by a sink").await;
    assert_eq!(setup.postgres.value("SELECT id FROM items").await, "mine");

    setup.postgres.execute("DROP TABLE items").await;
    setup.table_equals_view(2).await;

    setup.postgres.execute("UPDATE cloudlysis_sinks SET view = 'orders', revision = 0").await;
    until_ready_says(&sink, 503, "belongs to the view `orders`").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and openssl"]
async fn the_certificate_of_the_database_is_verified() {
    let mut setup = Setup::start().await;
    let new_key = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    for name in ["ca", "other"] {
        openssl(&setup.world, &format!("{new_key} -subj /CN={name} -keyout {name}.key -out {name}.pem"));
    }
    let extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    let signed = "-CA ca.pem -CAkey ca.key -keyout server.key -out server.pem";
    openssl(&setup.world, &format!("{new_key} -subj /CN=server {extensions} {signed}"));

    let trusted = setup.world.data("trusted.pem");
    std::fs::copy(setup.world.data("other.pem"), &trusted).expect("copied");
    let sink = setup.sink("sink", &["--postgres-ca-file", &trusted.to_string_lossy()]).await;
    until_ready_says(&sink, 503, "server does not support TLS").await;

    for name in ["server.key", "server.pem"] {
        setup.postgres.write(name, &std::fs::read(setup.world.data(name)).expect("a file"));
    }
    setup.postgres.crash();
    setup.postgres.start(&["ssl=on", "ssl_cert_file=../server.pem", "ssl_key_file=../server.key"]).await;
    until_ready_says(&sink, 503, "UnknownIssuer").await;

    setup.set_url(&setup.postgres.url().replace(PASSWORD, "wrong"));
    std::fs::copy(setup.world.data("ca.pem"), &trusted).expect("copied");
    until_ready_says(&sink, 503, "password authentication failed").await;

    setup.set_url(&setup.postgres.url());
    setup.put("acme", "a", json!({})).await;
    setup.table_equals_view(1).await;
    assert_eq!(setup.postgres.value("SELECT count(*) FROM pg_stat_ssl WHERE ssl").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn values_move_between_the_rows_of_a_unique_index() {
    let (mut sink, setup) = with_two_items().await;
    setup.postgres.execute("CREATE UNIQUE INDEX ON items (qty)").await;

    setup.put("acme", "a", json!({ "qty": 7 })).await;
    until_ready_says(&sink, 503, "duplicate key").await;

    setup.put("globex", "a", json!({ "qty": 3 })).await;
    setup.table_equals_view(2).await;

    // A comparison must not pass a null on to the rows of a user.
    setup.postgres.execute("CREATE TABLE notes (qty bigint REFERENCES items (qty) ON UPDATE CASCADE); INSERT INTO notes VALUES (7)").await;
    sink.kill();
    setup.put("acme", "a", json!({ "qty": 7, "name": "mug" })).await;
    sink.restart().await;
    setup.table_equals_view(2).await;
    assert_eq!(setup.postgres.value("SELECT qty FROM notes").await, "7");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and openssl"]
async fn a_self_signed_certificate_is_trusted_if_the_url_names_it() {
    let mut setup = Setup::start().await;
    for name in ["server", "other"] {
        openssl(
            &setup.world,
            &format!("req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout {name}.key -out {name}.pem"),
        );
    }
    for name in ["server.key", "server.pem"] {
        setup.postgres.write(name, &std::fs::read(setup.world.data(name)).expect("a file"));
    }
    setup.postgres.crash();
    setup.postgres.start(&["ssl=on", "ssl_cert_file=../server.pem", "ssl_key_file=../server.key"]).await;

    let trusting = |name: &str| {
        let file = setup.world.data(name);
        format!(
            "{}?sslmode=verify-ca&channel_binding=require&sslrootcert={}",
            setup.postgres.url(),
            file.display()
        )
    };
    setup.set_url(&trusting("other.pem"));
    let sink = setup.sink("sink", &[]).await;
    until_ready_says(&sink, 503, "`sslrootcert`").await;

    setup.set_url(&trusting("server.pem"));
    setup.put("acme", "a", json!({})).await;
    setup.table_equals_view(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_verbs_for_views_reach_the_sink_of_serve_all() {
    let world = World::with_broker().await;
    let postgres = Postgres::create().await;
    let url = format!("postgres.url={}", postgres.url());
    let flags = ["--bootstrap", "--set", &url, "--set", "postgres.views=stock_level"];
    let mut node = world.serve("all", "data", &[&flags[..], &STREAM_SIZES].concat()).await;
    node.ready().await;

    for (view, copies) in [("stock_level", 2), ("order_summary", 1), ("unknown", 0)] {
        let (code, output) =
            run(&world, &["view", "rebuild", view, "--reason", "test", "--node", &node.url()]).await;
        assert_eq!((output.matches("is being built").count(), code == 0), (copies, copies > 0), "{output}");
    }

    // A request for one replica needs no name because of the sink.
    let drop = ["view", "drop", "stock_level", "99", "--reason", "test", "--node", &node.url()];
    let (code, output) = run(&world, &drop).await;
    assert_eq!(code, 3, "{output}");
}
