//! The statements for one table. Every name is quoted, and every value is a parameter.

use crate::columns::Layout;
use crate::error::WriteError;
use std::collections::BTreeMap;

/// The table with one record for each table of a sink in the same schema.
pub(crate) const RECORDS: &str = "cloudlysis_sinks";
/// The rows of a snapshot, during its transaction.
const STAGE: &str = "pg_temp.cloudlysis_snapshot";

const SAME_KEY: &str = "present.tenant = wanted.tenant AND present.id = wanted.id";

/// The columns of a table, with their types.
pub(crate) const COLUMNS: &str = "SELECT attname::text, format_type(atttypid, atttypmod) FROM pg_attribute \
    WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";

/// The number of the columns of a table, the nullable ones, and whether a foreign key refers to others than those of the
/// primary key. That is null without any foreign key.
pub(crate) const USER_CONSTRAINTS: &str = "SELECT count(*), array_agg(attname::text) FILTER (WHERE NOT attnotnull), \
     (SELECT bool_or(NOT indisprimary) FROM pg_constraint JOIN pg_index ON indexrelid = conindid WHERE confrelid = to_regclass($1)) \
     FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";

#[derive(Debug)]
pub(crate) struct Sql {
    /// Both with their schema, and quoted.
    pub(crate) table: String,
    pub(crate) records: String,
}

impl Sql {
    pub(crate) fn new(schema: &str, table: &str) -> Self {
        let schema = quoted(schema);
        Self { table: format!("{schema}.{}", quoted(table)), records: format!("{schema}.{RECORDS}") }
    }

