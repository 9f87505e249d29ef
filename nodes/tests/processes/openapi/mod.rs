//! `/v1/openapi.json`: a validator accepts it, and a client that is generated from it places an order.

use crate::world::{World, cloudlysis};
use cloudlysis_testkit::needs;
use cloudlysis_testkit::shop::Command as ShopCommand;
use std::path::Path;
use std::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/openapi/client.py");

/// The packages from PyPI. Other versions may find other errors.
const PACKAGES: [&str; 2] = ["openapi-spec-validator==0.9.0", "openapi-python-client==0.29.1"];

/// An aggregate whose payloads have a schema, which refers to a file.
const GIFT: &str = "
aggregate: gift
initial_state: {}
schemas:
  commands:
    wrap:
      type: object
      required: [to, items]
      properties:
        to: { $ref: schemas/person.json }
        items: { type: array, items: { $ref: '#/$defs/item' } }
        card: { type: [string, 'null'], title: Person, default: null }
      $defs: { item: { type: object, required: [sku], properties: { sku: { type: string } } } }
commands:
  wrap: { events: [{ type: wrapped, payload: = command.payload }] }
events:
  wrapped: { state: = event.payload }
";
const PERSON: &str = r##"{
    "$schema": "http://json-schema.org/draft-07/schema#",
    "title": "Person",
    "type": "object",
    "required": ["name"],
    "properties": { "name": { "type": "string" }, "friends": { "type": "array", "items": { "$ref": "#" } } }
}"##;

/// Runs a program to its end. Panics with its output if it fails.
fn run(program: &Path, arguments: &[&str], dir: &Path) {
    let output = Command::new(program).args(arguments).current_dir(dir).output().expect("the program starts");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{} {arguments:?}:\n{text}", program.display());
}

pub(crate) async fn a_generated_client_places_an_order(world: World) {
    needs::program("python3");
    let folder = world.data("application");
    std::fs::create_dir_all(folder.join("schemas")).expect("created");
    let folder = world.application_with(&[("aggregates/gift.yaml", GIFT), ("schemas/person.json", PERSON)]);
    let node = world.dev_of(&folder, "data").await;
    let shop = node.shop();

    let response = shop.respond("/v1/openapi.json").await.expect("a response");
    assert_eq!(response.status, 200, "{response:?}");
    let tag = response.headers["etag"].to_str().expect("a tag");
    let client = reqwest::Client::builder().no_proxy().build().expect("a client");
    let again = client.get(format!("{}/v1/openapi.json", node.url())).header("if-none-match", tag);
    assert_eq!(again.send().await.expect("a response").status().as_u16(), 304);
    let arguments = ["openapi", folder.to_str().expect("a path that is text")].map(str::to_owned);
    let mut printed = cloudlysis("openapi", &arguments, world.dir());
    assert_eq!(printed.exit().await.code(), Some(0), "{}", printed.log());
    let printed: serde_json::Value = serde_json::from_str(&printed.out()).expect("JSON");
    assert_eq!(printed, response.body, "the command prints what the gateway serves");
    std::fs::write(world.data("shop.json"), response.body.to_string()).expect("written");

    run(Path::new("python3"), &["-m", "venv", "python"], world.dir());
    let python = world.data("python/bin/python");
    let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
    run(&python, &[&install[..], &PACKAGES].concat(), world.dir());
    run(&python, &["-m", "openapi_spec_validator", "shop.json"], world.dir());
    std::fs::write(world.data("generator.yaml"), "post_hooks: []").expect("written");
    let generate = ["-m", "openapi_python_client", "generate", "--path", "shop.json", "--meta", "none"];
    let options = ["--output-path", "shop_client", "--config", "generator.yaml", "--fail-on-warning"];
    run(&python, &[&generate[..], &options].concat(), world.dir());

    shop.accepted(&ShopCommand::add_stock("acme", "tea", 10)).await;
    run(&python, &[SCRIPT, "order", &node.url()], world.dir());
    shop.order_becomes("acme", "o/1", "shipped").await;
    run(&python, &[SCRIPT, "read", &node.url()], world.dir());
}
