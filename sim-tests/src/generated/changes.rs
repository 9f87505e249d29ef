//! The versions of a generated application, and the random changes that lead from one to the next.
//!
//! Each version is right by itself, and keeps the commands and signals of its clients. A change of the amount gives one form to
//! a range of its [carriers](Carrier). So one program writes the new form, and a program at any distance converts it back.
//!
//! A *careful* change concerns only work that begins after it. Its plan must have no error, and it must block nothing.

use super::amounts::{Carrier, Unit};
use super::payments::{Payments, Route};
use super::saga::choose;
use super::{Feature, Shape, manifests};
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_io_sim::rng::Rng;
use std::fmt::{self, Write as _};

/// The names of fields, effects, sagas, steps and timers that no client uses, each with the feature that brings it.
const PRIVATE_NAMES: [(&str, Option<Feature>); 7] = [
    ("at", None),
    ("step1", None),
    ("call", Some(Feature::Effects)),
    ("single_call", Some(Feature::SingleCalls)),
    ("child1", Some(Feature::Children)),
    ("child2", Some(Feature::Children)),
    ("deadline", Some(Feature::Deadlines)),
];

/// The features that change only the steps of sagas.
const FEATURES_OF_STEPS: [Feature; 9] = [
    Feature::Branches,
    Feature::Children,
    Feature::ChildIds,
    Feature::Lists,
    Feature::SideWork,
    Feature::Timers,
    Feature::Deadlines,
    Feature::Compensations,
    Feature::Results,
];

/// What [`Change::OtherId`] appends to the id of an item.
pub(crate) const ID_SUFFIX: char = 'x';

