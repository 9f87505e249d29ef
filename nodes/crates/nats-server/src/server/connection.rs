//! One client connection: received bytes become inputs of the broker, and the bytes in the outbox are sent.

use super::outbox::{Next, Outbox};
use super::shell::Inbox;
use bytes::{Buf, Bytes, BytesMut};
use cloudlysis_nats_core::nats::ConnectionId;
use cloudlysis_nats_core::nats::server::Input;
use cloudlysis_nats_core::server::RECEIVED_BYTES_MAX;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum number of buffers in one vectored write.
const SLICES_MAX: usize = 64;

/// Serves a connection until one side closes it. The caller reports `Connected` before and `Disconnected` after this
/// call.
pub(super) async fn serve(
    id: ConnectionId,
    reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    inbox: &Inbox,
    outbox: &Outbox,
    write_deadline: Duration,
) {
    {
        // This future is never dropped before it ends: otherwise the rest of a partly written message would be lost.
        let mut send_task = pin!(send(id, &mut writer, inbox, outbox, write_deadline));
        tokio::select! {
            () = receive(id, reader, inbox, outbox) => {
                // The client may close only its sending side, and still read the responses to its requests.
                outbox.close();
                send_task.await;
            }
            () = &mut send_task => {}
        }
    }

    outbox.abort();
    // With TLS, closing also writes bytes, so it needs a time limit.
    tokio::time::timeout(write_deadline, writer.shutdown()).await.ok();
}

/// Reads until the client closes its side, with one read per turn.
async fn receive(id: ConnectionId, mut reader: impl AsyncRead + Unpin, inbox: &Inbox, outbox: &Outbox) {
    let mut buffer = BytesMut::new();
    while !outbox.is_closed() {
        buffer.reserve(READ_BYTES);
        match (&mut reader).take(RECEIVED_BYTES_MAX as u64).read_buf(&mut buffer).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        let bytes = buffer.split().freeze();
        inbox.push(Input::Received { connection: id, bytes });
        outbox.wait_for_input_taken().await;
        // This client publishes to a slow receiver. Without a pause, too many bytes would wait there, and the receiver
        // would be disconnected.
        if outbox.take_stall() {
            tokio::time::sleep(STALL).await;
        }
    }
}

/// The pause of a publisher between two reads while a receiver is slow. It is the same as in the original server.
const STALL: Duration = Duration::from_millis(10);

/// The minimum free space in the buffer for a read.
const READ_BYTES: usize = 32 * 1024;

/// Writes the bytes of the outbox until it is closed, or until a write fails or takes too long.
async fn send(
    id: ConnectionId,
    writer: &mut (impl AsyncWrite + Unpin),
    inbox: &Inbox,
    outbox: &Outbox,
    write_deadline: Duration,
) {
    let report_congestion = |is_congested| inbox.push(Input::Congested { connection: id, is_congested });
    while let Next::Write(pieces) = outbox.next().await {
        match tokio::time::timeout(write_deadline, write(writer, pieces, outbox, &report_congestion)).await {
            Ok(Ok(())) => {}

            // The socket has failed.
            Ok(Err(_)) => return,
            Err(_) => {
                tracing::warn!("slow consumer: write deadline exceeded, closing the connection");
                return;
            }
        }
    }
}

/// Writes all pieces, several in each system call.
async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    mut pieces: VecDeque<Bytes>,
    outbox: &Outbox,
    report_congestion: &impl Fn(bool),
) -> std::io::Result<()> {
    while !pieces.is_empty() {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for (slice, piece) in slices.iter_mut().zip(&pieces) {
            *slice = IoSlice::new(piece);
            count += 1;
        }

        let mut written = writer.write_vectored(&slices[..count]).await?;
        if written == 0 {
            return Err(std::io::ErrorKind::WriteZero.into());
        }
        outbox.written(written);
        if let Some(is_congested) = outbox.take_congestion_change() {
            report_congestion(is_congested);
        }

        // What was written is dropped. The write may have ended inside a piece.
        while written > 0
            && let Some(first) = pieces.front_mut()
        {
            let len = written.min(first.len());
            first.advance(len);
            written -= len;
            if first.is_empty() {
                pieces.pop_front();
            }
        }
    }
    writer.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;
    use std::pin::Pin;
    use std::task::{Context, Poll};
    use tokio::io::duplex;

    const ID: ConnectionId = ConnectionId(1);
    const FAR: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn a_client_that_closes_its_side_still_receives_complete_messages() {
        let (inbox, outbox) = (Inbox::default(), Outbox::new(usize::MAX));
        let sent: Vec<u8> = (0..=255).cycle().take(10_000).collect();
        for piece in sent.chunks(1000) {
            assert!(outbox.push(Bytes::copy_from_slice(piece)));
        }
        let (server_end, client_end) = duplex(64);
        let (reader, writer) = tokio::io::split(server_end);
        let (mut client_reader, mut client_writer) = tokio::io::split(client_end);
        let client = async {
            // The client closes its side while the first message is being sent.
            let mut received = vec![client_reader.read_u8().await.expect("a byte")];
            client_writer.shutdown().await.expect("a good-bye");
            client_reader.read_to_end(&mut received).await.expect("the rest");
            received
        };
        let ((), received) = tokio::join!(serve(ID, reader, writer, &inbox, &outbox, FAR), client);
        assert_eq!(received.len(), sent.len());
        assert!(received == sent, "bytes were lost or came twice");
    }

    /// A connection that accepts no bytes, like a TLS connection whose client stopped reading.
    struct Stuck;

    impl AsyncWrite for Stuck {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    #[tokio::test]
    async fn a_client_that_reads_nothing_is_disconnected() {
        let (inbox, outbox) = (Inbox::default(), Outbox::new(usize::MAX));
        outbox.close();
        let connection = serve(ID, tokio::io::empty(), Stuck, &inbox, &outbox, Duration::from_millis(1));
        tokio::time::timeout(FAR, connection).await.expect("the connection ends");
    }
}