    /// `relation` tells the table from a later one with the same name, and survives a dump. `revision` is random, and changes
    /// with every write. `erasures` is the number of erased tenants that the table is free of.
    pub(crate) fn create_records(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {} (table_name text PRIMARY KEY, relation regclass NOT NULL, \
             application text NOT NULL, view text NOT NULL, partition bigint NOT NULL, stream bigint NOT NULL, \
             sequence bigint NOT NULL, written_at timestamptz NOT NULL, revision bigint NOT NULL, \
             erasures bigint NOT NULL, layouts text NOT NULL)",
            self.records
        )
    }

    /// One row if the table `$2` exists. Its values are null unless a sink has created it.
    pub(crate) fn read_record(&self) -> String {
        format!(
            "SELECT application, view, partition, stream, sequence, erasures, layouts \
             FROM (SELECT to_regclass($2) AS found) AS existing \
             LEFT JOIN {} ON table_name = $1 AND relation = found WHERE found IS NOT NULL",
            self.records
        )
    }

    /// Returns the file of the table, which a `TRUNCATE` replaces.
    pub(crate) fn write_record(&self) -> String {
        format!(
            "INSERT INTO {} VALUES ($1, to_regclass($2), $3, $4, $5, $6, $7, now(), $8, $9, $10) \
             ON CONFLICT (table_name) DO UPDATE SET relation = excluded.relation, application = $3, view = $4, \
             partition = $5, stream = $6, sequence = $7, written_at = now(), revision = $8, erasures = $9, layouts = $10 \
             RETURNING pg_relation_filenode(relation)",
            self.records
        )
    }

    /// One row if the table has the expected revision and file.
    pub(crate) fn check_revision(&self) -> String {
        format!("SELECT FROM {} WHERE {IS_UNCHANGED}", self.records)
    }

    /// Changes one row under the same condition.
    pub(crate) fn advance(&self) -> String {
        let values = "revision = $5, stream = $6, sequence = $7, written_at = now()";
        format!("UPDATE {} SET {values} WHERE {IS_UNCHANGED}", self.records)
    }

    pub(crate) fn create_table(&self, layout: &Layout) -> String {
        format!("CREATE TABLE {} ({}, PRIMARY KEY (tenant, id))", self.table, definitions(layout))
    }

    /// Gives the table the columns of `wanted`, and keeps those of users. `None` if it has them already.
    ///
    /// `present` has all its columns with their types, and `previous` those that the sink has created.
    pub(crate) fn alter_table(
        &self,
        present: &BTreeMap<String, String>,
        previous: &Layout,
        wanted: &Layout,
    ) -> Result<Option<String>, WriteError> {
        let is_removed = |name: &&String| previous.has_column(name) && !wanted.has_column(name);
        let removed = present.keys().filter(is_removed);
        let mut actions = Vec::from_iter(removed.map(|name| format!("DROP COLUMN {}", quoted(name))));

        for (name, of) in wanted.columns() {
            let column = format!("COLUMN {}", quoted(name));
            match present.get(name) {
                None => actions.push(format!("ADD {column} {}", of.sql())),
                Some(_) if !previous.has_column(name) => {
                    return Err(WriteError::ForeignColumn(name.to_owned()));
                }
                Some(present) if present == of.sql() => {}
                // The same transaction writes the values.
                Some(_) => actions.push(format!("ALTER {column} TYPE {} USING NULL", of.sql())),
            }
        }
        Ok((!actions.is_empty()).then(|| format!("ALTER TABLE {} {}", self.table, actions.join(", "))))
    }

    /// Its parameters are those of a batch.
    pub(crate) fn upsert(&self, layout: &Layout) -> String {
        self.upsert_from(layout, &select_parameters(layout))
    }

    /// Its parameters are the tenants and the ids.
    pub(crate) fn delete(&self) -> String {
        let keys = "unnest($1::text[], $2::text[]) AS wanted (tenant, id)";
        format!("DELETE FROM {} AS present USING {keys} WHERE {SAME_KEY}", self.table)
    }

    /// The tenants in the table. It reads one entry of the primary key for each.
    pub(crate) fn tenants(&self) -> String {
        format!(
            "WITH RECURSIVE found AS (SELECT min(tenant) AS tenant FROM {0} UNION ALL \
             SELECT (SELECT min(present.tenant) FROM {0} AS present WHERE present.tenant > found.tenant) \
             FROM found WHERE tenant IS NOT NULL) SELECT tenant FROM found WHERE tenant IS NOT NULL",
            self.table
        )
    }

    /// Deletes the tenants `$2`, and records the number of erasures `$3`.
    pub(crate) fn erase(&self) -> String {
        format!(
            "WITH deleted AS (DELETE FROM {} WHERE tenant = ANY ($2)) UPDATE {} SET erasures = $3 WHERE table_name = $1",
            self.table, self.records
        )
    }

    /// Makes the table equal to the stage, and touches only rows that differ. As text, `1.0` differs from `1.00`.
    pub(crate) fn merge_stage(&self, layout: &Layout) -> [String; 2] {
        let table = &self.table;
        let delete = format!(
            "DELETE FROM {table} AS present WHERE NOT EXISTS (SELECT FROM {STAGE} AS wanted WHERE {SAME_KEY})"
        );

        let different = format!(
            "SELECT * FROM {STAGE} AS wanted WHERE NOT EXISTS (SELECT FROM {table} AS present WHERE {SAME_KEY} AND {})",
            is_equal(layout)
        );
        [delete, self.upsert_from(layout, &different)]
    }

    /// Removes the old values of the rows that differ from the stage. PostgreSQL checks a unique index for each row, so a value
    /// could not move from one row to another.
    ///
    /// With `nullable`, the rows stay, and the sink's own columns among these become null where they differ.
    pub(crate) fn release_values(&self, layout: &Layout, nullable: Option<&[String]>) -> String {
        let table = &self.table;
        let differing = format!("{STAGE} AS wanted WHERE {SAME_KEY} AND NOT {}", is_equal(layout));
        let Some(nullable) = nullable else {
            return format!("DELETE FROM {table} AS present USING {differing}");
        };

        let cleared = layout.value_columns().filter(|(name, _)| nullable.iter().any(|column| column == name));
        let assignments = cleared.map(|(name, _)| {
            format!("{0} = CASE WHEN present.{0}::text = wanted.{0}::text THEN present.{0} END", quoted(name))
        });
        // The list must not be empty.
        format!(
            "UPDATE {table} AS present SET {} FROM {differing}",
            list(assignments.chain(["id = present.id".to_owned()]))
        )
    }

    fn upsert_from(&self, layout: &Layout, rows: &str) -> String {
        let names = list(layout.columns().map(|(name, _)| quoted(name)));
        let updates =
            list(layout.value_columns().map(|(name, _)| format!("{0} = excluded.{0}", quoted(name))));
        format!(
            "INSERT INTO {} AS target ({names}) {rows} ON CONFLICT (tenant, id) DO UPDATE SET {updates}",
            self.table
        )
    }
}

