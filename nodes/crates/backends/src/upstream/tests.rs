//! Calls to a node that follows a script: retries, deadlines, circuits and the pool.

use super::circuit::{Circuit, FAILURES_MAX, RETRIES_MAX, RetryBudget};
use super::*;
use axum::http::{HeaderMap, Response};
use cloudlysis_process::context::{CALLER_HEADER, REQUEST_ID_HEADER};
use cloudlysis_proto::command::{Accepted, Busy};
use h2::Reason;
use tokio::net::TcpListener;
use tokio::sync::watch;

const LONG: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
enum Step {
    Accept,
    Busy,
    Reset(Reason),
    Hang,
    Malformed,
}

const LOSE: Step = Step::Reset(Reason::CANCEL);
const REFUSE: Step = Step::Reset(Reason::REFUSED_STREAM);

#[derive(Default)]
struct Seen {
    calls: Vec<HeaderMap>,
    opened: usize,
    closed: usize,
}

fn pool(connections_max: usize, idle_max: Duration) -> Arc<Pool> {
    Pool::new(PoolOptions { connections_max, idle_max, tls: None, bearer: None })
}

/// A node that takes one step for each call. It repeats the last one.
async fn node(pool: &Arc<Pool>, script: &'static [Step]) -> (Upstream, watch::Receiver<Seen>) {
    let (url, seen) = listen(script).await;
    (Upstream::remote("node".into(), &url, pool).expect("a URL"), seen)
}

/// The same, with its URL.
async fn listen(script: &'static [Step]) -> (String, watch::Receiver<Seen>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (seen, receiver) = watch::channel(Seen::default());
    tokio::spawn(async move {
        let mut hanging = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            seen.send_modify(|seen| seen.opened += 1);
            let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                let step = script[seen.borrow().calls.len().min(script.len() - 1)];
                seen.send_modify(|seen| seen.calls.push(request.headers().clone()));
                let outcome = match step {
                    Step::Accept => Some(Outcome::Accepted(Accepted::default())),
                    Step::Busy => Some(Outcome::Busy(Busy::default())),
                    Step::Reset(reason) => {
                        respond.send_reset(reason);
                        continue;
                    }
                    Step::Malformed => {
                        let response = Response::builder()
                            .header(Status::GRPC_STATUS, 3)
                            .header(Status::GRPC_STATUS_DETAILS, "!");
                        respond.send_response(response.body(()).expect("headers"), true).expect("sent");
                        continue;
                    }
                    Step::Hang => {
                        hanging.push(respond);
                        continue;
                    }
                };
                let mut body = respond.send_response(Response::new(()), false).expect("sent");
                body.send_data(exchange::encode(&SubmitResponse { outcome }), false).expect("sent");
                body.send_trailers([(Status::GRPC_STATUS, 0.into())].into_iter().collect()).expect("sent");
            }
            seen.send_modify(|seen| seen.closed += 1);
        }
    });
    (url, receiver)
}

