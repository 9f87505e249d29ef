//! A subscriber closes its sending side while the broker is in the middle of a write. It must still get every byte.
//!
//! The clients speak the protocol themselves, because async-nats cannot close one side.

use crate::Node;
use crate::world::World;
use cloudlysis_io_sim::rng::Rng;
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Several times as much as a simulated connection buffers, so that the broker's write must wait.
const TOTAL_BYTES: usize = 2 << 20;

pub(crate) async fn run(world: &World, rng: &mut Rng) -> io::Result<()> {
    world.start(Node::Broker);
    world.ready(Node::Broker).await;

    let mut published = String::new();
    let mut expected = String::new();
    while expected.len() < TOTAL_BYTES {
        let payload = rng.next_u64().to_string().repeat(rng.within(1_000, 5_000) as usize);
        published += &format!("PUB news {}\r\n{payload}\r\n", payload.len());
        expected += &format!("MSG news 1 {}\r\n{payload}\r\n", payload.len());
    }

    let mut subscriber = connect_and_send("SUB news 1\r\n").await?;
    connect_and_send(&published).await?;
    subscriber.shutdown().await?;

    let mut received = String::new();
    subscriber.take(expected.len() as u64).read_to_string(&mut received).await?;
    assert_eq!(received.len(), expected.len(), "the subscriber got too few bytes");
    assert!(received == expected, "the subscriber got other bytes");
    Ok(())
}

/// Returns when the broker has processed the operations.
async fn connect_and_send(operations: &str) -> io::Result<BufReader<TcpStream>> {
    let mut stream = BufReader::new(TcpStream::connect(Node::Broker.address()).await?);
    stream.write_all(format!("CONNECT {{\"verbose\":false}}\r\n{operations}PING\r\n").as_bytes()).await?;
    let mut lines = stream.lines();
    while lines.next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)? != "PONG" {}
    Ok(lines.into_inner())
}
