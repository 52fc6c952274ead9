//! The administrator: creates, grows and deletes topics, changes settings, deletes records; one thing after the other, each
//! until it is known to have happened.

use model::Uuid;
use net::protocol::ErrorCode;
use net::protocol::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use net::protocol::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use net::protocol::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use net::protocol::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use net::protocol::elect_leaders::ElectLeadersRequest;
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::reader::log_end;
use super::{Client, is_retriable, name_of};
use crate::cluster::oracle::Promise;

/// One thing that an administrator does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AdminStep {
    /// Make a topic with so many partitions.
    Create(&'static str, i32),
    /// Have so many partitions at least.
    Grow(&'static str, i32),
    Delete(&'static str),
    /// Change a setting of a topic.
    Set(&'static str, &'static str, &'static str),
    /// Delete so many percent of the records of a partition.
    DeleteRecords(&'static str, i32, i64),
    /// Move a partition to these brokers, or cancel that.
    Reassign(&'static str, i32, Option<Vec<i32>>),
    /// Have all partitions led by their first replicas.
    ElectPreferred,
    /// What some broker has of a topic goes to this log directory.
    Move(&'static str, &'static str),
    /// Pin the first partitions of a topic to these shards of some broker.
    Pin(&'static str, [u8; 3]),
}

/// The administrator at work.
pub(crate) struct Admin {
    client: Client,
}

impl Admin {
    pub(crate) const fn new(client: Client) -> Self {
        Self { client }
    }

    /// Do a step, however long that takes.
    pub(crate) async fn carry_out(&mut self, step: &AdminStep) {
        self.client.stage.oracle.tell(|| format!("admin: {step:?}"));
        while self.attempt(step).await.is_none() {
            self.client.pause(200).await;
        }
        self.client.stage.oracle.tell(|| format!("admin: {step:?} is done"));
    }

    async fn attempt(&mut self, step: &AdminStep) -> Option<()> {
        match step {
            AdminStep::Create(name, partitions) => self.create(name, *partitions).await,
            AdminStep::Grow(name, partitions) => self.grow(name, *partitions).await,
            AdminStep::Reassign(name, partition, replicas) => {
                self.client
                    .stage
                    .reassigned
                    .borrow_mut()
                    .extend(replicas.as_ref().map(|_| (*name, *partition)));
                self.reassign(name, *partition, replicas.as_deref()).await
            }
            AdminStep::ElectPreferred => {
                let request =
                    ElectLeadersRequest { election_type: 0, topic_partitions: None, timeout_ms: TIMEOUT_MS };
                let broker = self.client.any_broker();
                self.client.call(broker, 2, &request).await.map(drop)
            }
            AdminStep::Move(name, path) => {
                self.client.stage.moved.borrow_mut().insert(name);
                let topics = [AlterReplicaLogDirTopic { name, partitions: [0, 1, 2][..].into() }];
                let (dirs, broker) =
                    ([AlterReplicaLogDir { path, topics: topics[..].into() }], self.client.any_broker());
                self.client
                    .call(broker, 2, &AlterReplicaLogDirsRequest { dirs: dirs[..].into() })
                    .await
                    .map(drop)
            }
            AdminStep::Pin(name, shards) => self.pin(name, *shards).await,
            AdminStep::Delete(name) => self.delete(name).await,
            AdminStep::Set(name, key, value) => self.set(name, key, value).await,
            AdminStep::DeleteRecords(name, partition, percent) => {
                self.delete_records(name, *partition, *percent).await
            }
        }
    }

    /// Whether an answer says that something has been done; `None` to try again.
    fn done(&self, what: &str, code: i16, already: ErrorCode) -> Option<()> {
        if code == 0 {
            self.client.stage.oracle.promises.give(Promise::Change);
        }
        if code == 0 || code == already.code() {
            return Some(());
        }
        self.client.stage.oracle.tell(|| format!("admin: {what} is refused with {}", name_of(code)));
        // All brokers have just started, and are about to be let in.
        let passes = is_retriable(code)
            || (self.client.stage.brokers.len() > 1 && code == ErrorCode::InvalidReplicationFactor.code());
        if !passes {
            self.client.stage.oracle.broke("topics", format!("{what} is refused with {}", name_of(code)));
        }
        None
    }

    async fn create(&mut self, name: &'static str, partitions: i32) -> Option<()> {
        let topics = [CreatableTopic {
            name,
            num_partitions: partitions,
            replication_factor: self.client.stage.replicas_of(name),
            ..CreatableTopic::default()
        }];
        let request =
            CreateTopicsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS, validate_only: false };
        let controller = self.client.any_broker();
        let response = self.client.call(controller, 7, &request).await?;
        let created = response.topics.first()?;
        if created.error_code == 0 {
            self.note_partitions(name, created.topic_id, partitions);
            self.client.stage.oracle.promises.give(Promise::Topic);
        }
        self.done("CreateTopics", created.error_code, ErrorCode::TopicAlreadyExists)?;
        self.learn(name).await
    }

    /// Have the oracle know what was answered: the power may go before anybody can ask.
    fn note_partitions(&self, name: &str, topic_id: Uuid, partitions: i32) {
        let count = usize::try_from(partitions).expect("topics have partitions");
        self.client.stage.oracle.created(name, topic_id, count);
    }

    /// Have the oracle know a topic as it is.
    async fn learn(&mut self, name: &'static str) -> Option<()> {
        self.client.refresh(name).await?;
        let topic = self.client.topic(name).await?;
        // Another broker may not have heard yet that there is a new one.
        let is_new = !self.client.stage.oracle.is_deleted(topic.id);
        is_new.then(|| self.client.stage.oracle.created(name, topic.id, topic.partitions))
    }

    async fn grow(&mut self, name: &'static str, partitions: i32) -> Option<()> {
        let topic = self.client.topic(name).await?;
        let topics = [CreatePartitionsTopic { name, count: partitions, assignments: None }];
        let request = CreatePartitionsRequest {
            topics: topics[..].into(),
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
        };
        let controller = self.client.any_broker();
        let response = self.client.call(controller, 3, &request).await?;
        let code = response.results.first()?.error_code;
        if code == 0 {
            self.note_partitions(name, topic.id, partitions);
        }
        // It has as many already.
        self.done("CreatePartitions", code, ErrorCode::InvalidPartitions)?;
        self.learn(name).await
    }

    async fn reassign(&mut self, name: &str, partition_index: i32, replicas: Option<&[i32]>) -> Option<()> {
        let partitions = [ReassignablePartition { partition_index, replicas: replicas.map(Into::into) }];
        let topics = [ReassignableTopic { name, partitions: partitions[..].into() }];
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: TIMEOUT_MS,
            topics: topics[..].into(),
            ..Default::default()
        };
        let broker = self.client.any_broker();
        let code =
            self.client.call(broker, 0, &request).await?.responses.first()?.partitions.first()?.error_code;
        // It may be over, or too far to be cancelled.
        if replicas.is_none() {
            Some(())
        } else {
            self.done("AlterPartitionReassignments", code, ErrorCode::None)
        }
    }

    async fn delete(&mut self, name: &'static str) -> Option<()> {
        self.client.refresh(name).await?;
        let Some(topic) = self.client.topic(name).await else { return Some(()) };
        self.client.stage.oracle.deleting(name);
        let topics = [DeleteTopicState { name: None, topic_id: topic.id }];
        let request = DeleteTopicsRequest {
            topics: topics[..].into(),
            timeout_ms: TIMEOUT_MS,
            ..DeleteTopicsRequest::default()
        };
        let controller = self.client.any_broker();
        let response = self.client.call(controller, 6, &request).await?;
        let code = response.responses.first()?.error_code;
        // An attempt before this one has done it.
        if code != ErrorCode::UnknownTopicId.code() {
            self.done("DeleteTopics", code, ErrorCode::None)?;
        }
        self.client.stage.oracle.deleted(topic.id);
        self.client.forget_topic(name);
        Some(())
    }

    async fn set(&mut self, name: &'static str, key: &'static str, value: &'static str) -> Option<()> {
        let topic = self.client.topic(name).await?;
        if key == "durability" {
            self.client.stage.oracle.is_volatile(topic.id);
        }
        if key.starts_with("retention") {
            self.client.stage.oracle.expires(topic.id);
        }
        let configs = [AlterableConfig { name: key, config_operation: 0, value: Some(value) }];
        let resources =
            [AlterConfigsResource { resource_type: 2, resource_name: name, configs: configs[..].into() }];
        let request =
            IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
        let controller = self.client.any_broker();
        let response = self.client.call(controller, 1, &request).await?;
        let code = response.responses.first()?.error_code;
        if code == 0 {
            self.client.stage.oracle.settings.changed(name, key, value);
        }
        self.done("IncrementalAlterConfigs", code, ErrorCode::None)
    }

    async fn pin(&mut self, name: &'static str, shards: [u8; 3]) -> Option<()> {
        self.client.stage.moved.borrow_mut().insert(name);
        let pins: Vec<_> =
            shards.iter().enumerate().map(|(at, shard)| format!("{name}-{at}:{shard}")).collect();
        let (pins, broker) = (pins.join(","), self.client.any_broker());
        let node = self.client.stage.brokers.iter().position(|it| *it == broker)? + 1;
        let (node, name) = (node.to_string(), "millrace.partition.shards");
        let configs = [AlterableConfig { name, config_operation: 0, value: Some(&pins) }];
        let resources =
            [AlterConfigsResource { resource_type: 4, resource_name: &node, configs: configs[..].into() }];
        let request =
            IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
        self.client.call(broker, 1, &request).await.map(drop)
    }

    async fn delete_records(&mut self, name: &'static str, partition: i32, percent: i64) -> Option<()> {
        let topic = self.client.topic(name).await?;
        let Some(leader) = topic.leaders.get(&partition).copied() else {
            self.client.forget_topic(name);
            return None;
        };
        let offset = log_end(&mut self.client, leader, name, partition).await? * percent / 100;
        let key = topic.key(partition);
        self.client.stage.oracle.deleting_records(key, offset);
        let partitions = [DeleteRecordsPartition { partition_index: partition, offset }];
        let topics = [DeleteRecordsTopic { name, partitions: partitions[..].into() }];
        let request = DeleteRecordsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS };
        let response = self.client.call(leader, 2, &request).await?;
        let code = response.topics.first()?.partitions.first()?.error_code;
        // It starts behind that already.
        self.done("DeleteRecords", code, ErrorCode::OffsetOutOfRange)?;
        // A replica that was out of sync may lead next, behind a blackout.
        if self.client.stage.brokers.len() == 1 {
            self.client.stage.oracle.deleted_records(key, offset);
        }
        Some(())
    }
}

/// Ask for all settings that were changed, and have the oracle know if one is not what it was set to.
pub(crate) async fn read_settings(client: &mut Client) {
    for (topic, key, value) in client.stage.oracle.settings.all() {
        let found = loop {
            match setting(client, topic, key).await {
                Some(found) => break found,
                None => client.pause(100).await,
            }
        };
        if found != value {
            let what = format!("{key} of {topic} was set to {value}, and is {found}");
            client.stage.oracle.broke("settings", what);
        }
    }
}

async fn setting(client: &mut Client, topic: &str, key: &str) -> Option<String> {
    let keys = [key];
    let resources = [DescribeConfigsResource {
        resource_type: 2,
        resource_name: topic,
        configuration_keys: Some(keys[..].into()),
    }];
    let request =
        DescribeConfigsRequest { resources: resources[..].into(), ..DescribeConfigsRequest::default() };
    let broker = client.any_broker();
    let response = client.call(broker, 4, &request).await?;
    let described = response.results.into_iter().next().filter(|found| found.error_code == 0)?;
    described.configs.into_iter().find(|found| found.name == key)?.value
}

const TIMEOUT_MS: i32 = 5_000;
