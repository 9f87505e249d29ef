//! The commands `command`, `query`, `event` and `completions` of the command line.

use crate::world::{Node, World, cloudlysis};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::response::PublishResponse;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::process::{Process, Signal};
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};
use std::io::Write;
use std::process::Stdio;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

/// Runs `cloudlysis` with these arguments for a node. Returns the exit code, standard output and standard error.
async fn run(world: &World, node: &str, arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut process = start(world, node, arguments);
    let code = process.exit().await.code();
    (code, process.out(), process.log())
}

fn start(world: &World, node: &str, arguments: &[&str]) -> Process {
    let arguments: Vec<String> =
        arguments.iter().chain(&["--node", node]).map(|word| (*word).to_owned()).collect();
    cloudlysis(&arguments[0], &arguments, world.dir())
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

pub(crate) async fn commands_and_queries_work_on_the_command_line(world: World) {
    let node = world.dev("data").await;
    let url = node.url();
    let tenant = ["--tenant", "acme"];
    let add = |extra: &[&'static str]| [&["command", "stock", "tea", "add"][..], extra, &tenant].concat();
    let file = world.dir().join("payload.json");
    std::fs::write(&file, "{\n  \"qty\": 3\n}\n").expect("written");
    let from_file = format!("@{}", file.display());

    let (code, out, log) =
        run(&world, &url, &add(&["--payload", "{\"qty\": 10}", "--id", "d-1", "--if-version", "0"])).await;
    assert_eq!((code, out.as_str()), (Some(0), "accepted at version 1\n"), "{log}");
    let (code, out, _) = run(&world, &url, &add(&["--payload", "{\"qty\": 10}", "--id", "d-1"])).await;
    assert_eq!(code, Some(0));
    assert_eq!(out, "accepted at version 1 (unchanged: this command was accepted before)\n");
    let with_file =
        ["command", "stock", "tea", "add", "--payload", &from_file, "--if-version", "1", "--json"];
    let (code, out, log) = run(&world, &url, &[&with_file[..], &tenant].concat()).await;
    assert_eq!((code, &json_lines(&out)[0]["version"]), (Some(0), &json!(2)), "{log}");
    let piped = std::process::Command::new(env!("CARGO_BIN_EXE_cloudlysis"))
        .args(add(&["--payload", "-"]))
        .args(["--node", &url])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    let mut piped = piped.expect("started");
    piped.stdin.take().expect("a pipe").write_all(b"{\"qty\": 1}").expect("written");
    let output = piped.wait_with_output().expect("an output");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "accepted at version 3\n");

    for (arguments, expected, message) in [
        (add(&["--payload", "{\"qty\": 1}", "--if-version", "1"]), 4, "refused: precondition_failed: "),
        (add(&["--payload", "{"]), 2, "--payload is not JSON"),
        (add(&["--payload", "@missing.json"]), 2, "--payload @missing.json: "),
        (["command", "stock", "tea", "remove"].to_vec(), 3, "unknown_command: "),
        (["command", "order", "o-1", "confirm"].to_vec(), 4, "refused: "),
        (["query", "nothing"].to_vec(), 3, "unknown_view: "),
        (["query", "stock_level", "coffee"].to_vec(), 3, "row_not_found: "),
        (["query", "stock_level", "--limit", "0"].to_vec(), 2, "invalid_query: "),
    ] {
        let (code, _, log) = run(&world, &url, &arguments).await;
        assert!(code == Some(expected) && log.contains(message), "{arguments:?}: {code:?} {log}");
    }
    let (code, out, _) = run(&world, &url, &["command", "order", "o-1", "confirm", "--json"]).await;
    let refusal = &json_lines(&out)[0];
    assert_eq!((code, &refusal["status"]), (Some(4), &json!(422)), "{refusal}");

    let shop = node.shop();
    for sku in ["coffee", "mate"] {
        shop.accepted(&Command::add_stock("acme", sku, 5)).await;
    }
    let row = json!({ "on_hand": 14, "reserved": 0, "sold": 0 });
    eventually("the view shows all", async || {
        let (_, out, _) =
            run(&world, &url, &["query", "stock_level", "--all", "--json", "--tenant", "acme"]).await;
        let rows = json_lines(&out);
        if rows.len() == 3 && rows[2]["row"] == row { Ok(()) } else { Err(out) }
    })
    .await;
    let (_, out, _) = run(&world, &url, &["query", "stock_level", "tea", "--tenant", "acme"]).await;
    assert_eq!(out, "ID   VERSION  on_hand  reserved  sold\ntea  3        14       0         0\n");
    let page = ["query", "stock_level", "--limit", "1", "--after", "coffee", "--tenant", "acme"];
    let (code, out, log) = run(&world, &url, &page).await;
    assert_eq!((code, out.lines().count()), (Some(0), 2), "{out}");
    assert!(out.contains("mate") && log.contains("use --after mate or --all"), "{out} {log}");
    let all = ["query", "stock_level", "--limit", "1", "--all", "--tenant", "acme"];
    let (_, out, _) = run(&world, &url, &all).await;
    assert_eq!(out.lines().count(), 4, "a header and three rows: {out}");

    let (code, out, _) = run_alone(&world, &["completions", "bash"]).await;
    assert!(code == Some(0) && out.contains("complete -F _cloudlysis"), "{out}");
}

/// Runs a command that needs no node.
async fn run_alone(world: &World, arguments: &[&str]) -> (Option<i32>, String, String) {
    let arguments: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
    let mut process = cloudlysis(&arguments[0], &arguments, world.dir());
    let code = process.exit().await.code();
    (code, process.out(), process.log())
}

/// Forwards connections to a node, but closes the first one before its response arrives.
async fn without_the_first_response(node: &Node) -> String {
    let node = node.url().trim_start_matches("http://").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.expect("a connection");
        let mut server = TcpStream::connect(&node).await.expect("the node is there");
        let mut bytes = vec![0; 1 << 16];
        // The node answers when it has received the whole request, which may arrive in several parts.
        loop {
            let mut response = [0; 1];
            tokio::select! {
                count = client.read(&mut bytes) => {
                    let count = count.expect("a request");
                    server.write_all(&bytes[..count]).await.expect("forwarded");
                }
                responded = server.read(&mut response) => {
                    responded.expect("a response");
                    break;
                }
            }
        }
        drop(client);
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&node).await.expect("the node is there");
            // An error means that one side has closed the connection.
            copy_bidirectional(&mut client, &mut server).await.ok();
        }
    });
    url
}