const IS_UNCHANGED: &str = "table_name = $1 AND revision = $3 AND pg_relation_filenode(to_regclass($2)) = $4";

pub(crate) fn create_stage(layout: &Layout) -> String {
    format!("CREATE TABLE {STAGE} ({}) ON COMMIT DROP", definitions(layout))
}

/// Its parameters are those of a batch.
pub(crate) fn fill_stage(layout: &Layout) -> String {
    format!("INSERT INTO {STAGE} {}", select_parameters(layout))
}

/// The planner needs the size of the stage, and nothing analyses a temporary table by itself.
pub(crate) fn analyze_stage() -> String {
    format!("ANALYZE {STAGE} (tenant, id)")
}

fn is_equal(layout: &Layout) -> String {
    let values = |row: &str| list(layout.value_columns().map(|(name, _)| format!("{row}.{}", quoted(name))));
    format!("(ROW({})::text = ROW({})::text)", values("present"), values("wanted"))
}

/// Makes typed rows of one array of texts for each column.
fn select_parameters(layout: &Layout) -> String {
    let numbered = || (1..).zip(layout.columns());
    let casts = list(numbered().map(|(number, (_, of))| format!("c{number}::{}", of.sql())));
    let arrays = list(numbered().map(|(number, _)| format!("unnest(${number}::text[])")));
    let names = list(numbered().map(|(number, _)| format!("c{number}")));
    format!("SELECT {casts} FROM ROWS FROM ({arrays}) AS sent ({names})")
}

fn definitions(layout: &Layout) -> String {
    list(layout.columns().map(|(name, of)| format!("{} {}", quoted(name), of.sql())))
}

fn list(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::cel::{Kind, Type};

    fn layout(fields: &[(&str, Kind)]) -> Layout {
        Layout::of("hash", &Type::record(fields.iter().map(|(name, kind)| (*name, Type::from(*kind)))))
    }

    #[test]
    fn only_the_columns_of_the_sink_are_altered() {
        let sql = Sql::new("public", "my \"orders\"");
        let previous = layout(&[("kept", Kind::Int), ("old", Kind::Int), ("qty", Kind::Int)]);
        let columns = previous.columns().map(|(name, of)| (name, of.sql())).chain([("mine", "text")]);
        let present = columns.map(|(name, of)| (name.to_owned(), of.to_owned())).collect();
        assert_eq!(sql.alter_table(&present, &previous, &previous).expect("no error"), None);

        let wanted = layout(&[("kept", Kind::Int), ("new", Kind::Bool), ("qty", Kind::String)]);
        assert_eq!(
            sql.alter_table(&present, &previous, &wanted).expect("no error").expect("a statement"),
            r#"ALTER TABLE "public"."my ""orders""" DROP COLUMN "old", ADD COLUMN "new" boolean, ALTER COLUMN "qty" TYPE text USING NULL"#
        );

        let refused = sql.alter_table(&present, &previous, &layout(&[("mine", Kind::String)]));
        assert!(matches!(refused, Err(WriteError::ForeignColumn(name)) if name == "mine"));
    }
}
