//! The application: all its definitions, read from the files of its folder and checked.
//!
//! `app.yaml`:
//!
//! ```yaml
//! app: shop
//! renamed_from: store                           # the previous name, if it was renamed
//! vars: { services: "http://127.0.0.1:7070" }   # for ${var:NAME}; can be overridden when a node is started
//! egress: ["127.0.0.1:7070"]                    # the targets that effects may call
//! dev:
//!   services:
//!     - name: shop-services
//!       command: [cargo, run, -q, -p, shop-services]
//!       ready: http://127.0.0.1:7070/health
//! ```

use super::aggregate::AggregateDef;
use super::definitions::{self, SharedDefinitions};
use super::diagnostic::Diagnostic;
use super::effect::EffectDef;
use super::egress::Egress;
use super::parts::Parts;
use super::projection::ProjectionDef;
use super::reader::{Fields, Reader};
use super::saga::SagaDef;
use super::schedule::ScheduleDef;
use super::variables::{Overrides, Variables};
use super::yaml::{self, Node, Span, first_of};
use super::{schemas, secret};
use crate::access::{Roles, role};
use crate::program::Natives;
use crate::wire::id::Name;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A file of the application's folder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SourceFile {
    /// The path relative to the application's folder, with `/`.
    pub path: String,
    pub text: String,
}

/// A service that the command `dev` starts together with the nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DevService {
    /// The name for messages.
    pub name: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// A URL that answers with status 200 when the service is ready.
    pub ready: String,
}

/// A checked application.
#[derive(Clone, PartialEq, Debug)]
pub struct App {
    pub name: Name,
    /// The previous name. Data directories and streams with that name are taken over.
    pub renamed_from: Option<Name>,
    pub aggregates: BTreeMap<Name, Arc<AggregateDef>>,
    pub projections: BTreeMap<Name, Arc<ProjectionDef>>,
    pub sagas: BTreeMap<Name, Arc<SagaDef>>,
    pub effects: BTreeMap<Name, Arc<EffectDef>>,
    pub schedules: BTreeMap<Name, Arc<ScheduleDef>>,
    pub roles: Roles,
    /// The schemas in files, by path. Schemas of payloads can refer to them.
    pub schema_files: Arc<BTreeMap<String, Value>>,
    /// The constants and functions of `definitions.yaml`, for simulations.
    pub definitions: SharedDefinitions,
    /// The targets that effects may call.
    pub egress: Egress,
    /// The services that `dev` starts.
    pub dev_services: Vec<DevService>,
    /// The native programs of the binary that read the application.
    pub natives: Natives,
    /// Warnings about probable mistakes, in the order of the files.
    pub warnings: Vec<Diagnostic>,
}

