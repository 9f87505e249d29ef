//! The application: all its definitions, read from the files of its folder and checked.
//!
//! `app.yaml`:
//!
//! ```yaml
//! app: shop
//! renamed_from: store                           # the previous name, if it was renamed
//! types: strict                                 # all that is stored or compared needs a type
//! vars: { services: "http://127.0.0.1:7070" }   # for ${var:NAME}; can be overridden when a node is started
//! egress: ["127.0.0.1:7070"]                    # the targets that effects may call
//! dev:
//!   services:
//!     - name: shop-services
//!       command: [cargo, run, -q, --bin, shop-services]
//!       ready: http://127.0.0.1:7070/health
//! ```

use super::aggregate::AggregateDef;
use super::effect::EffectDef;
use super::egress::Egress;
use super::parts::Parts;
use super::projection::ProjectionDef;
use super::saga::SagaDef;
use super::schedule::ScheduleDef;
use super::types::earlier::Today;
use super::types::{Subject, Types};
use super::variables::{Overrides, Variables};
use super::version::Deployment;
use super::webhook::WebhookDef;
use super::{schemas, secret};
use crate::access::{Roles, role};
use crate::cel::Type;
use crate::program::Natives;
use crate::program::reader::{Fields, Reader};
use crate::program::shared_definitions::{self, SharedDefinitions};
use crate::source::diagnostic::Diagnostic;
use crate::source::shorthand::{self, Expansion};
use crate::source::yaml::{self, Node, Span, first_of};
use crate::source::{SourceFile, SourceLines, bare_keys};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::wire::id::{Name, hex};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A service that the command `dev` starts together with the nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DevService {
    /// The name for messages.
    pub name: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// A URL that answers with status 200 when the service is ready. A worker has none.
    pub ready: Option<String>,
}

/// A checked application.
#[derive(Clone, PartialEq, Debug)]
pub struct App {
    pub name: Name,
    /// The previous name. Data directories and streams with that name are taken over.
    pub renamed_from: Option<Name>,
    /// The [`fingerprint`] of its files.
    pub fingerprint: String,
    /// The [`part_fingerprints`] of its files.
    pub part_fingerprints: PartFingerprints,
    pub aggregates: BTreeMap<Name, Arc<AggregateDef>>,
    pub projections: BTreeMap<Name, Arc<ProjectionDef>>,
    pub sagas: BTreeMap<Name, Arc<SagaDef>>,
    /// The sagas that stand for the `retention` of an aggregate.
    pub retentions: BTreeSet<Name>,
    pub effects: BTreeMap<Name, Arc<EffectDef>>,
    pub schedules: BTreeMap<Name, Arc<ScheduleDef>>,
    pub webhooks: BTreeMap<Name, Arc<WebhookDef>>,
    pub roles: Roles,
    /// The types of its states, rows and payloads.
    pub types: Types,
    pub(super) today: Today,
    /// The schemas in files, by path. Schemas of payloads can refer to them.
    pub schema_files: Arc<BTreeMap<String, Value>>,
    pub sources: SourceLines,
    /// The constants and functions of `definitions.yaml`, for simulations.
    pub definitions: SharedDefinitions,
    /// The targets that effects may call.
    pub egress: Egress,
    /// The services that `dev` starts.
    pub dev_services: Vec<DevService>,
    /// The native programs of the binary that read the application.
    pub natives: Natives,
    pub zones: Zones,
    /// The overrides of the variables that it uses.
    pub variables: BTreeMap<String, String>,
    pub deployment: Deployment,
    /// Warnings about probable mistakes, in the order of the files.
    pub warnings: Vec<Diagnostic>,
}

/// A short hash of the files of an application, by which operators compare nodes. Their order and line endings do not count.
#[must_use]
pub fn fingerprint<'f>(files: impl IntoIterator<Item = &'f SourceFile>) -> String {
    let by_path: BTreeMap<_, _> = files.into_iter().map(|file| (&file.path, &file.text)).collect_tree();

    let mut hasher = Sha256::new();
    for (path, text) in by_path {
        hasher.update(format!("\0{path}\0"));
        text.lines().for_each(|line| hasher.update(format!("{line}\n")));
    }
    hex(&hasher.finalize()[..6])
}

