//! A proxy ends a response early, and makes that look like its end.

use super::*;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;

/// Forwards one request as HTTP/1.0, and leaves out the last bytes of its response. Returns the URL of the proxy.
fn proxy(node: &Node, missing_bytes: usize, has_length: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let mut gateway = TcpStream::connect(node.url().trim_start_matches("http://")).expect("connected");

    std::thread::spawn(move || {
        let mut client = BufReader::new(listener.accept().expect("a client").0);
        let (head, length) = read_head(&mut client);
        write!(gateway, "{}content-length: {length}\r\n\r\n", head.replacen("HTTP/1.1", "HTTP/1.0", 1))
            .expect("sent");
        io::copy(&mut client.by_ref().take(length as u64), &mut gateway).expect("sent");

        let mut gateway = BufReader::new(gateway);
        let (head, length) = read_head(&mut gateway);
        let length = length - missing_bytes;
        let framing = if has_length { format!("content-length: {length}\r\n") } else { String::new() };
        write!(client.get_mut(), "{head}{framing}\r\n").expect("sent");
        io::copy(&mut gateway.take(length as u64), client.get_mut()).expect("sent");
    });
    url
}

/// The head of a message without its length, and that length.
fn read_head(link: &mut impl BufRead) -> (String, usize) {
    let mut head = String::new();
    let mut length = 0;
    for line in link.lines().map(|line| line.expect("a line")).take_while(|line| !line.is_empty()) {
        match line.strip_prefix("content-length: ") {
            Some(digits) => length = digits.parse().expect("a number"),
            None => head.push_str(&format!("{line}\r\n")),
        }
    }
    (head, length)
}

pub(crate) async fn a_cut_export_fails_in_each_format_and_a_whole_one_does_not(world: World) {
    let bank = Bank::start_in(world).await;
    bank.import(&bank.write("may.csv", "id,amount\na,1\nb,5\n"), &[]).await;
    bank.wait_for_entries(2).await;
    let whole = bank.export().await;

    for format in [&["--format", "csv"][..], &["--all", "--json"], &["--all"], &["--count"]] {
        for (missing_bytes, has_length) in [(0, false), (0, true), (2, false), (10, false), (10, true)] {
            let url = proxy(&bank.node, missing_bytes, has_length);
            let words = [&["query", "entries", "--node", &url], format].concat();
            let mut query =
                cloudlysis("query", &Vec::from_iter(words.into_iter().map(str::to_owned)), bank.world.dir());

            let code = query.exit().await.code();
            assert_eq!(
                code,
                Some(if missing_bytes == 0 { 0 } else { 6 }),
                "{format:?} {missing_bytes}: {}",
                query.log()
            );
            assert!(missing_bytes > 0 || format[0] != "--format" || query.out() == whole);
        }
    }
}
