//! Lists and aborts open transactions.

use std::collections::BTreeMap;

use net::protocol::ErrorCode;
use net::protocol::describe_transactions::{DescribeTransactionsRequest, TransactionState};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::init_producer_id::InitProducerIdRequest;
use net::protocol::list_transactions::ListTransactionsRequest;

use super::with_context;
use crate::brokers::{Brokers, Target, only};
use crate::{Client, Error, Result, check};

const ONGOING: &str = "Ongoing";
const OPEN_STATES: [&str; 3] = [ONGOING, "PrepareCommit", "PrepareAbort"];
/// The most transactions that are described for each broker, and in one request.
const DESCRIBED_MAX: usize = 5_000;
const AT_ONCE: usize = 100;
/// The key type of FindCoordinator.
const TRANSACTION: i8 = 1;

/// A transaction that has begun and whose markers are not all written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The transactional id.
    pub id: String,
    /// Kafka's name of its state.
    pub state: String,
    /// The coordinating broker.
    pub coordinator: i32,
    /// The producer's id.
    pub producer_id: i64,
    /// When it began, in milliseconds since 1970; -1 if it is empty.
    pub started_ms: i64,
    /// The age at which the coordinator aborts it.
    pub timeout_ms: i32,
    /// Its partitions, by topic.
    pub partitions: BTreeMap<String, Vec<i32>>,
}

impl OpenTransaction {
    fn new(coordinator: i32, described: TransactionState) -> Self {
        Self {
            id: described.transactional_id,
            state: described.transaction_state,
            coordinator,
            producer_id: described.producer_id,
            started_ms: described.transaction_start_time_ms,
            timeout_ms: described.transaction_timeout_ms,
            partitions: described.topics.into_iter().map(|it| (it.topic, it.partitions)).collect(),
        }
    }

    /// How long it has been open at this time.
    pub fn age_ms(&self, now_ms: i64) -> i64 {
        if self.started_ms < 0 { 0 } else { now_ms.saturating_sub(self.started_ms).max(0) }
    }
}

/// The result of [`list`].
#[derive(Debug, Default)]
pub struct Listed {
    /// The transactions, oldest first.
    pub open: Vec<OpenTransaction>,
    /// Why transactions are missing from the list, a line for each broker.
    pub gaps: Vec<String>,
}

/// The open transactions that the user may describe.
pub fn list(brokers: &Brokers<'_>) -> Listed {
    let mut listed = Listed::default();
    for (id, outcome) in
        brokers.survey(&brokers.metadata.brokers.iter().map(|it| it.node_id).collect(), list_on)
    {
        match outcome {
            Ok(some) => {
                listed.open.extend(some.open);
                listed.gaps.extend(some.gaps);
            }
            Err(error) => listed.gaps.push(format!("broker {id} did not list its transactions: {error}")),
        }
    }
    listed.open.sort_by_key(|it| it.started_ms);
    listed
}

fn list_on(coordinator: i32, client: &mut Client) -> Result<Listed> {
    let response = client
        .call(0, &ListTransactionsRequest { state_filters: OPEN_STATES[..].into(), ..Default::default() })?;
    check(response.error_code, None)?;
    let (mut listed, count) = (Listed::default(), response.transaction_states.len());
    if count > DESCRIBED_MAX {
        listed
            .gaps
            .push(format!("broker {coordinator} has {count} open transactions; {DESCRIBED_MAX} are listed"));
    }
    let ids = Vec::from_iter(
        response.transaction_states.iter().take(DESCRIBED_MAX).map(|it| &*it.transactional_id),
    );
    for some in ids.chunks(AT_ONCE) {
        let mut described = describe(client, some)?;
        described.retain(|it| OPEN_STATES.contains(&&*it.transaction_state));
        listed.open.extend(described.into_iter().map(|it| OpenTransaction::new(coordinator, it)));
    }
    Ok(listed)
}

fn describe(client: &mut Client, ids: &[&str]) -> Result<Vec<TransactionState>> {
    Ok(client.call(0, &DescribeTransactionsRequest { transactional_ids: ids.into() })?.transaction_states)
}

/// Abort a transaction by starting a new producer epoch, and return it as it was. Its producer is fenced.
///
/// # Errors
/// The id has no ongoing transaction, or the user may not write to it.
pub fn abort(brokers: &mut Brokers<'_>, id: &str) -> Result<OpenTransaction> {
    fence(brokers, id).map_err(|error| with_context(&format!("cannot abort the transaction of {id}"), error))
}

fn fence(brokers: &mut Brokers<'_>, id: &str) -> Result<OpenTransaction> {
    let found = brokers
        .any
        .call(3, &FindCoordinatorRequest { key: id, key_type: TRANSACTION, ..Default::default() })?;
    check(found.error_code, None)?;
    let coordinator = Target::Broker(found.node_id);
    let described = brokers.ask(coordinator, |client| {
        let described = only(describe(client, &[id])?)?;
        if described.error_code != ErrorCode::TransactionalIdNotFound.code() {
            check(described.error_code, None)?;
        }
        Ok(described)
    })?;
    if described.transaction_state != ONGOING {
        return Err(Error::Invalid(format!("{id} has no ongoing transaction; nothing was changed")));
    }
    let request = InitProducerIdRequest {
        transactional_id: Some(id),
        transaction_timeout_ms: described.transaction_timeout_ms,
        ..Default::default()
    };
    brokers.ask(coordinator, |client| check(client.call(4, &request)?.error_code, None))?;
    Ok(OpenTransaction::new(found.node_id, described))
}