async fn submit(node: &Upstream, call: Call<'_>) -> &'static str {
    match node.submit(SubmitRequest::default(), call).await.map(|response| response.outcome) {
        Ok(Some(Outcome::Accepted(_))) => "accepted",
        Ok(Some(Outcome::Busy(_))) => "busy",
        Err(status) if was_not_sent(&status) => "not sent",
        Ok(_) | Err(_) => "unknown",
    }
}

#[tokio::test]
async fn only_an_acceptance_ends_the_doubt_after_a_lost_response() {
    for (script, expected) in [
        (&[LOSE, Step::Accept][..], ("accepted", 2)),
        (&[LOSE, Step::Busy], ("unknown", 2)),
        (&[Step::Malformed], ("unknown", 3)),
        (&[LOSE, REFUSE], ("unknown", 3)),
        (&[REFUSE, Step::Busy], ("busy", 2)),
        (&[REFUSE], ("not sent", 3)),
    ] {
        let (node, seen) = node(&pool(1, LONG), script).await;
        assert_eq!(
            (submit(&node, Call::within(LONG)).await, seen.borrow().calls.len()),
            expected,
            "{script:?}"
        );
    }
}

async fn accept_for(nodes: &Upstream, aggregate: usize) {
    let command = SubmitRequest { aggregate_id: aggregate.to_string(), ..SubmitRequest::default() };
    let response = nodes.submit(command, Call::within(LONG)).await.expect("a response");
    assert!(matches!(response.outcome, Some(Outcome::Accepted(_))));
}

#[tokio::test]
async fn the_next_node_of_a_list_gets_what_one_has_not_processed() {
    for script in [&[REFUSE], &[Step::Busy]] {
        let (refusing, refused) = listen(script).await;
        let (accepting, accepted) = listen(&[Step::Accept]).await;
        let nodes = Upstream::remote("nodes".into(), &format!("{refusing},{accepting}"), &pool(2, LONG))
            .expect("URLs");

        for aggregate in 0..20 {
            accept_for(&nodes, aggregate).await;
        }
        assert!(!refused.borrow().calls.is_empty());
        assert_eq!(accepted.borrow().calls.len(), 20);
    }
}

#[tokio::test]
async fn all_gateways_send_the_commands_of_an_aggregate_to_one_node() {
    let (first, seen) = listen(&[Step::Accept]).await;
    let (second, _) = listen(&[Step::Accept]).await;
    let pool = pool(2, LONG);
    let gateways = [format!("{first},{second}"), format!("{second},{first}")]
        .map(|urls| Upstream::remote("nodes".into(), &urls, &pool).expect("URLs"));

    for aggregate in 0..20 {
        for gateway in gateways.iter().chain(&gateways) {
            accept_for(gateway, aggregate).await;
        }
        assert_eq!(seen.borrow().calls.len() % 4, 0);
    }
    assert!((1..80).contains(&seen.borrow().calls.len()));
}

#[tokio::test]
async fn a_change_is_sent_once_with_its_deadline_and_context() {
    let (node, seen) = node(&pool(1, LONG), &[LOSE, Step::Accept]).await;
    let context = Context::generate("a");
    let call = Call {
        context: Some(&context),
        request_id: Some("r-1"),
        caller: Some("key:ci"),
        ..Call::within(LONG)
    };
    assert!(node.call::<()>("/a/b", &(), Retry::IfNotSent, call).await.is_err());
    let calls = &seen.borrow().calls;
    assert_eq!(calls.len(), 1);
    let header = |name| calls[0][name].to_str().expect("text");
    assert_eq!(
        [REQUEST_ID_HEADER, CALLER_HEADER, "x-correlation-id"].map(header),
        ["r-1", "key:ci", &context.correlation_id]
    );
    let timeout_ms: u64 = header("grpc-timeout").trim_end_matches('m').parse().expect("a number");
    assert!((1..=60_001).contains(&timeout_ms));
}

#[tokio::test]
async fn timeouts_open_the_circuit_unless_the_client_chose_them() {
    let (node, _) = node(&pool(1, LONG), &[Step::Accept, Step::Hang]).await;
    submit(&node, Call::within(LONG)).await;
    tokio::time::pause();
    for is_shortened in [true, false] {
        for _ in 0..FAILURES_MAX {
            assert_eq!(
                submit(&node, Call { is_shortened, ..Call::within(Duration::from_millis(100)) }).await,
                "unknown"
            );
        }
    }
    assert_eq!(submit(&node, Call::within(LONG)).await, "not sent");
}

#[test]
fn an_open_circuit_admits_one_trial_after_each_pause() {
    let (mut circuit, start) = (Circuit::default(), Instant::now());
    (0..FAILURES_MAX).for_each(|_| circuit.failed(start, start + LONG));
    let admitted =
        [999, 1_000, 1_001, 2_000].map(|ms| circuit.admit(start + LONG + Duration::from_millis(ms)));
    assert_eq!(admitted, [false, true, false, true]);
}

#[test]
fn retries_add_a_tenth_to_the_calls() {
    let budget = RetryBudget::default();
    let retries = (0..=10_000).inspect(|_| budget.count_call()).filter(|_| budget.take_retry()).count();
    assert_eq!(retries, 1_000 + RETRIES_MAX as usize);
}

async fn closed(seen: &mut watch::Receiver<Seen>) {
    let closed = tokio::time::timeout(LONG / 2, seen.wait_for(|seen| seen.closed > 0)).await;
    assert!(closed.is_ok(), "the connection stays open");
}

#[tokio::test]
async fn the_least_recently_used_connection_and_idle_ones_are_closed() {
    let two = pool(2, LONG);
    let mut nodes = futures_util::future::join_all((0..3).map(|_| node(&two, &[Step::Accept]))).await;
    for at in [0, 1, 0, 2, 0] {
        assert_eq!(submit(&nodes[at].0, Call::within(LONG)).await, "accepted");
    }
    closed(&mut nodes[1].1).await;
    assert_eq!(nodes[0].1.borrow().opened, 1);
    let (idle, mut seen) = node(&pool(2, Duration::from_millis(10)), &[Step::Accept]).await;
    for _ in 0..2 {
        assert_eq!(submit(&idle, Call::within(LONG)).await, "accepted");
        closed(&mut seen).await;
    }
}

#[test]
fn calls_are_distributed_over_the_addresses_of_one_family() {
    let [a, b, other] =
        ["10.0.0.1:1", "10.0.0.2:1", "[fd00::1]:1"].map(|text| text.parse().expect("an address"));
    for one_node in [&[a, other][..], &[a], &[]] {
        assert_eq!(remote::addresses(one_node), [None].into());
    }
    assert_eq!(remote::addresses(&[a, b, other]), [Some(a), Some(b)].into());
}

proptest::proptest! {
    #[test]
    fn a_part_of_a_response_is_never_decoded(text in ".{1,40}", cut in 1..8_usize) {
        let frame = exchange::encode(&text);
        proptest::prop_assert!(exchange::unframe(frame.slice(..frame.len() - cut)).is_err());
        proptest::prop_assert_eq!(exchange::unframe(frame).and_then(exchange::decode).ok(), Some(text));
    }
}
