//! A broker with authentication: the right credentials are accepted, others are refused with a clear message, and no message
//! contains a password.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{World, cloudlysis};
use cloudlysis_testkit::eventually;

const PASSWORD: &str = "s3cret";

/// Runs `cloudlysis`. Returns the exit code and the output.
async fn run_command(world: &World, arguments: &[&str]) -> (Option<i32>, String) {
    let arguments: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
    let mut process = cloudlysis("command", &arguments, world.dir());
    let code = process.exit().await.code();
    (code, process.out() + &process.log())
}

pub(crate) async fn credentials_are_used_and_never_printed(world: World) {
    let broker = world
        .broker_with_authorization(&format!("authorization {{ user: shop, password: \"{PASSWORD}\" }}"))
        .await;
    let address = |credentials: &str| broker.url().replace("://", &format!("://{credentials}"));
    let [valid, invalid] =
        [format!("shop:{PASSWORD}@"), format!("other:{PASSWORD}@")].map(|credentials| address(&credentials));
    let place = ["tenant", "place", "acme", "--partition", "0", "--broker", &valid];
    let (code, log) = run_command(&world, &place).await;
    assert_eq!(code, Some(0), "{log}");
    assert!(
        log.contains("acme is in partition 0") && !log.contains("WARN") && !log.contains(PASSWORD),
        "{log}"
    );
    let (code, log) = run_command(&world, &["tenant", "ls", "--broker", &invalid]).await;
    assert_eq!(code, Some(5), "{log}");
    assert!(
        log.contains("refused the credentials, or requires some") && !log.contains("with JetStream"),
        "{log}"
    );
    assert!(log.contains("nats://***@127.0.0.1") && !log.contains(PASSWORD), "{log}");

    let data = world.data("data");
    let data = data.to_str().expect("a path that is text");
    let serve =
        ["serve", "aggregate", crate::world::SHOP, "--data", data, "--listen", "127.0.0.1:0", "--bootstrap"];
    let node = |broker: &str| -> Vec<String> {
        serve
            .iter()
            .chain(&STREAM_SIZES)
            .chain(&["--broker", broker])
            .map(|word| (*word).to_owned())
            .collect()
    };
    let mut refused = cloudlysis("aggregate", &node(&invalid), world.dir());
    assert_eq!(refused.exit().await.code(), Some(5), "{}", refused.log());
    let log = refused.log();
    assert!(
        log.contains("refused the credentials, or requires some") && log.contains("nats://***@"),
        "{log}"
    );
    assert!(!log.contains(PASSWORD), "{log}");
    let mut served = cloudlysis("aggregate", &node(&valid), world.dir());
    eventually("a node is served", async || {
        assert_eq!(served.ended(), None, "{}", served.log());
        if served.out().contains("http://") { Ok(()) } else { Err(served.log()) }
    })
    .await;
    assert!(!served.log().contains(PASSWORD), "{}", served.log());

    let unreachable = format!("u:{PASSWORD}@127.0.0.1:1");
    let [nats, http] = ["nats", "http"].map(|scheme| format!("{scheme}://{unreachable}"));
    let dev = world.data("dev");
    let dev = dev.to_str().expect("a path that is text");
    for (arguments, expected) in [
        (&["tenant", "ls", "--broker", &nats][..], 6),
        (&["tenant", "ls", "--broker", &http], 2),
        (&["dev", crate::world::SHOP, "--data", dev, "--listen", "127.0.0.1:0", "--broker", &nats], 6),
        (&["serve", "runner", crate::world::SHOP, "--broker", &http], 2),
        (&["saga", "ls", "--node", &http], 6),
        (&["saga", "ls", "--node", &format!("http//{unreachable}")], 2),
    ] {
        let (code, log) = run_command(&world, arguments).await;
        assert_eq!(code, Some(expected), "{arguments:?} {log}");
        assert!(log.contains("***@127.0.0.1:1") && !log.contains(PASSWORD), "{arguments:?} {log}");
    }
}
