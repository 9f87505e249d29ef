//! The admin token of a node: which requests need it, and what a node without a token refuses.

use crate::world::{World, cloudlysis};
use std::fs;

const TOKEN: &str = "the-token-of-this-node";

pub(crate) async fn operators_need_a_token_and_probes_do_not(world: World) {
    let [file, wrong] = [("token", TOKEN), ("wrong", "the-token-of-another")].map(|(name, token)| {
        let path = world.data(name);
        fs::write(&path, format!("{token}\n")).expect("written");
        path.to_str().expect("a path that is text").to_owned()
    });
    let streams = ["--events-gib", "1", "--workflow-gib", "1", "--bootstrap"];
    // The node listens on all interfaces, which is allowed only with a token.
    let open = ["--listen", "0.0.0.0:0", "--admin-token-file", &file];
    let mut runner = world.serve("runner", "data", &[&streams[..], &open].concat()).await;
    runner.ready().await;
    let shop = runner.shop();
    for path in ["/health", "/ready", "/metrics", "/info"] {
        assert_eq!(shop.get(path).await.map(|(status, _)| status), Ok(200), "{path}");
    }
    let info = shop.get("/info").await.expect("a response").1.to_string();
    assert!(info.contains("admin.token_file") && !info.contains(TOKEN), "{info}");
    for path in ["/admin/runner/sagas", "/admin/runner/effects", "/admin/runner/dlq"] {
        let refused = shop.respond(path).await.expect("a response");
        assert_eq!((refused.status, refused.problem()), (401, "unauthorised"), "{path}");
        assert_eq!(refused.headers["www-authenticate"], "Bearer");
    }
    let node = runner.url();
    let list_sagas = async |extra: &[&str]| {
        let arguments = [&["saga", "ls", "--node", &node][..], extra].concat();
        let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();
        let mut process = cloudlysis("saga ls", &arguments, world.dir());
        (process.exit().await.code(), process.log())
    };
    assert_eq!(list_sagas(&["--token-file", &file]).await.0, Some(0));
    for (extra, code) in [(&[][..], 5), (&["--token-file", &wrong], 5), (&["--token-file", "missing"], 2)] {
        let (exit, log) = list_sagas(extra).await;
        assert_eq!(exit, Some(code), "{extra:?} {log}");
    }
}

pub(crate) async fn a_public_listener_needs_a_token(world: World) {
    let data = world.data("data");
    let data = data.to_str().expect("a path that is text");
    let open = ["serve", "runner", crate::world::SHOP, "--data", data, "--listen", "0.0.0.0:0"];
    let mut process = cloudlysis("runner", &world.with_addresses(&open), world.dir());
    assert_eq!(process.exit().await.code(), Some(2), "{}", process.log());
    assert!(process.log().contains("--admin-token-file"), "{}", process.log());
}
