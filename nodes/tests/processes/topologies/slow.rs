//! Topologies with elections, which take minutes: a supercluster, changes of the replicas, and the simulator's model of replicas beside a real cluster.

use super::Installation;
use crate::world::World;
use crate::world::cluster::{Cluster, SERVERS};
use cloudlysis_core::wire::headers::{Headers, NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_MSG_ID};
use cloudlysis_core::wire::jetstream::err_code;
use cloudlysis_core::wire::response::PublishResponse;
use cloudlysis_core::wire::stream::{PlatformStream, StreamCapacity};
use cloudlysis_io_nats::client::{JetStreamClient, MessageSelector};
use cloudlysis_io_nats::streams::{self, Application, IfMissing};
use cloudlysis_io_sim::replicas::{Leader, Replicas};
use cloudlysis_nats_core::jetstream::Publish;
use cloudlysis_testkit::audit::ask;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::process::Signal;
use futures_util::future::join_all;
use serde_json::{Value, json};

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;

/// Sets one field in the configuration of each stream.
async fn update_streams(broker: &JetStreamClient, field: &str, value: Value) {
    for stream in PlatformStream::ALL {
        eventually("the stream is updated", async || {
            let mut config = ask(broker, &format!("STREAM.INFO.{stream}")).await?["config"].take();
            config[field] = value.clone();
            let updated = broker.api::<Value>(&format!("STREAM.UPDATE.{stream}"), &config).await;
            updated.ok().map(drop).ok_or_else(|| format!("{field} of {stream} does not change"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow, and needs nats-server"]
async fn replicas_leave_and_join_and_lose_a_disk_while_nodes_run() {
    let mut world = World::on_cluster().await;
    let mut installation = Installation::start(&world, &[], 5).await;
    installation.place_round().await;

    let broker = world.broker().await;
    for replicas in [1, SERVERS] {
        update_streams(&broker, "num_replicas", json!(replicas)).await;
        installation.place_round().await;
    }

    // The empty server must get everything from the leaders, because it is needed for the quorum afterwards.
    let cluster = world.cluster();
    cluster.wait_until_replicated(&broker).await;
    cluster.wait_until_consumers_are_replicated(&broker).await;
    let leader = cluster.leader(&broker, EVENTS).await;
    let emptied = (leader + 1) % SERVERS;
    cluster.replace_disk(emptied).await;

    // Until a leader hears from the new process, it reports what it knew of the old one.
    cluster.wait_until_recovered(emptied).await;
    installation.place_round().await;
    cluster.wait_until_replicated(&broker).await;
    cluster.wait_until_consumers_are_replicated(&broker).await;
    cluster.kill(leader);
    installation.finish(&world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow, and needs nats-server"]
async fn streams_move_in_a_supercluster_and_lose_their_leader_while_nodes_run() {
    let mut world = World::without_broker();
    let [mut east, west] = Cluster::supercluster(world.dir(), ["east", "west"]).await;
    world.use_cluster(west);
    let mut installation = Installation::start(&world, &[], 4).await;
    installation.place_round().await;

    // The nodes stay connected to the west.
    let broker = world.broker().await;
    update_streams(&broker, "placement", json!({ "cluster": "east" })).await;
    installation.place_round().await;
    east.wait_until_replicated(&broker).await;

    installation.place_round().await;
    east.kill(east.leader(&broker, EVENTS).await);
    installation.finish(&world).await;
}

/// A message that expects to be the first on its subject.
#[derive(Clone, Copy, Debug)]
struct Message {
    aggregate: &'static str,
    id: &'static str,
}

const fn message(aggregate: &'static str, id: &'static str) -> Message {
    Message { aggregate, id }
}

impl Message {
    fn subject(self) -> String {
        format!("tenant._.aggregate.order.{}", self.aggregate)
    }

    fn headers(self) -> Headers {
        [(NATS_MSG_ID, self.id), (NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0")].into_iter().collect()
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The messages are sent together, in this order.
    Publish(&'static [Message]),
    /// The followers do not respond, but the leader has not noticed it yet.
    SlowQuorum,
    Quorum,
    /// The leader and a follower are killed.
    NoLeader,
    Election,
    /// Reads the message id at this sequence.
    Read(u64),
}

/// What a client sees.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Seen {
    Stored(u64),
    Refused(u32),
    /// Silence, or status 503. The model chooses either at random.
    Unknown,
    Message(Option<String>),
}

const SCRIPT: &[Step] = &[
    Step::Publish(&[message("a", "1")]),
    Step::SlowQuorum,
    Step::Publish(&[message("b", "2"), message("b", "2"), message("b", "3"), message("c", "4")]),
    Step::Quorum,
    Step::Read(2),
    Step::Read(3),
    Step::Publish(&[message("d", "5")]),
    Step::NoLeader,
    Step::Publish(&[message("e", "6")]),
    Step::Election,
    Step::Read(4),
    Step::Publish(&[message("f", "7")]),
];

/// Uses the model as the simulator's worlds do. Each step takes one nanosecond.
fn run_on_model() -> Vec<Seen> {
    let stream = EVENTS.name();
    let mut replicas = Replicas::default();
    let mut log: Vec<Publish> = Vec::new();
    let mut quorum_at = 0;
    let mut seen = Vec::new();

    for (now, step) in (0..).zip(SCRIPT) {
        log.extend(replicas.decided(stream, now));
        match step {
            Step::SlowQuorum => quorum_at = now + 2,
            Step::NoLeader => replicas.lose_leader(stream, now + 2, false),
            Step::Quorum | Step::Election => {}
            Step::Read(seq) => {
                let id = log
                    .get(*seq as usize - 1)
                    .and_then(|message| message.headers.to_headers().get(NATS_MSG_ID).map(str::to_owned));
                seen.push(Seen::Message(id));
            }
            Step::Publish(messages) => {
                for message in *messages {
                    let headers = message.headers().into();
                    let publish = Publish {
                        subject: message.subject(),
                        reply: None,
                        headers,
                        payload: Default::default(),
                    };
                    seen.push(
                        match (replicas.leader(stream, now), replicas.conflict_code(stream, &publish)) {
                            (Leader::Missing | Leader::Silent, _) => Seen::Unknown,
                            (Leader::Elected, Some(code)) => Seen::Refused(code),
                            (Leader::Elected, None) if now < quorum_at => {
                                replicas.propose(stream, quorum_at, publish);
                                Seen::Unknown
                            }
                            (Leader::Elected, None) => {
                                log.push(publish);
                                Seen::Stored(log.len() as u64)
                            }
                        },
                    );
                }
            }
        }
    }
    seen
}

async fn publish(broker: &JetStreamClient, message: Message) -> Seen {
    match broker.publish(message.subject(), &message.headers(), Default::default()).await {
        PublishResponse::Acked { seq, .. } => Seen::Stored(seq),
        PublishResponse::Error { err_code, .. } if err_code != err_code::NOT_AVAILABLE => {
            Seen::Refused(err_code)
        }
        PublishResponse::Error { .. }
        | PublishResponse::TimedOut
        | PublishResponse::NoResponders
        | PublishResponse::Disconnected => Seen::Unknown,
    }
}

async fn run_on_cluster(world: &mut World) -> Vec<Seen> {
    let any_server = world.broker().await;
    let application = Application { name: &"shop".parse().expect("a name"), renamed_from: None };
    let capacity = StreamCapacity { replicas: 3, ..StreamCapacity::DEVELOPMENT };
    eventually("the streams exist", async || {
        let created = streams::ensure(&any_server, application, capacity, IfMissing::Create, |_| false).await;
        created.map_err(|error| error.to_string())
    })
    .await;

    let cluster = world.cluster();
    cluster.wait_until_replicated(&any_server).await;
    let followers_of = |leader| [1, 2].map(|offset| (leader + offset) % SERVERS);
    let mut leader = cluster.leader(&any_server, EVENTS).await;

    let mut broker = cluster.connect_to(leader).await;
    let mut seen = Vec::new();
    for step in SCRIPT {
        let [follower, survivor] = followers_of(leader);
        match step {
            Step::Publish(messages) => {
                seen.extend(join_all(messages.iter().map(|message| publish(&broker, *message))).await)
            }
            Step::SlowQuorum => {
                [follower, survivor].into_iter().for_each(|at| cluster.signal(at, Signal::STOP))
            }
            Step::Quorum => {
                [follower, survivor].into_iter().for_each(|at| cluster.signal(at, Signal::CONT));
                cluster.wait_until_replicated(&broker).await;

                // A follower that was stopped can start an election when it continues.
                leader = cluster.leader(&broker, EVENTS).await;
            }
            Step::NoLeader => {
                [leader, follower].into_iter().for_each(|at| cluster.kill(at));
                broker = cluster.connect_to(survivor).await;
            }
            Step::Election => {
                cluster.restart(leader).await;
                cluster.restart(follower).await;
                cluster.wait_until_replicated(&broker).await;
            }
            Step::Read(seq) => {
                let found = eventually("the message is stored", async || {
                    let found = broker.message(EVENTS.name(), MessageSelector::At(*seq)).await;
                    found.ok().flatten().ok_or_else(|| format!("{seq} is missing"))
                });
                seen.push(Seen::Message(found.await.headers.get(NATS_MSG_ID).map(str::to_owned)));
            }
        }
    }
    seen
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow, and needs nats-server"]
async fn the_model_of_replicas_answers_a_script_as_a_real_cluster_does() {
    let modelled = run_on_model();
    assert!(modelled.contains(&Seen::Refused(err_code::DUPLICATE_IN_PROCESS)), "{modelled:?}");
    assert_eq!(run_on_cluster(&mut World::on_cluster().await).await, modelled);
}
