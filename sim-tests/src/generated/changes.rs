//! Random changes of a generated application, careful and careless ones. Many give invalid manifests, which the caller skips.

use super::saga::{Saga, sagas};
use super::{Feature, Shape, manifests};
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_io_sim::rng::Rng;
use std::fmt::Write as _;

/// The names of fields, events, commands, effects, views, sagas, steps, timers and signals.
const NAMES: [&str; 26] = [
    "path",
    "luck",
    "email",
    "by",
    "fails",
    "count",
    "at",
    "edition",
    "opened",
    "touched",
    "recorded",
    "record",
    "touch",
    "tally",
    "call",
    "single_call",
    "job",
    "totals",
    "sums",
    "root1",
    "child1",
    "child2",
    "step0",
    "step1",
    "deadline",
    "go",
];
const EVENTS: [&str; 3] = ["opened", "touched", "recorded"];

/// Without it, the payloads that start sagas have no type.
const SCHEMAS: &str = "\
schemas:
  commands:
    open:
      type: object
      required: [id, path, luck, email]
      properties: { id: { type: string }, path: { type: string }, luck: { type: integer }, email: { type: string } }
";

/// The file that describes the clients.
pub const SIMULATION: &str = "simulation/items.yaml";

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// The sagas get other steps.
    Redraw {
        seed: u64,
    },
    Steps(u64),
    Toggle(Feature),
    Rename {
        name: &'static str,
        files: Files,
    },
    /// With `renamed_from`.
    RenameEvent(&'static str),
    /// With `migrate`.
    RenameInState(&'static str),
    AutoMigrate(Files),
}

/// Which of the files that a change could concern get it. The number chooses one of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Files {
    All,
    Only(usize),
    AllBut(usize),
}

impl Files {
    fn draw(rng: &mut Rng) -> Self {
        let number = rng.below(1_000) as usize;
        *rng.pick(&[Self::All, Self::All, Self::Only(number), Self::AllBut(number)])
    }

    fn of(
        self,
        files: &mut [SourceFile],
        is_concerned: impl Fn(&SourceFile) -> bool,
    ) -> Vec<&mut SourceFile> {
        let concerned = Vec::from_iter(files.iter_mut().filter(|file| is_concerned(file)));
        let count = concerned.len();
        let is_chosen = |nth| match self {
            Self::All => true,
            Self::Only(number) => nth == number % count,
            Self::AllBut(number) => nth != number % count,
        };
        concerned.into_iter().enumerate().filter(|(nth, _)| is_chosen(*nth)).map(|(_, file)| file).collect()
    }
}

impl Change {
    /// One to three changes.
    pub fn draw_some(rng: &mut Rng) -> Vec<Self> {
        (0..rng.within(1, 3)).map(|_| Self::draw(rng)).collect()
    }

    fn draw(rng: &mut Rng) -> Self {
        match rng.below(12) {
            0 => Self::Redraw { seed: rng.next_u64() },
            1 => Self::Steps(rng.within(1, 5)),
            2 => Self::Toggle(*rng.pick(&Feature::ALL)),
            3 => Self::RenameEvent(rng.pick::<&str>(&EVENTS)),
            4 => Self::RenameInState(rng.pick::<&str>(&["path", "luck", "at"])),
            5 | 6 => Self::AutoMigrate(Files::draw(rng)),
            _ => Self::Rename { name: rng.pick::<&str>(&NAMES), files: Files::draw(rng) },
        }
    }

    fn reshape(&self, shape: &mut Shape) {
        match self {
            Self::Redraw { seed } => shape.seed = *seed,
            Self::Steps(steps) => shape.steps = *steps,
            Self::Toggle(feature) => shape.features = &shape.features ^ &[*feature].into(),
            Self::Rename { .. } | Self::RenameEvent(_) | Self::RenameInState(_) | Self::AutoMigrate(_) => {}
        }
    }

