//! `verify_and_map`: the certificate of a client selects its user.

use super::session::programs;
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::needs;
use std::path::Path;
use std::process::Command;

/// Each account has one user. The limit of its streams tells a client in which account it is.
const USERS: [&str; 7] = [
    "mail@example.org",
    "client.example.org",
    "spiffe://example.org/client",
    "CN=one,OU=Orders,O=Shop",
    "O=Shop, CN=two",
    "CN=three,DC=example,DC=org",
    r"CN=four\, five",
];

/// The subject and the alternative names of a certificate, and the index of its user.
const CLIENTS: [(&str, &str, Option<usize>); 11] = [
    ("/O=Shop/CN=two", "DNS:client.example.org,email:mail@example.org", Some(0)),
    ("/CN=x", "URI:spiffe://example.org/client,DNS:other.example.org,DNS:client.example.org", Some(1)),
    ("/CN=x", "URI:spiffe://example.org/client", Some(2)),
    ("/O=Shop/OU=Orders/CN=one", "DNS:other.example.org", Some(3)),
    ("/O=Shop/OU=Orders/CN=one/emailAddress=x@example.org", "", Some(3)),
    ("/O=Shop/CN=two", "", Some(4)),
    ("/DC=org/DC=example/CN=three", "", Some(5)),
    ("/CN=four, five", "", Some(6)),
    ("/CN=one", "", None),
    ("/O=Shop/OU=Other/CN=two", "", None),
    ("/CN=client.example.org", "", None),
];

/// Writes `<name>.crt` and `<name>.key`. The certificate `ca` signs all others.
fn issue(dir: &Path, name: &str, subject: &str, alternative_names: &str) {
    let mut command = Command::new("openssl");
    command.args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split(' '));
    command.args(["-subj", subject, "-keyout", &format!("{name}.key"), "-out", &format!("{name}.crt")]);
    if name != "ca" {
        command.args("-CA ca.crt -CAkey ca.key -addext basicConstraints=critical,CA:FALSE".split(' '));
    }
    if !alternative_names.is_empty() {
        command.args(["-addext", &format!("subjectAltName={alternative_names}")]);
    }

    let output = command.current_dir(dir).output().expect("openssl");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn configuration(dir: &Path) -> String {
    let account = |(index, user): (usize, &&str)| {
        format!("A{index}: {{ jetstream {{ max_streams: {} }}, users: [{{user: '{user}'}}] }}\n", index + 1)
    };
    let accounts: String = USERS.iter().enumerate().map(account).collect();

    let dir = dir.display();
    let files =
        format!("cert_file: '{dir}/server.crt', key_file: '{dir}/server.key', ca_file: '{dir}/ca.crt'");
    format!("jetstream {{}}\ntls {{ {files}, verify_and_map: true }}\naccounts {{\n{accounts}}}")
}

/// The index of the user that a client becomes; `None` if it is refused.
async fn user_of(server: &NatsServer, dir: &Path, name: &str) -> Option<usize> {
    // The user in `CONNECT` must have no effect.
    let options = async_nats::ConnectOptions::with_user_and_password(USERS[0].to_owned(), String::new())
        .require_tls(true)
        .add_root_certificates(dir.join("ca.crt"))
        .add_client_certificate(dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")));
    let client = match options.connect(server.url()).await {
        Ok(client) => client,
        Err(error) => {
            assert_eq!(error.kind(), async_nats::ConnectErrorKind::AuthorizationViolation, "{error}");
            return None;
        }
    };

    let response = client.request("$JS.API.INFO", "".into()).await.expect("a response");
    let info: serde_json::Value = serde_json::from_slice(&response.payload).expect("JSON");
    let streams_max = info["limits"]["max_streams"].as_u64().expect("a limit");
    Some(usize::try_from(streams_max - 1).expect("an index"))
}

#[tokio::test]
#[ignore = "needs nats-server and openssl"]
async fn the_certificate_of_a_client_selects_its_user() {
    needs::program("openssl");
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    issue(dir, "ca", "/CN=ca", "");
    issue(dir, "server", "/CN=server", "IP:127.0.0.1");

    for (number, program) in programs().iter().enumerate() {
        let server =
            NatsServer::start_with(program, &dir.join(number.to_string()), &configuration(dir)).await;
        for (subject, alternative_names, expected) in CLIENTS {
            issue(dir, "client", subject, alternative_names);
            let user = user_of(&server, dir, "client").await;
            assert_eq!(user, expected, "{}: {subject} {alternative_names}", program.display());
        }
    }
}