/// By part of an application: a folder such as `sagas`, or `app` and `definitions` for these two files.
pub type PartFingerprints = BTreeMap<String, String>;

/// The [`fingerprint`] of each part that has files.
#[must_use]
pub fn part_fingerprints(files: &[SourceFile]) -> PartFingerprints {
    let mut parts: BTreeMap<&str, Vec<&SourceFile>> = BTreeMap::new();
    for file in files {
        let part = file.path.split(['/', '.']).next().unwrap_or_default();
        parts.entry(part).or_default().push(file);
    }
    parts.into_iter().map(|(part, files)| (part.to_owned(), fingerprint(files))).collect_tree()
}

impl App {
    /// The types of the aggregates whose events each view reads.
    #[must_use]
    pub fn view_sources(&self) -> BTreeMap<Name, Vec<Name>> {
        self.projections.iter().map(|(name, view)| (name.clone(), view.aggregates())).collect_tree()
    }

    /// Loads an application. `vars` replaces variables of `app.yaml`; it is an error if one of them is not used.
    ///
    /// # Errors
    /// All errors, in the order of the files.
    pub fn load(files: &[SourceFile], vars: &BTreeMap<String, String>) -> Result<Self, Vec<Diagnostic>> {
        let overrides = Overrides { explicit: vars.clone(), ..Overrides::default() };
        Self::load_with(files, &overrides, &Natives::default())
    }

    /// Loads an application, with native programs and other overrides.
    ///
    /// # Errors
    /// All errors, in the order of the files.
    pub fn load_with(
        files: &[SourceFile],
        overrides: &Overrides,
        natives: &Natives,
    ) -> Result<Self, Vec<Diagnostic>> {
        let mut errors = Vec::new();
        let fingerprint = fingerprint(files);
        let part_fingerprints = part_fingerprints(files);
        let sources = SourceLines::of(files);

        let mut files: Vec<&SourceFile> = files.iter().collect();
        files.sort_by(|a, b| a.path.cmp(&b.path));
        let Some(main) = files.iter().find(|file| is_main(file)) else {
            let message = "`app.yaml` is missing: is this the folder of an application?".to_owned();
            return Err(vec![Diagnostic::new("app.yaml", Span::default(), message)]);
        };

        let (header, mut vars) = read_main(main, overrides, &mut errors);
        // If `app.yaml` has errors, the list of allowed targets may be incomplete, so targets are not checked.
        let egress = errors.is_empty().then_some(&header.egress);

        let schema_files = Arc::new(read_schema_files(&files, &mut errors));
        let Manifests { mut parts, shared, roles, expansions } =
            Manifests::read(&files, &schema_files, overrides, natives, &mut vars, &mut errors);

        let retentions = parts.add_retentions(&mut errors);

        // After an error in the shared definitions no other file was read, so these checks would be wrong.
        if !shared_definitions::have_errors(&errors) {
            vars.check_all_used(&overrides.explicit, header.vars, &mut Reader::new(&main.path, &mut errors));
            parts.resolve(egress, &mut errors);
        }

        let errors = shorthand::merge_copies(errors, &expansions);
        let (mut warnings, errors): (Vec<_>, Vec<_>) = errors.into_iter().partition(|entry| entry.is_warning);
        let Some(name) = header.name.filter(|_| errors.is_empty()) else { return Err(errors) };

        let (types, today) = parts.link(overrides, &schema_files, header.requires_types, &mut warnings);
        warnings.sort_by(|a, b| (&a.file, a.span.start).cmp(&(&b.file, b.span.start)));
        let warnings = shorthand::merge_copies(warnings, &expansions);
        let (warnings, untyped): (Vec<_>, Vec<_>) = warnings.into_iter().partition(|entry| entry.is_warning);
        if !untyped.is_empty() {
            return Err(untyped);
        }

        let app = Self {
            name,
            renamed_from: header.renamed_from,
            fingerprint,
            part_fingerprints,
            aggregates: parts.aggregates.into_defs(),
            projections: parts.projections.into_defs(),
            sagas: parts.sagas.into_defs(),
            retentions,
            effects: parts.effects.into_defs(),
            natives: natives.clone(),
            schedules: parts.schedules.into_defs(),
            webhooks: parts.webhooks.into_defs(),
            roles: Roles::new(),
            types,
            today,
            schema_files,
            sources,
            definitions: shared,
            egress: header.egress,
            dev_services: header.dev_services,
            zones: overrides.zones.clone(),
            variables: vars.used_overrides(overrides),
            deployment: Deployment::default(),
            warnings,
        };
        app.with_roles(&roles)
    }

