//! Stored values in plans and versions.

use super::{deploy_accepting, says, shows, without_folder, write};
use crate::serve_all::path;
use crate::world::{World, cloudlysis};
use cloudlysis_io_nats::client::{ApiResponse, MessageSelector};
use cloudlysis_io_nats::versions::{Bucket, Claims, STREAM};
use std::path::Path;

const VALUE: &str = "zq@example.org";
const CONTACT: &str = "aggregate: contact
initial_state: {}
commands: { add: { events: [{ type: added, payload: = command.payload }] } }
events: { added: {} }
";
const WELCOME: &str = "saga: welcome
correlate: { contact.added: event.aggregate_id }
starts_on: [contact.added]
on_event: { contact.added: { state: = event.payload } }
";
const UPCAST: &str = "added: { upcast: { payload: { phone: = int(event.payload.phone) } } }";
const MIGRATE: &str = "auto_migrate: true\nmigrate: { set: { number: = int(state.phone) } }\n";

/// All keys and values of the bucket.
async fn content_of(bucket: &Bucket) -> String {
    let (mut next, mut content) = (1, String::new());
    while let ApiResponse::Ok(Some(message)) =
        bucket.0.message(STREAM, MessageSelector::NextOn(">", next)).await
    {
        next = message.seq + 1;
        content.push_str(&format!("{} {}\n", message.subject, String::from_utf8_lossy(&message.payload)));
    }
    content
}

pub(crate) async fn no_plan_and_no_version_keeps_a_stored_value(world: World) {
    let broker = world.broker_url();
    let node = without_folder(&world, "contacts", "data", &["--broker", &broker]).await;
    let deploy = async |contact: &str, welcome: &str| {
        let folder = path(&world, "app");
        let files = [
            ("app.yaml", "app: contacts\n"),
            ("aggregates/contact.yaml", contact),
            ("sagas/welcome.yaml", welcome),
        ];
        write(Path::new(&folder), &files);
        deploy_accepting(&world, &node, &folder).await
    };
    let has_secret = |text: &str| [VALUE, "acme", "c-1"].iter().any(|secret| text.contains(secret));

    deploy(CONTACT, WELCOME).await;
    let payload = format!(r#"{{"phone": "{VALUE}"}}"#);
    says(
        &world,
        &node,
        &["command", "contact", "c-1", "add", "--payload", &payload, "--tenant", "acme"],
        0,
        "",
    )
    .await;
    shows(&world, &node, &["saga", "ls"], "c-1").await;

    let printed = deploy(&CONTACT.replace("added: {}", UPCAST), &format!("{WELCOME}{MIGRATE}")).await;
    for cause in ["the upcast fails", "`migrate` fails"] {
        assert!(printed.contains(&format!("{cause}: expression failed: `int`: (hidden string")), "{printed}");
    }
    let bucket = Bucket(world.broker().await);
    assert!(!has_secret(&printed) && !has_secret(&content_of(&bucket).await), "{printed}");

    // An earlier release has stored versions 3 and 4.
    let mut version = bucket.active().await.expect("a response").expect("a version");
    version.origin.accepted = vec![format!("stored `contact.added` events: the upcast fails: {VALUE}")];
    version.origin.quotes_no_value = false;
    for number in [3, 4] {
        version.app.deployment.version = number;
        assert_eq!(bucket.add(&version).await, Ok(true));
    }
    let conflicts = vec![format!("contact: command `add`: unique value `phone`: expression failed: {VALUE}")];
    bucket.set_claims(3, &Claims { conflicts, ..Claims::default() }).await.expect("stored");
    let listed = says(&world, &node, &["versions", "--json"], 0, "the upcast fails").await;
    assert!(!has_secret(&listed), "{listed}");

    let erase =
        ["tenant", "erase", "acme", "--yes", "--reason", "left", "--broker", &broker].map(str::to_owned);
    let mut erasure = cloudlysis("erase", &erase, world.dir());
    assert!(erasure.exit().await.success(), "{}", erasure.log());

    let content = content_of(&bucket).await;
    assert!(!has_secret(&content) && content.contains("`phone` cannot be computed"), "{content}");
    for number in 1..=4 {
        let stored = bucket.version(number).await.expect("a response").expect("a version");
        assert_eq!(stored.app.deployment.version, number);
    }
    assert_eq!(bucket.active().await, bucket.version(4).await);
}