    fn edit(&self, all: &mut [SourceFile]) {
        let is_saga =
            |file: &SourceFile| file.path.starts_with("sagas/") && !file.text.contains("auto_migrate");
        match self {
            Self::Redraw { .. } | Self::Steps(_) | Self::Toggle(_) => {}
            Self::Rename { name, files } => {
                for file in files.of(all, |file| renamed(&file.text, name) != file.text) {
                    file.text = renamed(&file.text, name);
                }
            }
            Self::RenameEvent(name) => {
                let declared = format!("\n  {name}_2: {{");
                for file in all {
                    file.text = renamed(&file.text, name)
                        .replace(&declared, &format!("{declared} renamed_from: {name},"));
                }
            }
            Self::RenameInState(name) => {
                Files::All.of(all, is_saga).into_iter().for_each(|file| rename_in_state(file, name))
            }
            Self::AutoMigrate(files) => {
                files
                    .of(all, is_saga)
                    .into_iter()
                    .for_each(|file| file.text.push_str("auto_migrate: true\n"));
            }
        }
    }
}

/// Gives each occurrence of a word a suffix.
fn renamed(text: &str, name: &str) -> String {
    let is_part_of_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut renamed = String::new();
    for piece in text.split_inclusive(|c| !is_part_of_word(c)) {
        let word = piece.trim_end_matches(|c| !is_part_of_word(c));
        let suffix = if word == name { "_2" } else { "" };
        renamed.extend([word, suffix, &piece[word.len()..]]);
    }
    renamed
}

fn rename_in_state(saga: &mut SourceFile, name: &str) {
    // Only `set` has an integer for `at`, and copies the other fields unchanged.
    let values = (0..6).map(|step| step.to_string()).chain([format!("\"= event.payload.{name}\"")]);
    for value in values {
        saga.text = saga.text.replace(&format!("\"{name}\":{value}"), &format!("\"own_{name}\":{value}"));
    }
    saga.text = saga.text.replace(&format!("state.{name}"), &format!("state.own_{name}"));

    let migrate = format!("migrate: [{{ when: has(state.{name}), set: {{ own_{name}: = state.{name} }} }}]");
    writeln!(saga.text, "auto_migrate: true\n{migrate}").expect("a string has room");
}

/// Clients that open items, and may touch them and signal their sagas. Generated sagas need not undo all that they do.
fn simulation(manifests: &[SourceFile]) -> SourceFile {
    let names_in = |folder: &str| {
        let names = manifests.iter().filter_map(|file| file.path.strip_prefix(folder)?.strip_suffix(".yaml"));
        Vec::from_iter(names).join(", ")
    };
    let has_signal =
        manifests.iter().any(|file| file.path == "sagas/root1.yaml" && file.text.contains("signal.go"));
    let signal = if has_signal { ", { signal: root1.go, within: 3s }" } else { "" };

    let (effects, sagas) = (names_in("effects/"), names_in("sagas/"));
    let text = format!(
        "\
simulation: items
tenants: [t1]
clients:
  - command: item.open
    times: 3
    within: 5s
    choose: {{ dice: {{ min: 0, max: 4 }} }}
    payload: {{ id: = id, path: \"= 'p' + string(n)\", luck: = dice, email: \"= id + '@example.com'\" }}
    then: [{{ command: item.touch, chance: 0.5, within: 3s }}{signal}]
allow: {{ not_undone: [{effects}], ignored_starts: [{sagas}] }}
"
    );
    SourceFile { path: SIMULATION.to_owned(), text }
}

/// The manifests of an application after these changes, and its [`SIMULATION`].
#[must_use]
pub fn files(first: &Shape, changes: &[Change]) -> Vec<SourceFile> {
    let mut shape = first.clone();
    changes.iter().for_each(|change| change.reshape(&mut shape));

    // These fail on purpose, and only an operator helps.
    shape.features.remove(&Feature::ViewErrors);
    if sagas(&shape).iter().any(Saga::compensates_with_child) {
        shape.features.remove(&Feature::Compensations);
    }

    let mut files = manifests::files(&shape, 1);
    if !first.rng_of("schemas").one_in(4) {
        let item = files.iter_mut().find(|file| file.path == "aggregates/item.yaml").expect("the item");
        item.text.push_str(SCHEMAS);
    }
    files.push(simulation(&files));

    changes.iter().for_each(|change| change.edit(&mut files));
    files
}
