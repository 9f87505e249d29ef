//! A rolling restart under load: each process is restarted with SIGTERM, one after the other. Then some are drained on
//! request and killed with SIGKILL.
//!
//! No call is interrupted, so nothing is lost and no effect is ambiguous.

use crate::world::{Fleet, Node, World};
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{env_number, note, seeded_rng};
use serde_json::json;
use std::time::Instant;
use tokio::sync::watch;

/// The default number of sagas. `CLOUDLYSIS_SAGAS` overrides it.
const ORDERS: usize = 120;
const CUSTOMERS: usize = 6;

/// Terminates a process, checks that it has drained, and starts it again at the same address.
async fn restart_gracefully(node: &mut Node) {
    node.terminate();
    let status = node.exit().await;
    let log = node.log();
    assert!(status.success(), "{status}\n{log}");
    assert!(!log.contains("clean=false"), "{log}");
    node.restart().await;
    node.ready().await;
}

/// Drains a process with a request, kills it and starts it again.
async fn drain_and_kill(node: &mut Node) {
    let body = json!({ "deadline_ms": 10_000 }).to_string();
    let response = node.shop().post("/admin/drain", body).await.expect("a response");
    assert_eq!((response.status, &response.body["clean"]), (200, &json!(true)), "{response:?}");
    node.kill();
    node.restart().await;
    node.ready().await;
}

pub(crate) async fn a_rolling_restart_under_load_loses_nothing(world: World) {
    let mut rng = seeded_rng();
    let orders = env_number("CLOUDLYSIS_SAGAS", ORDERS);
    let workload = Workload::random(orders, &mut rng);
    let mut fleet = Fleet::start(&world).await;
    let mut sagas = fleet.runner(&world, &["--mode", "saga"]).await;
    let mut effects = fleet.runner(&world, &["--mode", "effect"]).await;
    let shop = fleet.gateway.shop();
    workload.add_stock_for_all(&shop).await;
    let (placed, mut placed_count) = watch::channel(0);
    let started = Instant::now();
    let (views, sagas_shop, effects_shop) = (fleet.projection.shop(), sagas.shop(), effects.shop());
    let restarts = async {
        let Fleet { aggregate, projection, gateway } = &mut fleet;
        let all = [aggregate, projection, gateway, &mut sagas, &mut effects];
        for (nth, node) in all.into_iter().enumerate() {
            placed_count
                .wait_for(|placed| *placed >= orders * (nth + 1) / 8)
                .await
                .expect("orders are placed");
            restart_gracefully(node).await;
        }
        for (nth, node) in [&mut sagas, &mut effects].into_iter().enumerate() {
            placed_count
                .wait_for(|placed| *placed >= orders * (nth + 6) / 8)
                .await
                .expect("orders are placed");
            drain_and_kill(node).await;
        }
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), restarts);
    let nodes = [("projection", &views), ("runner", &sagas_shop), ("runner", &effects_shop)];
    let final_state = FinalState::read(world.services.client(), &world.broker().await, &shop, &nodes).await;
    note(&format!("{repeated} answers repeated; {final_state}; {:?}", started.elapsed()));
    final_state.assert_consistent(&workload);

    let called_twice: Vec<_> =
        world.services.operations().await.into_iter().filter(|operation| operation.requests > 1).collect();
    assert!(called_twice.is_empty(), "{called_twice:?}");
    let (status, ledger) = effects_shop.get("/admin/runner/effects").await.expect("a response");
    assert_eq!(status, 200, "{ledger}");
    for (effect, counts) in ledger["counts"].as_object().expect("counts") {
        for verdict in ["open", "maybe", "maybe_twice", "never"] {
            assert_eq!(counts[verdict], 0, "{effect}: {ledger}");
        }
    }
}
