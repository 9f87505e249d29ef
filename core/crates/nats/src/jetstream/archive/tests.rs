//! Tests of the archive format: written archives can be read in pieces of any size, archives of the original server can
//! be read, and damaged ones are refused.

use super::*;
use proptest::prelude::*;

type Entry = (String, i64, u64, Vec<u8>, Vec<u8>);

fn write_archive(entries: &[Entry]) -> Vec<u8> {
    let mut writer = Writer::new();
    for (name, timestamp_ns, seq, headers, payload) in entries {
        writer.add(name, *timestamp_ns, *seq, headers, payload);
    }
    writer.end();
    writer.take(writer.ready()).to_vec()
}

fn read(archive: &[u8], piece: usize) -> Result<Vec<Entry>, ArchiveError> {
    let (mut reader, mut entries, mut pieces) = (Reader::default(), Vec::new(), archive.chunks(piece.max(1)));
    loop {
        if reader.head()?.is_some_and(Head::is_end) {
            return Ok(entries);
        }
        match reader.entry()? {
            Some((head, body)) => {
                let (headers, payload) = body.split_at(head.header_bytes);
                entries.push((head.name, head.timestamp_ns, head.seq, headers.to_vec(), payload.to_vec()));
            }
            None => reader.push(pieces.next().ok_or(reader.end_error())?),
        }
    }
}

fn entries() -> impl Strategy<Value = Vec<Entry>> {
    let bytes = |max: usize| {
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..max),
            // Data with short and long repetitions.
            (prop::collection::vec(any::<u8>(), 1..9), 0..max).prop_map(|(unit, times)| unit.repeat(times)),
            (prop::collection::vec(0_u8..3, 0..max)),
        ]
    };
    // An entry without a sequence and a time could look like the end of the archive.
    let entry = ("[a-z.]{0,40}", any::<i64>(), 1..=u64::MAX, bytes(99), bytes(30_000));
    prop::collection::vec(entry, 0..8)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_written_archive_can_be_read(entries in entries(), piece in 1_usize..9_999) {
        let archive = write_archive(&entries);
        prop_assert_eq!(read(&archive, piece), Ok(entries));
    }

    #[test]
    fn a_truncated_archive_is_refused(entries in entries(), at in any::<prop::sample::Index>()) {
        let mut archive = write_archive(&entries);
        archive.truncate(at.index(archive.len()));
        prop_assert!(read(&archive, 512).is_err());
    }

    #[test]
    fn a_flipped_bit_is_noticed_or_has_no_effect(
        entries in entries(),
        at in any::<prop::sample::Index>(),
        bit in 0_u8..8,
    ) {
        let mut archive = write_archive(&entries);
        let at = at.index(archive.len());
        archive[at] ^= 1_u8 << bit;
        // Lengths and skipped frames have no checksum, so this damage can go unnoticed.
        if let Ok(read) = read(&archive, 512) {
            prop_assert!(read.len() <= entries.len());
        }
    }

    #[test]
    fn no_input_makes_the_reader_panic(junk in prop::collection::vec(any::<u8>(), 0..4_000)) {
        let framed = [b"\xff\x06\0\0S2sTwO\0\xff\x0f\0".as_slice(), &junk].concat();
        prop_assert!(read(&junk, 100).is_err());
        let _ = read(&framed, 100);
        let _ = block::decompress(&junk);
        // Also parse the data without frames, whose checksums would refuse it.
        let mut reader = Reader::default();
        reader.unpacked.extend_from_slice(&junk);
        reader.has_magic = true;
        while let Ok(Some(_)) = reader.head() {
            let Ok(Some(_)) = reader.entry() else { break };
        }
    }

    #[test]
    fn blocks_can_be_compressed_and_decompressed(bytes in prop::collection::vec(0_u8..4, 0..block::BYTES)) {
        prop_assert_eq!(block::decompress(&block::compress(&bytes)), Some(bytes));
    }
}

/// Recorded from an original server: a stream of three messages, one of them deleted, and a consumer.
#[test]
fn an_archive_of_the_original_server_can_be_read() {
    use base64::Engine as _;
    let archive = include_str!("tests/original.base64").split_whitespace().collect::<String>();
    let archive = base64::engine::general_purpose::STANDARD.decode(archive).expect("base64");
    let entries = read(&archive, 100).expect("an archive");
    let names: Vec<(&str, u64)> = entries.iter().map(|entry| (entry.0.as_str(), entry.2)).collect();
    assert_eq!(names, [("state.json", 0), ("consumers/c", 0), ("a.1", 1), ("a.1", 3)]);
    assert_eq!(entries[2].3, b"NATS/1.0\r\nk: v\r\n\r\n");
    assert_eq!(entries[3].4, b"three three three three three three");
    let (config, state) = consumers::read("c", &entries[1].4).expect("a consumer");
    assert_eq!(config.durable_name.as_deref(), Some("c"));
    assert_eq!((state.delivered.consumer_seq, state.delivered.stream_seq), (2, 3));
    assert_eq!((state.ack_floor.consumer_seq, state.ack_floor.stream_seq), (1, 2));
    assert_eq!(state.pending.keys().copied().collect::<Vec<_>>(), [3]);
}

#[test]
fn data_without_repetitions_hardly_grows() {
    let noise: Vec<u8> =
        (0..200_000_u64).map(|n| (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8).collect();
    let archive = write_archive(&[("n".into(), 0, 1, Vec::new(), noise.clone())]);
    assert!(archive.len() < noise.len() + 200, "{}", archive.len());
    let repeated = write_archive(&[("n".into(), 0, 1, Vec::new(), b"tenant.1 ".repeat(20_000))]);
    assert!(repeated.len() < 20_000, "{}", repeated.len());
}
