//! Unique values with several nodes and SIGKILL, values from before their declaration, and earlier states.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const CUSTOMER: &str = "
aggregate: customer
initial_state: {}
commands:
  sign_up: { events: [{ type: signed_up, payload: = command.payload }, { type: greeted }] }
events:
  signed_up: { set: { email: = event.payload.email } }
  greeted: { set: { greeted: true } }
";
const UNIQUE: &str = "unique: { email: state.email.lowerAscii() }";

fn sign_up(id: &str, email: &str) -> Command {
    Command::new("acme", "customer", id, "sign_up")
        .with(json!({ "email": email }))
        .with_command_id(&format!("{id}-{email}"))
}

/// The ids and the addresses of all sign-ups in the stream.
async fn stored(node: &Node) -> Result<Vec<(String, String)>, String> {
    let page = node.shop().get_as("acme", "/admin/events?aggregate=customer&limit=1000").await?.body;
    let accepted = page["events"]
        .as_array()
        .ok_or(page.to_string())?
        .iter()
        .filter(|message| message["kind"] == "events");
    let text = |value: &Value| value.as_str().expect("a string").to_lowercase();
    Ok(accepted
        .map(|message| (text(&message["id"]), text(&message["events"][0]["payload"]["email"])))
        .collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_sign_ups_with_twenty_addresses_give_twenty_customers() {
    let world = World::with_broker().await;
    let app = world.application_with(&[("aggregates/customer.yaml", &[CUSTOMER, UNIQUE].concat())]);
    let app = app.to_string_lossy();

    let mut nodes = Vec::new();
    let mut gateways = Vec::new();
    for data in ["one", "other"] {
        let mut node =
            world.serve_of(&app, "aggregate", data, &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
        node.keep_address();
        node.ready().await;

        let url = node.url();
        gateways.push(
            world
                .serve_gateway_of(&app, &["--aggregate", &url, "--projection", &url, "--runner", &url])
                .await,
        );
        nodes.push(node);
    }

    let clients = join_all((0..200).map(async |number| {
        let email = format!("{}-{}@example.com", ["user", "USER"][number % 3 % 2], number / 10);
        gateways[number % 2].shop().command(&sign_up(&format!("c-{number}"), &email)).await
    }));
    let kills = async {
        for (round, messages) in [1, 10, 20].into_iter().enumerate() {
            let node = &mut nodes[round % 2];
            eventually("the stream grows", async || {
                let page = node.shop().get_as("acme", "/admin/events?limit=100").await?.body;
                if page["events"].as_array().map(Vec::len) >= Some(messages) {
                    Ok(())
                } else {
                    Err(page.to_string())
                }
            })
            .await;
            node.kill();
            node.restart().await;
        }
    };
    let (responses, ()) = tokio::join!(clients, kills);

    let (accepted, refused): (Vec<_>, Vec<_>) =
        responses.iter().enumerate().partition(|(_, response)| response.status < 300);
    assert!(refused.iter().all(|(_, response)| response.problem() == "email_taken"), "{refused:?}");

    let stored = eventually("the events are listed", async || stored(&nodes[0]).await).await;
    let (ids, addresses): (BTreeSet<String>, BTreeSet<String>) = stored.iter().cloned().unzip();
    assert_eq!((stored.len(), addresses.len()), (20, 20), "{stored:?}");
    assert_eq!(ids, accepted.iter().map(|(number, _)| format!("c-{number}")).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_customers_claim_their_addresses_and_show_earlier_states() {
    let world = World::without_broker();
    let app = world.application_with(&[("aggregates/customer.yaml", CUSTOMER)]);
    let mut node = world.dev_of(&app, "data").await;
    for (id, email) in [("anna", "a@example.com"), ("ben", "A@example.com"), ("cleo", "c@example.com")] {
        node.shop().accepted(&sign_up(id, email)).await;
    }

    node.kill();
    std::fs::write(app.join("aggregates/customer.yaml"), [CUSTOMER, UNIQUE].concat()).expect("written");
    node.restart().await;
    node.ready().await;

    // The changed folder is a deployment, so this command waits until the stored values are claimed.
    assert_eq!(node.shop().command(&sign_up("dora", "C@example.com")).await.problem(), "email_taken");

    // A deployment claims for several aggregates at once, so either of the two can get the address.
    let (code, output) = node.run_for_acme(&world, "aggregate", &["claim", "customer"]).await;
    let is_listed = |id: &&str| {
        output.contains(&format!("customer {id} of tenant acme: this `email` is already in use\n"))
    };
    assert!(code == Some(4) && ["anna", "ben"].into_iter().filter(is_listed).count() == 1, "{output}");

    node.shop().accepted(&sign_up("ben", "b@example.com")).await;
    assert_eq!(node.run_for_acme(&world, "aggregate", &["claim", "customer"]).await.0, Some(0));

    let first =
        node.shop().get_as("acme", "/admin/events?aggregate=customer&id=ben").await.expect("a page").body;
    let show = async |at: &str| {
        node.run_for_acme(&world, "aggregate", &["show", "customer", "ben", "--json", "--at", at]).await
    };
    for (at, state) in [
        ("1", json!({ "email": "A@example.com" })),
        (
            first["events"][0]["stored_at"].as_str().expect("a time"),
            json!({ "email": "A@example.com", "greeted": true }),
        ),
        ("3", json!({ "email": "b@example.com", "greeted": true })),
    ] {
        let (_, output) = show(at).await;
        assert_eq!(output.parse::<Value>().expect(&output)["state"], state, "{at}");
    }
    for (at, code, error) in [
        ("5", 3, "only at version 4"),
        ("2001-01-01T00:00:00Z", 3, "had no events"),
        ("yesterday", 2, "RFC 3339"),
    ] {
        let (exit, output) = show(at).await;
        assert!(exit == Some(code) && output.contains(error), "{at}: {exit:?} {output}");
    }

    // The claims are no unknown events.
    node.kill();
    std::fs::remove_dir_all(world.data("data").join("aggregate")).expect("removed");
    node.restart().await;
    node.ready().await;
    assert_eq!(node.shop().command(&sign_up("dora", "b@example.com")).await.problem(), "email_taken");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_runner_starts_after_a_value_was_claimed() {
    let world = World::with_broker().await;
    let app = world.application_with(&[("aggregates/customer.yaml", &[CUSTOMER, UNIQUE].concat())]);
    let app = app.to_string_lossy();

    let bootstrap = [&["--bootstrap"][..], &STREAM_SIZES].concat();
    let aggregate = world.serve_of(&app, "aggregate", "data", &bootstrap).await;
    let url = aggregate.url();
    let upstreams = ["--aggregate", &url, "--projection", &url, "--runner", &url];
    let gateway = world.serve_gateway_of(&app, &upstreams).await;
    gateway.shop().accepted(&sign_up("c-1", "ada@example.com")).await;

    let gateway_url = gateway.url();
    let options = [&["--gateway", &gateway_url][..], &STREAM_SIZES].concat();
    world.serve_of(&app, "runner", "data", &options).await.ready().await;
}
