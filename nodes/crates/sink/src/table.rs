//! A session for one table, and its transactions. Each of them writes rows and the record of the table together.
//!
//! The advisory lock of the table belongs to the session. So a sink that has lost it cannot commit.

use crate::cells::{Batch, Unfit};
use crate::changes::{Position, Update};
use crate::columns::Layout;
use crate::connect::{Connection, Database, in_time};
use crate::error::WriteError;
use crate::options::Target;
use crate::snapshot::{Snapshot, SpooledRows};
use crate::sql::{self, Sql};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::wire::id::{Name, TenantId, derive_hex};
use cloudlysis_process::random::random;
use std::collections::BTreeMap;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Row, Transaction};

/// A view has at most three versions. Their columns are recorded, because a manifest has only the types of its own.
const LAYOUTS_MAX: usize = 4;

/// What the database says about a table of this sink.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) position: Position,
    /// The number of erased tenants that it is free of.
    pub(crate) erasures: u64,
    layout: Layout,
    earlier_layouts: Vec<Layout>,
}

/// A table as this sink has left it.
#[derive(Debug)]
pub(crate) struct Written {
    revision: i64,
    file: u32,
    layout: Layout,
}

/// The result of a comparison with a snapshot.
#[derive(Debug)]
pub(crate) struct Replaced {
    pub(crate) written: Written,
    pub(crate) changed_rows: u64,
    pub(crate) unfit: Unfit,
}

pub(crate) struct Table {
    connection: Connection,
    target: Target,
    sql: Sql,
}

impl Table {
    pub(crate) async fn open(database: &Database, target: &Target) -> Result<Self, WriteError> {
        let sql = Sql::new(&target.schema, &target.table);
        let mut table = Self { connection: database.connect().await?, target: target.clone(), sql };
        table.create_records().await?;
        Ok(table)
    }

    async fn create_records(&mut self) -> Result<(), WriteError> {
        let client = &mut self.connection.client;
        let found =
            in_time(client.execute("SELECT WHERE to_regclass($1) IS NOT NULL", &[&self.sql.records])).await?;
        if found == 1 {
            return Ok(());
        }

        // Without the lock, one of two sessions would fail despite `IF NOT EXISTS`.
        let transaction = in_time(client.transaction()).await?;
        in_time(transaction.execute("SELECT pg_advisory_xact_lock($1)", &[&lock_of(&self.sql.records)]))
            .await?;
        in_time(transaction.batch_execute(&self.sql.create_records())).await?;
        in_time(transaction.commit()).await
    }

    /// Takes the lock for the rest of the session. Returns `false` if another sink has it.
    pub(crate) async fn try_lock(&self) -> Result<bool, WriteError> {
        let lock = lock_of(&self.sql.table);
        let row =
            in_time(self.connection.client.query_one("SELECT pg_try_advisory_lock($1)", &[&lock])).await?;
        Ok(row.try_get(0)?)
    }

    /// `None` if the table does not exist. It is an error if it belongs to somebody else.
    pub(crate) async fn record(&self) -> Result<Option<Record>, WriteError> {
        let statement = self.sql.read_record();
        let row =
            in_time(self.connection.client.query_opt(&statement, &[&self.target.table, &self.sql.table]))
                .await?;
        let Some(row) = row else { return Ok(None) };
        self.check_owner(&row)?;

        let layouts: Vec<Layout> =
            serde_json::from_str(row.try_get("layouts")?).map_err(|_| WriteError::DamagedRecord)?;
        let (layout, earlier) = layouts.split_first().ok_or(WriteError::DamagedRecord)?;
        Ok(Some(Record {
            position: Position { stream: number_in(&row, "stream")?, seq: number_in(&row, "sequence")? },
            erasures: number_in(&row, "erasures")?,
            layout: layout.clone(),
            earlier_layouts: earlier.to_vec(),
        }))
    }

    fn check_owner(&self, record: &Row) -> Result<(), WriteError> {
        let Some(application) = record.try_get::<_, Option<&str>>("application")? else {
            return Err(WriteError::ForeignTable(self.sql.table.clone()));
        };
        let view: &str = record.try_get("view")?;
        let partition: u32 = number_in(record, "partition")?;

        let target = &self.target;
        let is_our_application = application == target.application.as_str()
            || Some(application) == target.renamed_from.as_ref().map(Name::as_str);
        if is_our_application && view == target.view.as_str() && partition == target.partition {
            return Ok(());
        }

        let owner = format!("the view `{view}` of the application `{application}` in partition {partition}");
        Err(WriteError::OtherOwner { table: self.sql.table.clone(), owner })
    }

