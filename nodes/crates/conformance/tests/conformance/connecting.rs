//! Connecting to a server that requires a login.

use crate::servers::OURS;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use cloudlysis_io_nats::access::Access;
use cloudlysis_io_nats::connect::{ConnectError, Connection, Options};
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::needs;
use nkeys::KeyPair;
use serde_json::{Value, json};
use std::path::Path;
use tempfile::TempDir;

/// Starts a server with this configuration.
async fn server(authorization: &str) -> (TempDir, NatsServer) {
    let dir = tempfile::tempdir().expect("a directory");
    let nats = NatsServer::start_with(&needs::nats_server_or(OURS), dir.path(), authorization).await;
    (dir, nats)
}

async fn connect(url: String) -> Result<Connection, ConnectError> {
    connect_by(url, None).await
}

async fn connect_by(url: String, file: Option<&Path>) -> Result<Connection, ConnectError> {
    let access = Access { credentials: file.map(Path::to_owned), ..Access::default() };
    Connection::open(&Options { url: url.into(), access, name: "test".into(), fail_fast: true, seed: 0 })
        .await
}

/// The address of the server, with this login before the host.
fn with_login(login: &str, nats: &NatsServer) -> String {
    nats.url().replace("://", &format!("://{login}"))
}

#[tokio::test]
async fn a_login_in_the_address_is_used() {
    let (_dir, nats) = server("authorization { user: shop, password: \"p@ss/w:rd\" }").await;
    let address = with_login("shop:p%40ss%2Fw%3Ard@", &nats);
    assert!(connect(address.clone()).await.expect("let in").is_connected());
    // If there are several addresses, the login of one of them is used for all.
    let several = format!("nats://127.0.0.1:1,{address}");
    assert!(connect(several).await.expect("let in").is_connected());
    let (_dir, nats) = server("authorization { token: \"t=ken\" }").await;
    assert!(connect(with_login("t%3Dken@", &nats)).await.expect("let in").is_connected());
}

#[tokio::test]
async fn a_wrong_login_is_an_error_that_does_not_show_the_password() {
    let (_dir, nats) = server("authorization { user: shop, password: right }").await;
    for login in ["", "shop:wr0ng@", "other:right@", "wr0ng@"] {
        let error = connect(with_login(login, &nats)).await.expect_err("not let in").to_string();
        assert!(
            error.contains("refused the credentials") && error.contains("nats://user:password@host"),
            "{error}"
        );
        assert!(!error.contains("JetStream") && !error.contains("wr0ng"), "{error}");
    }
}

#[tokio::test]
async fn errors_do_not_contain_passwords() {
    for url in [
        "nats://u:s3cret@127.0.0.1:1",
        "http://u:s3cret@127.0.0.1:1",
        "nats://u:s3/cret@127.0.0.1:1",
        "nats://u:s3,cret@127.0.0.1:1",
        "nats://u:s3cret@127.0.0.1:1,nats://v:s3cret@127.0.0.1:2",
    ] {
        let error = connect(url.to_owned()).await.expect_err("nobody is there");
        for shown in [error.to_string(), format!("{error:?}")] {
            assert!(
                shown.contains("127.0.0.1") && !shown.contains("s3") && !shown.contains("cret"),
                "{shown}"
            );
        }
    }
}

/// A JWT for `subject`, signed by `issuer`.
fn jwt(issuer: &KeyPair, subject: &KeyPair, nats: &Value) -> String {
    let claims = json!({
        "jti": "any", "iat": 1, "iss": issuer.public_key(), "sub": subject.public_key(), "name": "test", "nats": nats,
    });
    let header = json!({ "typ": "JWT", "alg": "ed25519-nkey" });
    let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = issuer.sign(signed.as_bytes()).expect("signed");
    format!("{signed}.{}", BASE64.encode(signature))
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_credentials_file_is_used_as_login() {
    // Our server has no operators.
    needs::original_nats_server();
    let (operator, user) = (KeyPair::new_operator(), KeyPair::new_user());
    let [system, shop, unknown] = [(); 3].map(|()| KeyPair::new_account());
    let claims = json!({ "type": "operator", "version": 2, "system_account": system.public_key() });
    let mut configuration = format!("operator: {}\nresolver: MEMORY\n", jwt(&operator, &operator, &claims));
    configuration += "resolver_preload {\n";
    for account in [&system, &shop] {
        let limits = json!({ "subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1, "wildcards": true, "conn": -1, "leaf": -1 });
        let claims = json!({ "type": "account", "version": 2, "limits": limits });
        configuration += &format!("{}: {}\n", account.public_key(), jwt(&operator, account, &claims));
    }
    let (dir, nats) = server(&(configuration + "}\n")).await;
    let file = |name: &str, account: &KeyPair| {
        let claims = json!({ "type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1 });
        let (jwt, seed) = (jwt(account, &user, &claims), user.seed().expect("a seed"));
        let text = format!(
            "-----BEGIN NATS USER JWT-----\n{jwt}\n------END NATS USER JWT------\n\n\
             -----BEGIN USER NKEY SEED-----\n{seed}\n------END USER NKEY SEED------\n"
        );
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("written");
        path
    };
    let (right, wrong) = (file("right.creds", &shop), file("wrong.creds", &unknown));
    assert!(connect_by(nats.url(), Some(&right)).await.expect("let in").is_connected());
    let refused = async |url: String, file: Option<&Path>| {
        connect_by(url, file).await.expect_err("not let in").to_string()
    };
    for (file, advice) in [(None, "--broker-credentials"), (Some(&*wrong), "check the credentials in")] {
        let error = refused(nats.url(), file).await;
        assert!(error.contains("refused the credentials") && error.contains(advice), "{error}");
    }
    let error = refused(with_login("t0ken@", &nats), Some(&right)).await;
    assert!(error.contains("remove one of them") && !error.contains("t0ken"), "{error}");
    let other_file = dir.path().join("nats-server.conf");
    let error = refused(nats.url(), Some(&other_file)).await;
    assert!(error.contains("credentials file") && error.contains("nats-server.conf: "), "{error}");
}