pub(crate) async fn a_command_without_a_response_is_repeated_and_carried_out_once(world: World) {
    let node = world.dev("data").await;
    let url = without_the_first_response(&node).await;
    let add = ["command", "stock", "tea", "add", "--payload", "{\"qty\": 2}", "--json"];
    let (code, out, log) = run(&world, &url, &add).await;
    let response = &json_lines(&out)[0];
    assert_eq!(
        (code, &response["version"], &response["duplicate"]),
        (Some(0), &json!(1), &json!(true)),
        "{log}"
    );
    assert!(log.contains("sending the command again with the same id"), "{log}");
}

pub(crate) async fn events_are_listed_shown_and_followed(world: World) {
    let node = world.dev("data").await;
    let (url, shop) = (node.url(), node.shop());
    let mut tail = start(&world, &url, &["event", "tail", "--tenant", "acme", "--since", "10m", "--json"]);
    shop.accepted(&Command::add_stock("acme", "tea", 1)).await;
    shop.accepted(&Command::add_stock("globex", "tea", 7)).await;
    // The saga's command for two packets of tea is refused, and the refusal is recorded.
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "cancelled").await;
    let subject = "tenant.acme.aggregate.order.o-broken";
    let stored = node.broker().await.publish(subject.into(), &Headers::default(), "no event".into()).await;
    let PublishResponse::Acked { seq: broken, .. } = stored else { panic!("{stored:?}") };

    let list = async |extra: &[&str]| {
        let (code, out, log) = run(&world, &url, &[&["event", "ls"][..], extra].concat()).await;
        assert_eq!(code, Some(0), "{log}");
        (out, log)
    };
    let (out, _) = list(&["--tenant", "acme", "--aggregate", "stock", "--id", "tea"]).await;
    let lines: Vec<&str> = out.lines().collect();
    assert_eq!(lines.len(), 3, "a header and two messages: {out}");
    assert!(lines[1].ends_with("  1  -                     stock_added {\"qty\":1}"), "{out}");
    assert!(
        lines[2].ends_with("  2  saga:checkout         a command was refused: out_of_stock: 1 on hand"),
        "{out}"
    );
    let (out, _) = list(&["--tenant", "acme", "--json"]).await;
    let of_acme = json_lines(&out);
    assert!(of_acme.iter().all(|event| event["tenant_id"] == "acme"), "{out}");
    let last = of_acme.last().expect("an event");
    assert_eq!((&last["seq"], &last["kind"]), (&json!(broken), &json!("unreadable")), "{last}");
    let (out, _) = list(&["--json"]).await;
    let of_globex: Vec<Value> =
        json_lines(&out).into_iter().filter(|event| event["tenant_id"] == "globex").collect();
    assert_eq!((of_globex.len(), json_lines(&out).len()), (1, of_acme.len() + 1), "{out}");
    let (out, log) = list(&["--after", "1", "--limit", "1"]).await;
    assert!(out.lines().count() == 2 && log.contains("use --after 2"), "{out} {log}");
    let (out, log) = list(&["--after", &(broken - 1).to_string(), "--limit", "1"]).await;
    assert!(out.contains("cannot be decoded") && log.is_empty(), "nothing follows: {out} {log}");

    for filter in [&["--json"][..], &["--json", "--tenant", "acme"], &["--json", "--aggregate", "stock"]] {
        let (oldest_first, _) = list(filter).await;
        let (newest_first, _) = list(&[filter, &["--newest-first"]].concat()).await;
        assert!(newest_first.lines().eq(oldest_first.lines().rev()), "{newest_first}");
    }
    let (out, log) = list(&["--newest-first", "--after", "3", "--limit", "1", "--json"]).await;
    assert!(json_lines(&out)[0]["seq"] == 2 && log.contains("use --after 2"), "{out} {log}");

    let show =
        async |seq: &str, tenant: &str| run(&world, &url, &["event", "show", seq, "--tenant", tenant]).await;
    let (code, out, _) = show(&broken.to_string(), "acme").await;
    assert!(code == Some(0) && out.contains(subject) && out.ends_with("no event\n"), "{out}");
    let (code, out, _) = show("1", "acme").await;
    assert!(code == Some(0) && out.contains("tenant-id: acme") && out.contains("\"qty\": 1"), "{out}");
    let seq = of_globex[0]["seq"].to_string();
    for (seq, tenant) in [(seq.as_str(), "acme"), ("0", "acme"), ("99999", "acme")] {
        let (code, out, log) = show(seq, tenant).await;
        assert_eq!((code, out.as_str()), (Some(3), ""), "{log}");
    }

    eventually("the tail has all events", async || {
        let lines = json_lines(&tail.out());
        if lines == of_acme { Ok(()) } else { Err(tail.out()) }
    })
    .await;
    shop.accepted(&Command::add_stock("acme", "mate", 3)).await;
    eventually("the tail has the next event", async || {
        let lines = json_lines(&tail.out());
        if lines.len() == of_acme.len() + 1 { Ok(()) } else { Err(tail.out()) }
    })
    .await;
    // Not SIGINT: a shell that starts the tests in the background makes all their processes ignore it.
    tail.signal(Signal::TERM);
    tail.exit().await;
    // A process that nobody reads ends by itself.
    let piped = ["event", "tail", "--node", &url, "--since", "10m"];
    let mut unread = std::process::Command::new(env!("CARGO_BIN_EXE_cloudlysis"))
        .args(piped)
        .stdout(Stdio::piped())
        .spawn()
        .expect("started");
    drop(unread.stdout.take());
    eventually("it ends", async || {
        let ended = unread.try_wait().map_err(|error| error.to_string())?;
        ended.map(drop).ok_or_else(|| "it is still running".to_owned())
    })
    .await;
}
