//! `millrace cluster transactions` and `abort-transaction`.

use std::time::SystemTime;

use clap::Args;
use client::brokers::{Brokers, unix_ms};
use client::cluster::transactions::{self, OpenTransaction};
use serde_json::json;

use crate::cli::remote::table::Table;
use crate::cli::remote::{Remote, note};

/// The arguments of `abort-transaction`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct AbortArgs {
    /// The producer's transactional.id
    id: String,
}

/// The open transactions, and whether the list is complete.
pub(super) fn list(remote: &Remote) -> anyhow::Result<(Table, bool)> {
    let listed = transactions::list(&Brokers::connect(remote)?);
    listed.gaps.iter().for_each(note);
    Ok((table(&listed.open), listed.gaps.is_empty()))
}

pub(super) fn abort(remote: &Remote, args: &AbortArgs) -> anyhow::Result<Table> {
    let aborted = transactions::abort(&mut Brokers::connect(remote)?, &args.id)?;
    Ok(table(&[OpenTransaction { state: "Aborted".to_owned(), ..aborted }]))
}

fn table(transactions: &[OpenTransaction]) -> Table {
    let rows = transactions.iter().map(|it| {
        vec![
            json!(it.id),
            json!(it.state),
            json!(it.age_ms(unix_ms(SystemTime::now()))),
            json!(it.timeout_ms),
            json!(it.producer_id),
            json!(it.coordinator),
            json!(Vec::from_iter(it.partitions.keys())),
        ]
    });
    Table::list(
        &["transactional_id", "state", "open_ms", "timeout_ms", "producer", "coordinator", "topics"],
        rows,
    )
}
