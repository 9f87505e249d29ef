//! `cloudlysis schema`: prints the JSON Schema of manifests.

use super::print;
use crate::cli::SchemaArguments;
use cloudlysis_core::manifest::json_schema::{schema, schema_of};

pub(super) fn run(arguments: &SchemaArguments) {
    let schema = arguments.kind.map_or_else(schema, |kind| schema_of(kind.into()));
    print(&format!("{schema:#}"));
}
