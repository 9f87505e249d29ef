//! Projection nodes that divide the tenants by hash.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};

/// With two parts and with three, each part has some of them.
const TENANTS: [&str; 8] = ["acme", "globex", "initech", "t1", "t2", "t3", "t4", "t5"];

async fn start_part(world: &World, part: &str) -> Node {
    let placement = ["--placement", &format!("hash:{part}"), "--auto-replica"];
    let mut node = world.serve("projection", "data", &[&placement[..], &STREAM_SIZES].concat()).await;
    node.ready().await;
    node
}

async fn gateway_for(world: &World, aggregate: &Node, parts: &[&Node]) -> Node {
    let urls = Vec::from_iter(parts.iter().map(|node| node.url())).join(",");
    world.serve_gateway(&["--aggregate", &aggregate.url(), "--projection", &urls]).await
}

/// The status of a query, once its node has caught up.
async fn status_of_query(shop: &Shop, tenant: &str) -> u16 {
    eventually("the view has the row", async || {
        let response = shop.get_as(tenant, "/v1/query/stock_level/tea").await?;
        let is_final = response.status == 200 || response.problem() == "tenant_not_placed";
        if is_final { Ok(response.status) } else { Err(response.body.to_string()) }
    })
    .await
}

async fn count_served(gateway: &Node) -> usize {
    let mut served = 0;
    for tenant in TENANTS {
        served += usize::from(status_of_query(&gateway.shop(), tenant).await == 200);
    }
    served
}

pub(crate) async fn new_tenants_need_no_placement_and_a_part_can_be_removed(world: World) {
    let mut aggregate =
        world.serve("aggregate", "data", &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
    aggregate.ready().await;
    let (first, second, third) =
        tokio::join!(start_part(&world, "1/3"), start_part(&world, "2/3"), start_part(&world, "3/3"));
    let gateway = gateway_for(&world, &aggregate, &[&first, &second, &third]).await;
    for tenant in TENANTS {
        gateway.shop().accepted(&Command::add_stock(tenant, "tea", 1)).await;
    }
    assert_eq!(count_served(&gateway).await, TENANTS.len());

    let of_one_part = count_served(&gateway_for(&world, &aggregate, &[&first]).await).await;
    assert!((1..TENANTS.len()).contains(&of_one_part), "{of_one_part}");

    // Two new nodes start beside the three, which are then stopped.
    let (lower, upper) = tokio::join!(start_part(&world, "1/2"), start_part(&world, "2/2"));
    let gateway = gateway_for(&world, &aggregate, &[&first, &second, &third, &lower, &upper]).await;
    assert_eq!(count_served(&gateway).await, TENANTS.len());
    drop((first, second, third));
    assert_eq!(count_served(&gateway).await, TENANTS.len());
}
