//! The real server and ours must still give the recorded answers to core protocol scripts, byte for byte.
//!
//! ```text
//!  recorded.txt ─► each script ─┬─► nats-server ─► same as recorded?
//!                               └─► ours ────────► same as recorded?
//! ```
//!
//! Unit tests send the same scripts to the state machine of our server, without a network. If only the
//! tests here fail, the cause is the code around the state machine, or a new version of the real server. After a script that
//! does not close the connection, a `PING` checks that the server still responds.

use crate::servers::OURS;
use cloudlysis_nats_transcripts::{OPEN, Transcript, WITH_USERS, transcripts};
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::{PATIENCE, needs};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

#[tokio::test]
async fn our_server_gives_the_recorded_responses() {
    assert_recorded_responses(Path::new(OURS)).await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_original_server_gives_the_recorded_responses() {
    assert_recorded_responses(&needs::original_nats_server()).await;
}

async fn assert_recorded_responses(program: &Path) {
    let scripts = transcripts(OPEN).len() + transcripts(WITH_USERS).len();
    assert!(scripts > 150, "{scripts} scripts");
    let (preamble, _) = WITH_USERS.split_once("\n== ").expect("a configuration, then scripts");
    let (_, users) = preamble.split_once('\n').expect("a title, then a configuration");

    let mut all = differences(program, "", OPEN).await;
    all.extend(differences(program, users, WITH_USERS).await);
    assert!(all.is_empty(), "{} differences:\n{}", all.len(), all.join("\n"));
}

/// Describes the responses of a server that differ from the recorded ones.
async fn differences(program: &Path, configuration: &str, scripts: &'static str) -> Vec<String> {
    let mut differences = Vec::new();
    for transcript in transcripts(scripts) {
        // Each script has a new server, because the subscriptions of the last one outlive its connection for a moment.
        let dir = tempfile::tempdir().expect("a directory");
        let server = NatsServer::start_with(program, &dir.path().join("server"), configuration).await;

        let (response, closed) = run_script(server.port(), &transcript).await;
        let Transcript { title, response: recorded, closes, .. } = transcript;
        if response != recorded || closed != closes {
            differences.push(format!(
                "{title}:\n  received {} (closed: {closed})\n  recorded {} (closed: {closes})",
                response.escape_ascii(),
                recorded.escape_ascii()
            ));
        }
    }
    differences
}

/// Returns the response after the first `INFO`, and whether the server closed the connection.
async fn run_script(port: u16, transcript: &Transcript) -> (Vec<u8>, bool) {
    const PONG: &[u8] = b"PONG\r\n";
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("the server listens");
    let deadline = Instant::now() + PATIENCE;
    while read_byte(&mut stream, deadline).await != Some(b'\n') {}

    let mut sent = transcript.sent.clone();
    let mut expected = transcript.response.len();
    if !transcript.closes {
        sent.extend_from_slice(b"PING\r\n");
        expected += PONG.len();
    }
    // The server may close the connection before it has read everything.
    stream.write_all(&sent).await.ok();

    let mut response = Vec::new();
    while transcript.closes || response.len() < expected {
        match timeout_at(deadline, stream.read_buf(&mut response)).await {
            Ok(Ok(count)) if count > 0 => {}
            Ok(Ok(_) | Err(_)) => return (response, true),
            Err(_) => return (response, false),
        }
    }
    if response.ends_with(PONG) {
        response.truncate(response.len() - PONG.len());
    }
    (response, false)
}

async fn read_byte(stream: &mut TcpStream, deadline: Instant) -> Option<u8> {
    timeout_at(deadline, stream.read_u8()).await.expect("an INFO").ok()
}