    /// The ids of the pins of its sagas and schedules.
    #[must_use]
    pub fn pins(&self) -> BTreeSet<String> {
        let of_sagas = self.sagas.values().map(|saga| saga.pin.id.clone());
        of_sagas.chain(self.schedules.values().map(|schedule| schedule.pin.clone())).collect_tree()
    }

    /// The effects whose calls are jobs for workers.
    pub fn jobs(&self) -> impl Iterator<Item = &EffectDef> {
        self.effects.values().map(Arc::as_ref).filter(|effect| effect.worker().is_some())
    }

    /// The type of the state of an aggregate, also before its first event.
    #[must_use]
    pub fn state_type(&self, aggregate: &Name) -> Type {
        let initial = self.aggregates.get(aggregate).map(|def| Type::of_json(&def.initial_state));
        self.types.of(&Subject::State(aggregate.clone())).or(&initial.unwrap_or_default())
    }

    /// Reads the roles. They come last, because they name the other definitions.
    fn with_roles(mut self, files: &[(&SourceFile, Node)]) -> Result<Self, Vec<Diagnostic>> {
        let mut found = Vec::new();
        self.roles = role::read_all(&super::roles::targets(&self), files, &mut found);
        self.warnings.extend(found.extract_if(.., |entry| entry.is_warning));
        if found.is_empty() { Ok(self) } else { Err(found) }
    }
}

#[derive(Default)]
struct Header {
    name: Option<Name>,
    renamed_from: Option<Name>,
    /// The position of the variables.
    vars: Span,
    /// `types: strict`.
    requires_types: bool,
    egress: Egress,
    dev_services: Vec<DevService>,
}

impl Header {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Self {
        let mut fields = Fields::of(node, "application", reader);
        let name = fields.required("app", reader).and_then(|name| reader.name(name));
        let renamed_from = fields.optional("renamed_from").and_then(|name| reader.name(name));
        let vars = fields.optional("vars").map_or_else(|| first_of(node), |vars| vars.span);
        let types = fields
            .optional("types")
            .and_then(|node| reader.one_of(node, "value of `types`", ["strict", "inferred"].into_iter()));
        let egress_node = fields.optional("egress");
        let dev_node = fields.optional("dev");
        fields.finish(reader);

        let egress = egress_node.map(|node| Egress::read(node, reader)).unwrap_or_default();
        let mut dev_services = Vec::new();
        if let Some(dev) = dev_node {
            let mut fields = Fields::of(dev, "dev section", reader);
            let services = fields.optional("services");
            fields.finish(reader);
            for item in services.map(|node| reader.items(node)).unwrap_or_default() {
                dev_services.extend(read_service(item, reader));
            }
        }

        Self { name, renamed_from, vars, requires_types: types == Some("strict"), egress, dev_services }
    }
}

fn read_service(node: &Node, reader: &mut Reader<'_>) -> Option<DevService> {
    let mut fields = Fields::of(node, "dev service", reader);
    let name = fields.required("name", reader);
    let command = fields.required("command", reader);
    let ready = fields.optional("ready");
    fields.finish(reader);
    let name = reader.text(name?)?;
    let ready = ready.and_then(|ready| reader.text(ready));
    let command: Vec<String> = reader.items(command?).iter().filter_map(|item| reader.text(item)).collect();
    (!command.is_empty()).then_some(DevService { name, command, ready })
}

/// The content of the files besides `app.yaml` and the schemas. References between them are not checked yet.
struct Manifests<'f> {
    parts: Parts,
    shared: SharedDefinitions,
    /// Roles are read last, because they name the other definitions.
    roles: Vec<(&'f SourceFile, Node)>,
    expansions: Vec<Expansion>,
}