const STATES: [Carrier; 2] = [Carrier::State, Carrier::ChildState];

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    shape: Shape,
    /// What the random sagas and a view write into their states and rows.
    pub edition: u8,
    pub payments: Payments,
    /// The changes that edit the texts of the random sagas and their effects.
    edits: Vec<Change>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// The carriers from `first` to `last` get another form. With `converts`, upcasts and `migrate` convert those that
    /// are events or states.
    Amount {
        first: Carrier,
        last: Carrier,
        how: Conversion,
        converts: bool,
    },
    /// New bills cost more.
    Surcharge,
    /// The sagas of the bills set a field that nobody reads.
    Note,
    /// The effect that charges a bill gets another URL.
    MoveService,
    /// A saga that finishes at once gets another `correlate`.
    OtherId,
    /// The unique label of an item is computed in another way, so it must be claimed again.
    OtherLabel,
    /// The jobs of a key get two slots instead of one, or the other way round.
    OtherSlots,
    /// With `renamed_from`.
    RenameBilled,
    RenameBilling,

    /// The random sagas and a view write another number.
    Edition,
    /// The random sagas get other steps.
    Redraw {
        seed: u64,
    },
    Steps(u64),
    Toggle(Feature),
    /// With `except`, one of the files that have the name keeps it.
    Rename {
        name: &'static str,
        except: Option<usize>,
    },
    /// With `migrate`.
    RenameInState(&'static str),
    AutoMigrate,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Conversion {
    Scale,
    Rename,
    MoveFee,
}

impl Change {
    pub fn draw(shape: &Shape, rng: &mut Rng) -> Self {
        if shape.has(Feature::UniqueValues) && shape.rng_of("labels").one_in(8) && rng.one_in(2) {
            return Self::OtherLabel;
        }
        let has_slots = shape.has(Feature::Jobs) && shape.has(Feature::JobLimits);
        if has_slots && shape.rng_of("slots").one_in(3) && rng.one_in(2) {
            return Self::OtherSlots;
        }
        if shape.rng_of("small changes").one_in(8) && rng.one_in(2) {
            return if shape.has(Feature::Erasures) && rng.one_in(2) {
                Self::OtherId
            } else {
                Self::MoveService
            };
        }
        if rng.one_in(8) || !shape.has(Feature::Payments) {
            return Self::draw_for_steps(shape, rng);
        }

        let route = Route::of(shape);
        let mut carrier =
            || choose(rng, Carrier::ALL.into_iter().map(|carrier| (carrier, route.has(carrier))));
        let (one, other) = (carrier(), carrier());
        match rng.below(12) {
            0 => Self::Surcharge,
            1 | 2 => Self::Note,
            3 => Self::RenameBilled,
            4 => Self::RenameBilling,
            _ => Self::Amount {
                first: one.min(other),
                last: one.max(other),
                how: *rng.pick(&[
                    Conversion::Scale,
                    Conversion::Scale,
                    Conversion::Rename,
                    Conversion::MoveFee,
                ]),
                converts: rng.one_in(2),
            },
        }
    }

    fn draw_for_steps(shape: &Shape, rng: &mut Rng) -> Self {
        let names =
            PRIVATE_NAMES.map(|(name, feature)| (name, feature.is_none_or(|feature| shape.has(feature))));
        match rng.below(10) {
            0 => Self::Edition,
            1 => Self::Redraw { seed: rng.next_u64() },
            2 => Self::Steps(rng.within(1, 5)),
            3 => Self::Toggle(*rng.pick(&FEATURES_OF_STEPS)),
            4 => Self::RenameInState(rng.pick::<&str>(&["path", "luck", "at"])),
            5 | 6 => Self::AutoMigrate,
            _ => Self::Rename {
                name: choose(rng, names.into_iter()),
                except: rng.one_in(3).then(|| rng.below(1_000) as usize),
            },
        }
    }

    /// Whether it is careful, unless a saga migrates its instances.
    pub fn is_careful(self) -> bool {
        match self {
            // Workers are no part of the application, so the result of a job is shared with them.
            Self::Amount { first, last, how, .. } => {
                first != Carrier::Event
                    && (how != Conversion::Rename || !(first..=last).contains(&Carrier::JobResult))
            }
            Self::Surcharge
            | Self::Note
            | Self::MoveService
            | Self::OtherLabel
            | Self::OtherSlots
            | Self::Edition => true,
            Self::OtherId
            | Self::RenameBilled
            | Self::RenameBilling
            | Self::Redraw { .. }
            | Self::Steps(_)
            | Self::Toggle(_)
            | Self::Rename { .. }
            | Self::RenameInState(_)
            | Self::AutoMigrate => false,
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Amount { first, last, how, converts } => {
                let converts = converts
                    && [Carrier::Event, STATES[0], STATES[1]]
                        .iter()
                        .any(|stored| (first..=last).contains(stored));
                let verb = match how {
                    Conversion::Scale => "changes the unit of the amount",
                    Conversion::Rename => "renames the amount",
                    Conversion::MoveFee => "moves the fee",
                };
                if first == last {
                    write!(f, "{verb} in {}", first.as_str())?;
                } else {
                    write!(f, "{verb} from {} to {}", first.as_str(), last.as_str())?;
                }
                f.write_str(if converts { ", and converts stored amounts" } else { "" })
            }
            Self::Surcharge => f.write_str("raises the surcharge for new bills"),
            Self::Note => f.write_str("sets a field that nobody reads"),
            Self::MoveService => f.write_str("gives the effect of the charge another URL"),
            Self::OtherId => f.write_str("gives the saga `by_reply` another `correlate`"),
            Self::OtherLabel => f.write_str("computes the unique label in another way"),
            Self::OtherSlots => f.write_str("gives the jobs of a key another number of slots"),
            Self::RenameBilled => f.write_str("renames the start event, with `renamed_from`"),
            Self::RenameBilling => f.write_str("renames the saga of the bills"),
            Self::Edition => f.write_str("writes another edition into states and rows"),
            Self::Redraw { .. } => f.write_str("gives the random sagas other steps"),
            Self::Steps(steps) => write!(f, "gives the random sagas {steps} steps"),
            Self::Toggle(feature) => write!(f, "turns `{}` on or off in the random sagas", feature.as_str()),
            Self::Rename { name, except: None } => write!(f, "renames `{name}`"),
            Self::Rename { name, except: Some(_) } => write!(f, "renames `{name}` in all files but one"),
            Self::RenameInState(name) => write!(f, "renames `state.{name}`, with `migrate`"),
            Self::AutoMigrate => f.write_str("gives the random sagas `auto_migrate`"),
        }
    }
}

impl Version {
    pub fn first(shape: &Shape, edition: u8) -> Self {
        let payments = Payments { auto_migrated: draw_auto_migrated(shape, 0), ..Payments::default() };
        Self { shape: shape.clone(), edition, payments, edits: Vec::new() }
    }

    /// The version after the change of the deployment with this number.
    pub fn changed(&self, change: Change, deployment: usize) -> Self {
        let mut next = self.clone();
        next.payments.auto_migrated = draw_auto_migrated(&self.shape, deployment);

        match change {
            Change::Amount { first, last, how, converts } => {
                let route = Route::of(&self.shape);
                let carriers = Carrier::ALL.into_iter().filter(|carrier| (first..=last).contains(carrier));
                for carrier in carriers.filter(|carrier| route.has(*carrier)) {
                    next.change_form(carrier, how, converts, deployment);
                }
            }
            Change::Surcharge => next.payments.surcharge_cents += 100,
            Change::Note => next.payments.note = deployment,
            Change::MoveService => next.payments.service_moved_by = deployment,
            Change::RenameBilled => next.payments.event_renamed_by.push(deployment),
            Change::RenameBilling => next.payments.saga_renamed_by = deployment,
            Change::Edition => next.edition += 1,
            Change::Redraw { .. }
            | Change::Steps(_)
            | Change::Toggle(_)
            | Change::Rename { .. }
            | Change::RenameInState(_)
            | Change::OtherId
            | Change::OtherLabel
            | Change::OtherSlots
            | Change::AutoMigrate => next.edits.push(change),
        }
        next
    }

    fn change_form(&mut self, carrier: Carrier, how: Conversion, converts: bool, deployment: usize) {
        let is_first_change = !self.payments.forms.contains_key(&carrier);
        let earlier = self.payments.form(carrier);
        let euros = if self.shape.has(Feature::Decimals) { Unit::Decimal } else { Unit::Euros };

        let mut form = earlier;
        match how {
            Conversion::Rename => form.named_by = deployment,
            // A worker cannot know that a field has another meaning.
            Conversion::Scale | Conversion::MoveFee if carrier == Carrier::JobResult => return,
            Conversion::Scale => form.unit = if form.unit == Unit::Cents { euros } else { Unit::Cents },
            Conversion::MoveFee => form.omits_fee = !form.omits_fee,
        }

        // An upcast recognises a stored event by the name of its field.
        if converts && carrier == Carrier::Event {
            form.named_by = deployment;
            self.payments.upcasts.push(earlier);
        }

        // A `migrate` must be right for the instances of all earlier versions. It stays in the file until the state changes again.
        self.payments.migrations.remove(&carrier);
        if converts && is_first_change && STATES.contains(&carrier) {
            self.payments.migrations.insert(carrier, earlier);
        }
        self.payments.forms.insert(carrier, form);
    }

    /// Whether a saga of the bills migrates its open instances.
    pub fn has_auto_migrate(&self) -> bool {
        !self.payments.auto_migrated.is_empty()
    }

    /// Whether it has an edit that can make its manifests invalid.
    pub fn may_be_invalid(&self) -> bool {
        !self.edits.is_empty()
    }

    /// All manifests.
    pub fn files(&self) -> Vec<SourceFile> {
        let mut shape = self.shape.clone();
        for edit in &self.edits {
            if let Change::Redraw { seed } = *edit {
                shape.seed = seed;
            } else if let Change::Steps(steps) = *edit {
                shape.steps = steps;
            } else if let Change::Toggle(feature) = *edit {
                shape.features = &shape.features ^ &[feature].into();
            }
        }

        let mut files = manifests::files(&shape, self.edition);
        for edit in &self.edits {
            if let Change::Rename { name, except } = *edit {
                rename(&mut files, name, except);
            } else if let Change::RenameInState(name) = *edit {
                sagas_without_migration(&mut files).for_each(|saga| rename_in_state(saga, name));
            } else if *edit == Change::OtherId {
                for saga in files.iter_mut().filter(|file| file.path == "sagas/by_reply.yaml") {
                    saga.text = saga.text.replace(
                        "asked: event.aggregate_id",
                        &format!("asked: event.aggregate_id + '{ID_SUFFIX}'"),
                    );
                }
            } else if *edit == Change::OtherLabel {
                files.iter_mut().filter(|file| file.path == "aggregates/item.yaml").for_each(extend_label);
            } else if *edit == Change::OtherSlots {
                files.iter_mut().for_each(change_slots);
            } else if *edit == Change::AutoMigrate {
                sagas_without_migration(&mut files)
                    .for_each(|saga| saga.text.push_str("auto_migrate: true\n"));
            }
        }

        if self.shape.has(Feature::Payments) {
            files.extend(self.payments.files(&self.shape));
        }
        files
    }
}

/// The sagas of the bills that have `auto_migrate` after this deployment.
fn draw_auto_migrated(shape: &Shape, deployment: usize) -> Vec<Carrier> {
    let rng = &mut shape.rng_of(&format!("auto_migrate {deployment}"));
    let is_used = shape.has(Feature::Payments) && shape.has(Feature::AutoMigrations);
    STATES.into_iter().filter(|_| !rng.one_in(3) && is_used).collect()
}

fn sagas_without_migration(files: &mut [SourceFile]) -> impl Iterator<Item = &mut SourceFile> {
    let is_random = |file: &SourceFile| file.path.starts_with("sagas/") && file.text.contains("edition");
    files.iter_mut().filter(move |file| is_random(file) && !file.text.contains("auto_migrate"))
}

/// Appends a character to the unique value. Two items have equal values afterwards only if they had before.
fn extend_label(item: &mut SourceFile) {
    let extended = "unique: { label: \"state.label == null ? null : state.label + '!'\" }\n";
    item.text = item.text.replace("+ '!", "+ '!!").replace(manifests::UNIQUE_LABEL, extended);
}

fn change_slots(file: &mut SourceFile) {
    let [one, two] = ["at_once: 1\n", "at_once: 2\n"];
    file.text =
        if file.text.contains(one) { file.text.replace(one, two) } else { file.text.replace(two, one) };
}

fn rename(files: &mut [SourceFile], name: &str, except: Option<usize>) {
    let concerned = Vec::from_iter(files.iter_mut().filter(|file| renamed(&file.text, name) != file.text));
    let kept = except.and_then(|number| number.checked_rem(concerned.len()));
    for (_, file) in concerned.into_iter().enumerate().filter(|(nth, _)| Some(*nth) != kept) {
        file.text = renamed(&file.text, name);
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
