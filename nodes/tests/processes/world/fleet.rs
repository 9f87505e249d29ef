//! The nodes of the shop as separate processes.

use super::{Node, SHOP, World};

/// Small sizes for new streams. The broker reserves the full size of each stream, and all streams must fit on the disk.
pub(crate) const STREAM_SIZES: [&str; 4] = ["--events-gib", "1", "--workflow-gib", "1"];

/// The nodes that a runner needs. Each one keeps its address when it is restarted.
#[derive(Debug)]
pub(crate) struct Fleet {
    pub(crate) aggregate: Node,
    pub(crate) projection: Node,
    pub(crate) gateway: Node,
}

impl Fleet {
    /// Starts an aggregate, a projection and a gateway node and waits until they are ready. The aggregate node creates the
    /// streams.
    pub(crate) async fn start(world: &World) -> Self {
        let replicas = world.replicas().to_string();
        let bootstrap = [&["--bootstrap", "--replicas", &replicas][..], &STREAM_SIZES].concat();
        let aggregate = world.serve("aggregate", "data", &bootstrap).await;
        let projection = world.serve("projection", "data", &STREAM_SIZES).await;

        let aggregate_url = aggregate.url();
        let projection_url = projection.url();
        let upstreams = ["--aggregate", &aggregate_url, "--projection", &projection_url];
        let gateway = world.serve_gateway(&upstreams).await;

        let mut fleet = Self { aggregate, projection, gateway };
        for node in [&mut fleet.aggregate, &mut fleet.projection, &mut fleet.gateway] {
            node.keep_address();
            node.ready().await;
        }
        fleet
    }

    /// Starts a runner that sends its commands to this gateway, and waits until it is ready.
    pub(crate) async fn runner(&self, world: &World, extra: &[&str]) -> Node {
        self.runner_of(SHOP, world, extra).await
    }

    /// Like [`runner`](Self::runner), for another application.
    pub(crate) async fn runner_of(&self, app: &str, world: &World, extra: &[&str]) -> Node {
        let gateway = self.gateway.url();
        let extra = [&["--gateway", &gateway][..], &STREAM_SIZES, extra].concat();
        let mut runner = world.serve_of(app, "runner", "data", &extra).await;
        runner.keep_address();
        runner.ready().await;
        runner
    }
}
