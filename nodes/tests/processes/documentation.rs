//! The tutorial, other pages of the manual and the READMEs of new applications, executed as they are written.
//!
//! | code block | what the test does |
//! |---|---|
//! | `yaml` that begins with `# FILE` | writes the file |
//! | `yaml` that begins with ``# FILE, after the line `LINE` `` or ``# FILE, instead of `KEY` `` | changes the file |
//! | `console`, a line after `$ ` | runs the command and compares its output; `…` matches any text |
//! | `text` | waits until `cloudlysis dev` has printed these lines |
//!
//! `cloudlysis dev` runs until the next one starts, as the pages say. Queries are repeated until their output matches, because
//! views and sagas need a moment. Addresses on port 8080 are replaced by those of the test.

use crate::world::{Node, World};
use cloudlysis_core::wire::envelope::{EffectCommand, EffectResult, EventMessage, WorkflowEvent};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_testkit::{eventually, needs, note};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Starts the example shop with its services.
const EXAMPLE: &str = "cargo run -- dev examples/shop --services";
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");

struct Reader<'w> {
    world: &'w World,
    folder: PathBuf,
    node: Option<Node>,
}

impl Reader<'_> {
    async fn read(&mut self, page: &str) {
        needs::program("curl");

        let mut lines = page.lines();
        while let Some(line) = lines.next() {
            let Some(language) = line.strip_prefix("```").filter(|language| !language.is_empty()) else {
                continue;
            };
            let block: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            match language {
                "yaml" => self.write(&block),
                "console" => self.run_all(&block).await,
                "text" => self.wait_for_output(&block).await,
                _ => {}
            }
        }
    }

    fn write(&self, block: &[&str]) {
        let header = block[0].strip_prefix("# ").expect("the name of a file");
        if let Some((name, place)) = header.split_once(", ") {
            return change(&self.folder.join(name), place, &block[1..]);
        }

        let path = self.folder.join(header);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        std::fs::write(path, block.join("\n")).expect("written");
    }

    async fn wait_for_output(&self, block: &[&str]) {
        let node = self.node.as_ref().expect("a running program");
        for expected in block {
            eventually(expected, async || {
                let out = node.out();
                if out.lines().any(|line| matches(expected, line)) { Ok(()) } else { Err(out) }
            })
            .await;
        }
    }

    async fn run_all(&mut self, block: &[&str]) {
        let mut commands: Vec<(&str, Vec<&str>)> = Vec::new();
        for line in block {
            match line.strip_prefix("$ ") {
                Some(command) => commands.push((command, Vec::new())),
                None => commands.last_mut().expect("a command before its output").1.push(line),
            }
        }
        for (command, output) in commands {
            self.run(command, &output.join("\n")).await;
        }
    }

    async fn run(&mut self, command: &str, expected: &str) {
        if command.starts_with("kill -9 ") {
            self.node.take().expect("a running program").kill();
        } else if command == EXAMPLE {
            self.node = Some(self.world.dev("data").await);
        } else if let Some(options) = command.strip_prefix("cloudlysis dev .") {
            self.restart_dev(&self.folder.clone(), options).await;
        } else if let Some(arguments) = command.strip_prefix("cargo run -- dev examples/") {
            let (example, _data) = arguments.split_once(" --data ").expect("a data directory");
            self.restart_dev(&Path::new(EXAMPLES).join(example), "").await;
        } else if command.contains("POST") || command.contains(" command ") {
            // It changes something, so it cannot be repeated.
            self.compare(command, expected).unwrap_or_else(|output| panic!("{command}: {output}"));
        } else {
            eventually(command, async || self.compare(command, expected)).await;
        }
    }

    async fn restart_dev(&mut self, application: &Path, options: &str) {
        if let Some(mut node) = self.node.take() {
            node.terminate();
            node.exit().await;
        }

        let folder = self.folder.to_str().expect("a path that is text");
        let data = format!("{folder}/.cloudlysis");
        let options = options.replace("./", &format!("{folder}/"));
        let mut arguments = vec!["dev", application.to_str().expect("a path in UTF-8"), "--data", &data];
        arguments.extend(["--listen", "127.0.0.1:0", "--broker-listen", "127.0.0.1:0"]);
        arguments.extend(options.split_whitespace());
        let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();

        let mut node = Node::start("dev", &arguments, self.world.dir()).await;
        node.ready().await;
        self.node = Some(node);
    }

    /// Runs a command. The error is its output, if that is not the expected one.
    fn compare(&self, command: &str, expected: &str) -> Result<(), String> {
        let output = self.output(command);
        if matches(expected, output.trim_end()) { Ok(()) } else { Err(output) }
    }

    fn output(&self, command: &str) -> String {
        let url = self.node.as_ref().map_or_else(String::new, Node::url);
        let command = command.replace("localhost:8080", url.trim_start_matches("http://"));
        let command = command.replace("cargo run -- ", "cloudlysis ");
        let command = command.replace(" examples/", &format!(" {EXAMPLES}/"));

        let programs = Path::new(env!("CARGO_BIN_EXE_cloudlysis")).parent().expect("a folder");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
        let output = Command::new("sh")
            .args(["-c", &command])
            .current_dir(&self.folder)
            .env("PATH", path)
            .env("CLOUDLYSIS_NODE", url)
            .output()
            .expect("a shell");
        note(&String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// Puts lines into a file: after the line that `place` quotes, or instead of that key and its value.
fn change(path: &Path, place: &str, new_lines: &[&str]) {
    let text = std::fs::read_to_string(path).expect("a file");
    let mut lines: Vec<&str> = text.lines().collect();

    let quoted = place.split('`').nth(1).expect("a quoted line");
    let at = lines.iter().position(|line| line.trim() == quoted).expect("the quoted line");
    let indent = |line: &str| line.len() - line.trim_start().len();
    let value_lines = lines[at + 1..].iter().take_while(|line| indent(line) > indent(lines[at])).count();

    let replaced = if place.starts_with("instead of") { at..at + 1 + value_lines } else { at + 1..at + 1 };
    lines.splice(replaced, new_lines.iter().copied());
    std::fs::write(path, lines.join("\n")).expect("written");
}

/// Whether the text matches a pattern in which `…` stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((before, rest)) = pattern.split_once('…') else { return pattern == text };
    let Some(text) = text.strip_prefix(before) else { return false };
    (0..=text.len()).filter(|at| text.is_char_boundary(*at)).any(|at| matches(rest, &text[at..]))
}

#[test]
fn an_ellipsis_matches_any_text() {
    assert!(matches("a…c", "abbc") && matches("…", "") && matches("{…}", "{}"));
    assert!(!matches("a…c", "abb") && !matches("a", "ab") && !matches("", "a"));
}

async fn execute(page: &str) {
    let world = World::without_broker();
    let folder = world.data("reader");
    std::fs::create_dir_all(&folder).expect("created");
    Reader { world: &world, folder, node: None }.read(page).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn the_tutorial_works_as_written() {
    execute(include_str!("../../../docs/start/tutorial.md")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn the_tutorial_on_access_works_as_written() {
    execute(include_str!("../../../docs/start/tutorial-access.md")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn the_commands_of_the_readme_work() {
    execute(include_str!("../../../README.md")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn the_commands_in_the_readme_of_a_new_application_work() {
    for template in ["shop", "minimal", "payment"] {
        let world = World::without_broker();
        let folder = world.data(template);
        let new = Command::new(env!("CARGO_BIN_EXE_cloudlysis"))
            .args(["new", "--template", template])
            .arg(&folder)
            .output()
            .expect("a program");
        assert!(new.status.success(), "{}", String::from_utf8_lossy(&new.stderr));
        let readme = std::fs::read_to_string(folder.join("README.md")).expect("a file");
        Reader { world: &world, folder, node: None }.read(&readme).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn the_examples_of_the_api_page_work() {
    execute(include_str!("../../../docs/reference/api.md")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn the_examples_of_the_pages_on_views_work() {
    execute(include_str!("../../../docs/reference/queries.md")).await;
    execute(include_str!("../../../docs/guides/summary-views.md")).await;
    execute(include_str!("../../../docs/guides/import-export.md")).await;
}

/// Runs the program, and returns what it prints. It must succeed.
fn printed(arguments: &[&str], folder: &Path) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_cloudlysis"))
        .args(arguments)
        .arg(folder)
        .output()
        .expect("a program");
    let out = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{}: {out}{}",
        folder.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    out.into_owned()
}

#[test]
fn the_recipes_are_valid_and_pass_their_tests_and_simulations() {
    let page = include_str!("../../../docs/guides/recipes.md");
    let recipes = std::fs::read_dir(Path::new(EXAMPLES).join("recipes")).expect("a folder");
    let mut folders = vec![Path::new(EXAMPLES).join("checkout")];
    for recipe in recipes.map(|entry| entry.expect("an entry")) {
        assert!(page.contains(&format!("examples/recipes/{})", recipe.file_name().display())), "{recipe:?}");
        folders.push(recipe.path());
    }

    for folder in &folders {
        printed(&["validate", "--strict"], folder);
        assert!(printed(&["test"], folder).contains(" passed"));
        assert!(printed(&["simulate", "--seeds", "50"], folder).contains(" passed"));
    }
}

#[test]
fn the_picture_of_the_overview_is_what_the_program_draws() {
    let picture = printed(&["graph"], &Path::new(EXAMPLES).join("checkout"));
    assert!(include_str!("../../../docs/concepts/overview.md").contains(&picture), "{picture}");
}

#[test]
fn the_messages_on_the_page_of_the_wire_format_can_be_read() {
    let page = include_str!("../../../docs/reference/wire-format.md");
    let blocks =
        page.split("```text\n").skip(1).filter_map(|block| block.split_once("```")?.0.split_once('\n'));
    let headers = Headers::default();

    let read = blocks.map(|(subject, body)| match subject.split('.').nth(2) {
        Some("aggregate") => EventMessage::decode(subject, &headers, body.as_bytes(), "").map(drop),
        Some("effect") => EffectCommand::decode(subject, &headers, body.as_bytes(), "").map(drop),
        Some("effect_result") => EffectResult::decode(subject, &headers, body.as_bytes(), "").map(drop),
        _ => WorkflowEvent::decode(subject, &headers, body.as_bytes(), "").map(drop),
    });
    assert_eq!(Vec::from_iter(read), [Ok(()), Ok(()), Ok(()), Ok(())]);
}
