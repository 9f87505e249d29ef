//! Two installations on two real NATS servers, and a leaf link that comes up after both have started.

use crate::backup::{expect_refusal, run};
use crate::world::cluster::free_ports;
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;

const FINDING: &str = "another installation receives the messages";
const ERROR: &str = "two streams named";

/// Restarts the server of a world in a JetStream domain, with these options for leaf links.
async fn configure(world: &mut World, domain: &str, leaf_options: &str) {
    let server = world.broker_process();
    server.configure(&format!("jetstream {{ domain: {domain} }}\nleafnodes {{ {leaf_options} }}\n"));
    server.restart().await;
}

async fn wait_for_doctor(world: &World, node: &Node, finds_link: bool) {
    eventually(&format!("doctor finds a link: {finds_link}"), async || {
        let (_, output) =
            run(world, &["doctor", "--node", &node.url(), "--broker", &world.broker_url()]).await;
        let has_probed = output.contains("3 stream(s)") && !output.contains("were not examined");
        if has_probed && output.contains(FINDING) == finds_link { Ok(()) } else { Err(output) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_leaf_link_is_found_on_both_sides_unless_it_denies_our_subjects() {
    let mut hub = World::on_original_server().await;
    let mut edge = World::on_original_server().await;
    let address = free_ports(1).remove(0);
    configure(&mut hub, "hub", &format!("listen: \"{address}\"")).await;

    let at_hub = hub.dev("data").await;
    let mut at_edge = edge.dev("data").await;
    wait_for_doctor(&hub, &at_hub, false).await;

    let url = format!("url: \"nats://{address}\"");
    configure(&mut edge, "edge", &format!("remotes: [{{ {url} }}]")).await;
    for (world, node) in [(&hub, &at_hub), (&edge, &at_edge)] {
        wait_for_doctor(world, node, true).await;
        expect_refusal(world, &["serve", "aggregate"], ERROR).await;
        expect_refusal(world, &["serve", "runner", "--gateway", &node.url()], ERROR).await;
        expect_refusal(world, &["dev"], ERROR).await;
    }

    // This is the advice of the error.
    let denied = r#"deny_imports: ["tenant.>"], deny_exports: ["tenant.>"]"#;
    configure(&mut edge, "edge", &format!("remotes: [{{ {url}, {denied} }}]")).await;
    wait_for_doctor(&hub, &at_hub, false).await;
    wait_for_doctor(&edge, &at_edge, false).await;

    at_edge.kill();
    at_edge.restart().await;
    at_edge.ready().await;
}
