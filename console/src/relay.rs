//! Questions and Kafka requests to any broker, in the name of one user.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use admin::http::StatusCode;
use bytes::Bytes;
use client::{Bootstrap, Client};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::shared::lock;
use crate::{Console, Error, KAFKA_SUBJECT, Node, Result, User};

/// How long a broker has to answer a read. Errors that may pass are retried for [`READ_RETRIES`].
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const READ_RETRIES: Duration = Duration::from_secs(2);
/// The same for a change, which may wait for the controller or for replicas.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);
const CHANGE_RETRIES: Duration = Duration::from_secs(5);

/// The cluster as one HTTP request, or one round of sampling, reaches it.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) console: Arc<Console>,
    user: Option<User>,
    is_change: bool,
    /// Brokers that have timed out are not asked again, so a request waits for each only once.
    silent: Arc<Mutex<BTreeMap<i32, Error>>>,
}

impl Cluster {
    pub(crate) fn new(console: Arc<Console>, user: Option<User>, is_change: bool) -> Self {
        Self { console, user, is_change, silent: Arc::default() }
    }

    /// The id of this node.
    pub fn node(&self) -> i32 {
        self.console.settings.node
    }

    /// The registered brokers.
    pub fn nodes(&self) -> Result<Vec<Node>> {
        self.console.backend.nodes()
    }

    /// The one value of this type that all requests share.
    pub fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.console.state()
    }

    /// Ask a broker for something that Kafka's protocol lacks.
    pub fn ask<A: DeserializeOwned>(&self, node: i32, subject: &str, question: &impl Serialize) -> Result<A> {
        decode(node, &self.ask_one(node, subject, &encode(question)?, self.timeout())?)
    }

    /// Ask all brokers at the same time.
    pub fn ask_all<A: DeserializeOwned>(
        &self,
        subject: &str,
        question: &impl Serialize,
    ) -> Result<BTreeMap<i32, Result<A>>> {
        let nodes = self.nodes()?.iter().map(|node| node.id).collect();
        let answers = self.ask_each(nodes, subject, &encode(question)?, READ_TIMEOUT)?.into_iter();
        Ok(answers.map(|(node, answer)| (node, answer.and_then(|bytes| decode(node, &bytes)))).collect())
    }

    /// A Kafka client for a broker.
    pub fn client_of(&self, node: i32) -> Result<Client> {
        Ok(Client::relayed(Arc::new(self.clone()), node)?)
    }

    const fn timeout(&self) -> Duration {
        if self.is_change { CHANGE_TIMEOUT } else { READ_TIMEOUT }
    }

    fn ask_one(&self, node: i32, subject: &str, question: &[u8], timeout: Duration) -> Result<Bytes> {
        let answer = self.ask_each(vec![node], subject, question, timeout)?.remove(&node);
        answer.ok_or_else(|| Error::internal("an answer is missing"))?
    }

    fn ask_each(
        &self,
        mut nodes: Vec<i32>,
        subject: &str,
        question: &[u8],
        timeout: Duration,
    ) -> Result<BTreeMap<i32, Result<Bytes>>> {
        let known = |node: &i32| Some((*node, Err(lock(&self.silent).get(node)?.clone())));
        let mut answers: BTreeMap<_, _> = nodes.iter().filter_map(known).collect();
        nodes.retain(|node| !answers.contains_key(node));
        let fresh = self.console.backend.ask(self.user.as_ref(), &nodes, subject, question, timeout)?;
        for (node, mut answer) in nodes.into_iter().zip(fresh) {
            if let Err(error @ Error { status: StatusCode::GATEWAY_TIMEOUT, .. }) = &mut answer {
                error.status = StatusCode::SERVICE_UNAVAILABLE;
                // This node may only have been waiting for another one, such as the controller.
                if node != self.node() {
                    lock(&self.silent).insert(node, error.clone());
                }
            }
            answers.insert(node, answer);
        }
        Ok(answers)
    }
}

fn encode(question: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(question).map_err(Error::internal)
}

fn decode<A: DeserializeOwned>(node: i32, answer: &[u8]) -> Result<A> {
    serde_json::from_slice(answer)
        .map_err(|error| Error::unavailable(format!("cannot read the answer of broker {node}: {error}")))
}

impl fmt::Debug for Cluster {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Cluster").field("user", &self.user).finish_non_exhaustive()
    }
}

impl client::Relay for Cluster {
    fn is_local(&self, node: i32) -> bool {
        node == self.node()
    }

    fn exchange(&self, node: i32, request: &[u8], timeout: Duration) -> Result<Vec<u8>, String> {
        let response = self.ask_one(node, KAFKA_SUBJECT, request, timeout.min(self.timeout()));
        response.map(Vec::from).map_err(|error| match error.reason.strip_prefix(&format!("broker {node} ")) {
            Some(problem) => problem.to_owned(),
            None => format!("did not serve the request: {error}"),
        })
    }
}

impl Bootstrap for Cluster {
    fn connect(&self) -> client::Result<Client> {
        Client::relayed(Arc::new(self.clone()), self.node())
    }

    fn retry_timeout(&self) -> Duration {
        if self.is_change { CHANGE_RETRIES } else { READ_RETRIES }
    }
}