    /// Whether no other sink has written the table, and it was not dropped, truncated or restored.
    pub(crate) async fn is_unchanged(&self, written: &Written) -> Result<bool, WriteError> {
        let expected: [&(dyn ToSql + Sync); 4] =
            [&self.target.table, &self.sql.table, &written.revision, &written.file];
        Ok(in_time(self.connection.client.execute(&self.sql.check_revision(), &expected)).await? == 1)
    }

    /// Writes changed rows and their position. Returns `None`, and writes nothing, unless the table is unchanged.
    pub(crate) async fn update(
        &mut self,
        written: &mut Written,
        update: &Update,
    ) -> Result<Option<Unfit>, WriteError> {
        let Self { connection, target, sql } = self;
        let transaction = in_time(connection.client.transaction()).await?;

        let revision = i64::from_be_bytes(random());
        let [stream, seq] = numbers_of(update.position);
        let values: [&(dyn ToSql + Sync); 7] =
            [&target.table, &sql.table, &written.revision, &written.file, &revision, &stream, &seq];
        if in_time(transaction.execute(&sql.advance(), &values)).await? == 0 {
            return Ok(None);
        }

        delete_rows(&transaction, sql, update).await?;
        let unfit = upsert_rows(&transaction, sql, &written.layout, update).await?;
        in_time(transaction.commit()).await?;

        written.revision = revision;
        Ok(Some(unfit))
    }

    /// Deletes the rows of erased tenants. It needs no snapshot, so it also works if the view cannot replace the table.
    pub(crate) async fn erase(&self, erased: &Erased) -> Result<(), WriteError> {
        let client = &self.connection.client;
        let mut tenants: Vec<String> = Vec::new();
        for row in client.query(&self.sql.tenants(), &[]).await? {
            tenants.push(row.try_get(0)?);
        }

        tenants.retain(|tenant| TenantId::parse(tenant).is_ok_and(|tenant| erased.has(&tenant)));
        client
            .execute(&self.sql.erase(), &[&self.target.table, &tenants, &(erased.iter().count() as i64)])
            .await?;
        Ok(())
    }

    /// Makes the table equal to a snapshot. Readers see the old rows until the commit, and wait only if columns change.
    pub(crate) async fn replace(
        &mut self,
        record: Option<Record>,
        snapshot: Snapshot,
    ) -> Result<Replaced, WriteError> {
        let Self { connection, target, sql } = self;
        let Snapshot { definition, position, erased, rows } = snapshot;
        let layouts = layouts_for(&definition, &target.layout, record.as_ref());
        let layout = &layouts[0];

        let transaction = in_time(connection.client.transaction()).await?;
        let unfit = stage(&transaction, layout, rows).await?;
        match &record {
            Some(record) => alter(&transaction, sql, &record.layout, layout).await?,
            None => in_time(transaction.batch_execute(&sql.create_table(layout))).await?,
        }

        let changed_rows = merge(&transaction, sql, layout).await?;

        let revision = i64::from_be_bytes(random());
        let [stream, seq] = numbers_of(position);
        let values: [&(dyn ToSql + Sync); 10] = [
            &target.table,
            &sql.table,
            &target.application.as_str(),
            &target.view.as_str(),
            &i64::from(target.partition),
            &stream,
            &seq,
            &revision,
            &(erased.iter().count() as i64),
            &serde_json::to_string(&layouts).expect("layouts serialise"),
        ];
        let file = in_time(transaction.query_one(&sql.write_record(), &values)).await?.try_get(0)?;
        transaction.commit().await?;

        Ok(Replaced { written: Written { revision, file, layout: layout.clone() }, changed_rows, unfit })
    }
}

/// The layout for a definition, and then the earlier ones. A definition without known types gets the columns of the manifest.
fn layouts_for(definition: &str, of_manifest: &Layout, record: Option<&Record>) -> Vec<Layout> {
    let recorded =
        || record.into_iter().flat_map(|record| [&record.layout].into_iter().chain(&record.earlier_layouts));
    let mut known = [of_manifest].into_iter().chain(recorded());
    let wanted = known.find(|layout| layout.definition == definition).unwrap_or(of_manifest);

    let earlier = recorded().filter(|layout| layout.definition != wanted.definition);
    [wanted].into_iter().chain(earlier).take(LAYOUTS_MAX).cloned().collect()
}