impl App {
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
        let mut files: Vec<&SourceFile> = files.iter().collect();
        files.sort_by(|a, b| a.path.cmp(&b.path));
        let Some(main) = files.iter().find(|file| file.path == "app.yaml") else {
            let message = "`app.yaml` is missing: is this the folder of an application?".to_owned();
            return Err(vec![Diagnostic::new("app.yaml", Span::default(), message)]);
        };
        let mut header = Header::default();
        let mut vars = Variables::default();
        match yaml::parse(&main.path, &main.text) {
            Ok(mut node) => {
                let mut reader = Reader::new(&main.path, &mut errors);
                vars = Variables::read(&node, overrides, &mut reader);
                vars.substitute(&mut node, &mut reader);
                secret::only_in_headers(&node, false, &mut reader);
                header = Header::read(&node, &mut reader);
            }
            Err(error) => {
                vars.add_invalid_file();
                errors.push(*error);
            }
        }
        // If `app.yaml` has errors, the list of allowed targets may be incomplete, so targets are not checked.
        let egress = errors.is_empty().then_some(&header.egress);
        let mut parts = Parts::default();
        let mut shared = SharedDefinitions::default();
        // The definitions come first, because all other files can use them.
        let (mut others, definitions): (Vec<&SourceFile>, _) = files
            .iter()
            .filter(|file| file.path != "app.yaml")
            .partition(|file| file.path != definitions::FILE);
        others.splice(0..0, definitions);
        let (schemas, others): (Vec<&SourceFile>, _) =
            others.into_iter().partition(|file| file.path.split('/').next() == Some(schemas::FOLDER));
        let mut schema_files = BTreeMap::new();
        for file in schemas {
            match yaml::parse(&file.path, &file.text) {
                Ok(node) => drop(schema_files.insert(file.path.clone(), node.to_json())),
                // Earlier releases did not read this folder, so only the files that are used must be valid.
                Err(error) if files.iter().any(|other| other.text.contains(&file.path)) => {
                    errors.push(*error)
                }
                Err(_) => {}
            }
        }
        schemas::resolve_references(&mut schema_files);
        let schema_files = Arc::new(schema_files);
        let mut roles = Vec::new();
        for file in others {
            let mut node = match yaml::parse(&file.path, &file.text) {
                Ok(node) => node,
                Err(error) => {
                    vars.add_invalid_file();
                    parts.add_invalid(file);
                    errors.push(*error);
                    if file.path == definitions::FILE {
                        break;
                    }
                    continue;
                }
            };
            let mut reader = Reader::new(&file.path, &mut errors)
                .with_natives(natives)
                .with_zones(&overrides.zones)
                .with_schema_files(&schema_files)
                .with_keys(&node);
            vars.substitute(&mut node, &mut reader);
            secret::only_in_headers(&node, file.path.starts_with("effects/"), &mut reader);
            if file.path == definitions::FILE {
                shared = SharedDefinitions::read(&node, &mut reader);
                // With errors here, nearly every expression elsewhere would have errors too.
                if definitions::have_errors(&errors) {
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
        if !definitions::have_errors(&errors) {
            vars.check_all_used(&overrides.explicit, header.vars, &mut Reader::new(&main.path, &mut errors));
            parts.resolve(egress, &mut errors);
        }
        let (warnings, errors): (Vec<_>, Vec<_>) = errors.into_iter().partition(|entry| entry.is_warning);
        match header.name {
            Some(name) if errors.is_empty() => Self {
                name,
                renamed_from: header.renamed_from,
                aggregates: parts.aggregates.into_defs(),
                projections: parts.projections.into_defs(),
                sagas: parts.sagas.into_defs(),
                effects: parts.effects.into_defs(),
                natives: natives.clone(),
                schedules: parts.schedules.into_defs(),
                roles: Roles::new(),
                schema_files,
                definitions: shared,
                egress: header.egress,
                dev_services: header.dev_services,
                warnings,
            }
            .with_roles(&roles),
            _ => Err(errors),
        }
    }

    fn with_roles(mut self, files: &[(&SourceFile, Node)]) -> Result<Self, Vec<Diagnostic>> {
        let mut found = Vec::new();
        self.roles = role::read_all(&self, files, &mut found);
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
    egress: Egress,
    dev_services: Vec<DevService>,
}

impl Header {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Self {
        let mut fields = Fields::of(node, "application", reader);
        let name = fields.required("app", reader).and_then(|name| reader.name(name));
        let renamed_from = fields.optional("renamed_from").and_then(|name| reader.name(name));
        let vars = fields.optional("vars").map_or_else(|| first_of(node), |vars| vars.span);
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
        Self { name, renamed_from, vars, egress, dev_services }
    }
}

fn read_service(node: &Node, reader: &mut Reader<'_>) -> Option<DevService> {
    let mut fields = Fields::of(node, "dev service", reader);
    let name = fields.required("name", reader);
    let command = fields.required("command", reader);
    let ready = fields.required("ready", reader);
    fields.finish(reader);
    let name = reader.text(name?)?;
    let ready = reader.text(ready?)?;
    let command: Vec<String> = reader.items(command?).iter().filter_map(|item| reader.text(item)).collect();
    (!command.is_empty()).then_some(DevService { name, command, ready })
}