impl<'f> Manifests<'f> {
    fn read(
        files: &[&'f SourceFile],
        schema_files: &Arc<BTreeMap<String, Value>>,
        overrides: &Overrides,
        natives: &Natives,
        vars: &mut Variables,
        errors: &mut Vec<Diagnostic>,
    ) -> Self {
        let mut parts = Parts::default();
        let mut shared = SharedDefinitions::default();
        let mut roles = Vec::new();
        let mut expansions = Vec::new();
        for file in in_reading_order(files) {
            let Some((mut node, expansion)) = read_long_form(file, errors) else {
                vars.add_invalid_file();
                parts.add_invalid(file);

                // Without the shared definitions, nearly every expression elsewhere would have errors.
                if shared_definitions::is_file(&file.path) {
                    break;
                }
                continue;
            };
            expansions.push(expansion);

            let mut reader = Reader::new(&file.path, errors)
                .with_text(&file.text)
                .with_natives(natives)
                .with_zones(&overrides.zones)
                .with_schema_files(schema_files)
                .with_keys(&node);
            vars.substitute(&mut node, &mut reader);
            secret::check_places(&node, &file.path, &mut reader);

            if shared_definitions::is_file(&file.path) {
                shared = SharedDefinitions::read(&node, &mut reader);
                // With errors here, nearly every expression elsewhere would have errors too.
                if shared_definitions::have_errors(errors) {
                    break;
                }
                continue;
            }
            shared.add_to(&mut node, &mut reader);
            if file.path.starts_with("access/") {
                roles.push((file, node));
            } else {
                parts.read(file, node, &mut reader);
            }
        }

        Self { parts, shared, roles, expansions }
    }
}

/// Parses a file, and expands its shorthands. `None` after an error: the rest would have errors that follow from it.
fn read_long_form(file: &SourceFile, errors: &mut Vec<Diagnostic>) -> Option<(Node, Expansion)> {
    let mut node = yaml::parse(&file.path, &file.text).map_err(|error| errors.push(*error)).ok()?;
    bare_keys::check(file, &node, errors);

    let expansion = shorthand::expand(&file.path, &mut node);
    errors.extend_from_slice(&expansion.errors);
    expansion.errors.is_empty().then_some((node, expansion))
}

/// Reads `app.yaml`.
fn read_main(main: &SourceFile, overrides: &Overrides, errors: &mut Vec<Diagnostic>) -> (Header, Variables) {
    let mut node = match yaml::parse(&main.path, &main.text) {
        Ok(node) => node,
        Err(error) => {
            errors.push(*error);
            let mut vars = Variables::default();
            vars.add_invalid_file();
            return (Header::default(), vars);
        }
    };

    let mut reader = Reader::new(&main.path, errors);
    let mut vars = Variables::read(&node, overrides, &mut reader);
    vars.substitute(&mut node, &mut reader);
    secret::check_places(&node, &main.path, &mut reader);
    (Header::read(&node, &mut reader), vars)
}

fn is_schema(file: &SourceFile) -> bool {
    file.path.split('/').next() == Some(schemas::FOLDER)
}

/// Reads the schemas in files, by path.
fn read_schema_files(files: &[&SourceFile], errors: &mut Vec<Diagnostic>) -> BTreeMap<String, Value> {
    let mut schema_files = BTreeMap::new();
    for file in files.iter().filter(|file| is_schema(file)) {
        match yaml::parse(&file.path, &file.text) {
            Ok(node) => {
                schema_files.insert(file.path.clone(), node.to_json());
            }
            // Earlier releases did not read this folder, so only the files that are used must be valid.
            Err(error) if files.iter().any(|other| other.text.contains(&file.path)) => errors.push(*error),
            Err(_) => {}
        }
    }

    schemas::resolve_references(&mut schema_files);
    schema_files
}

fn is_main(file: &SourceFile) -> bool {
    matches!(file.path.as_str(), "app.yaml" | "app.json")
}

/// The files besides `app.yaml` and the schemas. The definitions come first, because all other files can use them.
fn in_reading_order<'f>(files: &[&'f SourceFile]) -> Vec<&'f SourceFile> {
    let mut manifests = files.to_vec();
    manifests.retain(|file| !is_main(file) && !is_schema(file));
    manifests.sort_by_key(|file| !shared_definitions::is_file(&file.path));
    manifests
}