/// Sends the rows of a snapshot to a temporary table.
async fn stage(
    transaction: &Transaction<'_>,
    layout: &Layout,
    mut rows: SpooledRows,
) -> Result<Unfit, WriteError> {
    in_time(transaction.batch_execute(&sql::create_stage(layout))).await?;
    let statement = in_time(transaction.prepare(&sql::fill_stage(layout))).await?;

    let mut unfit = Unfit::default();
    loop {
        let (batch, rest) = rows.next_batch(layout).await?;
        if batch.is_empty() {
            break;
        }

        in_time(transaction.execute(&statement, &batch.parameters())).await?;
        unfit.add(batch.unfit);
        rows = rest;
    }

    transaction.batch_execute(&sql::analyze_stage()).await?;
    Ok(unfit)
}

async fn alter(
    transaction: &Transaction<'_>,
    sql: &Sql,
    previous: &Layout,
    wanted: &Layout,
) -> Result<(), WriteError> {
    let mut present = BTreeMap::new();
    for column in in_time(transaction.query(sql::COLUMNS, &[&sql.table])).await? {
        present.insert(column.try_get(0)?, column.try_get(1)?);
    }

    if let Some(statement) = sql.alter_table(&present, previous, wanted)? {
        transaction.batch_execute(&statement).await?;
    }
    Ok(())
}

/// Makes the table equal to the stage, and returns the number of changed rows. That takes as long as its size requires.
async fn merge(transaction: &Transaction<'_>, sql: &Sql, layout: &Layout) -> Result<u64, WriteError> {
    let write = async || {
        let mut changed_rows = 0;
        for statement in sql.merge_stage(layout) {
            changed_rows += transaction.execute(&statement, &[]).await?;
        }
        Ok(changed_rows)
    };

    in_time(transaction.batch_execute("SAVEPOINT before_merge")).await?;
    let conflict = match write().await {
        Err(error) if WriteError::is_conflict(&error) => error,
        result => return result,
    };

    in_time(transaction.batch_execute("ROLLBACK TO before_merge")).await?;
    let Some(release) = release_statement(transaction, sql, layout).await? else { return Err(conflict) };
    transaction.batch_execute(&release).await?;
    write().await
}

/// What lets values move between the rows of a table with a unique index. `None` if that could change data of a user.
async fn release_statement(
    transaction: &Transaction<'_>,
    sql: &Sql,
    layout: &Layout,
) -> Result<Option<String>, WriteError> {
    let found = in_time(transaction.query_one(sql::USER_CONSTRAINTS, &[&sql.table])).await?;
    let has_user_columns = found.try_get::<_, i64>(0)? > layout.columns().count() as i64;
    let nullable = found.try_get::<_, Option<Vec<String>>>(1)?.unwrap_or_default();
    let has_referenced_values: Option<bool> = found.try_get(2)?;

    let must_keep_rows = has_user_columns || has_referenced_values.is_some();
    let statement = sql.release_values(layout, must_keep_rows.then_some(&nullable));
    Ok((has_referenced_values != Some(true)).then_some(statement))
}

async fn delete_rows(transaction: &Transaction<'_>, sql: &Sql, update: &Update) -> Result<(), WriteError> {
    let mut tenants = Vec::new();
    let mut ids = Vec::new();
    for ((tenant, id), _) in update.rows.iter().filter(|(_, row)| row.is_none()) {
        tenants.push(tenant.as_str());
        ids.push(id.as_str());
    }

    if !ids.is_empty() {
        in_time(transaction.execute(&sql.delete(), &[&tenants, &ids])).await?;
    }
    Ok(())
}

async fn upsert_rows(
    transaction: &Transaction<'_>,
    sql: &Sql,
    layout: &Layout,
    update: &Update,
) -> Result<Unfit, WriteError> {
    let statement = sql.upsert(layout);
    let mut rows = update.rows.iter();
    let mut unfit = Unfit::default();
    loop {
        let mut batch = Batch::new(layout);
        while !batch.is_full()
            && let Some(((tenant, id), row)) = rows.next()
        {
            if let Some(row) = row {
                batch.push(layout, tenant.as_str(), id.as_str(), row)?;
            }
        }
        if batch.is_empty() {
            return Ok(unfit);
        }

        in_time(transaction.execute(&statement, &batch.parameters())).await?;
        unfit.add(batch.unfit);
    }
}

/// The key of the advisory lock for a table.
fn lock_of(table: &str) -> i64 {
    // Fifteen hex digits fit into a positive number.
    i64::from_str_radix(&derive_hex(&["sink", table])[..15], 16).unwrap_or_default()
}

fn numbers_of(position: Position) -> [i64; 2] {
    [position.stream.into(), position.seq.cast_signed()]
}

fn number_in<T: TryFrom<i64>>(record: &Row, column: &str) -> Result<T, WriteError> {
    record.try_get::<_, i64>(column)?.try_into().map_err(|_| WriteError::DamagedRecord)
}
