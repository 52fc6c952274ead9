//! DescribeConfigs: the settings of topics, brokers, groups and client metrics, and where they come from.
//!
//! Tools ask for all topics at once. So settings are encoded as they are found, and topics that have the same share those bytes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use net::protocol::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsSynonym,
};
use net::protocol::{ApiKey, Encode, ErrorCode, Message, Response, Segment, Writer};
use runtime::Effects;

use super::backup::{self, TYPE_BACKUP};
use super::balancer::{self, TYPE_BALANCER};
use super::config_resources::{Resource, authorize, resource};
use super::connections::{self, TYPE_CONNECTIONS};
use super::dependents::{self, TYPE_DEPENDENTS};
use super::health::{self, TYPE_HEALTH};
use super::last_rebalance::{self, TYPE_LAST_REBALANCE};
use super::links::{self, TYPE_LINKS};
use super::loggers;
use super::routes::{self, TYPE_ROUTES};
use super::scheduled::{self, TYPE_SCHEDULED};
use super::scrub::{self, TYPE_SCRUB};
use crate::config::{
    ConfigEntry, describe_broker, describe_broker_defaults, describe_resource, describe_stores,
    describe_topic,
};
use crate::kafka::access::Access;
use crate::kafka::answer_room::AnswerRoom;
use crate::kafka::pace::Pace;
use crate::kafka::request::RequestContext;
use crate::metadata::{ControllerError, MetadataImage};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=4;

/// A [`DescribeConfigsResponse`] whose lists of settings are encoded already.
pub struct Described(Vec<DescribedResource>);

struct DescribedResource {
    resource_type: i8,
    name: String,
    configs: Result<Bytes, ControllerError>,
}

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeConfigsRequest<'_>,
) -> Described {
    let mut results = Vec::with_capacity(request.resources.len());
    let mut pace = Pace::default();
    let room = AnswerRoom::new(shard, context, request.resources.len()).await;
    let (image, version) = (shard.image(), context.api_version);
    let mut answer = Answer { image: &image, request: &request, version, room, by_settings: BTreeMap::new() };
    for asked in request.resources.iter() {
        let described = if asked.resource_type == TYPE_SCHEDULED {
            let page = asked.configuration_keys.and_then(|keys| keys.iter().next());
            answer.fetched(Box::pin(scheduled::describe(shard, context, asked.resource_name, page))).await
        } else if asked.resource_type == TYPE_SCRUB {
            answer.fetched(Box::pin(scrub::describe(shard, context, asked.resource_name))).await
        } else if asked.resource_type == TYPE_LAST_REBALANCE {
            answer.fetched(Box::pin(last_rebalance::describe(shard, context, asked.resource_name))).await
        } else if asked.resource_type == TYPE_DEPENDENTS {
            answer.fetched(Box::pin(dependents::describe(shard, context, asked.resource_name))).await
        } else if asked.resource_type == TYPE_BALANCER {
            answer.fetched(Box::pin(balancer::describe(shard, context))).await
        } else if [TYPE_ROUTES, TYPE_CONNECTIONS, TYPE_LINKS, TYPE_BACKUP].contains(&asked.resource_type)
            && request.resources.len() > 1
        {
            Err(ControllerError::new(
                ErrorCode::InvalidRequest,
                "This must be the only resource of a request.",
            ))
        } else if asked.resource_type == TYPE_BACKUP {
            answer.fetched(Box::pin(backup::describe(shard, context, asked.resource_name))).await
        } else if asked.resource_type == TYPE_LINKS {
            answer.fetched(Box::pin(links::describe(shard, context, asked.resource_name))).await
        } else if asked.resource_type == TYPE_ROUTES {
            answer.fetched(Box::pin(routes::describe(shard, context, asked.resource_name))).await
        } else if asked.resource_type == TYPE_CONNECTIONS {
            answer.fetched(Box::pin(connections::describe(shard, context, asked.resource_name))).await
        } else if asked.resource_type == TYPE_HEALTH && request.resources.len() > 1 {
            // Each one may take seconds.
            Err(ControllerError::new(
                ErrorCode::InvalidRequest,
                "Health must be the only resource of a request.",
            ))
        } else if asked.resource_type == TYPE_HEALTH {
            answer.fetched(Box::pin(health::describe(shard, context, asked.resource_name))).await
        } else {
            let allowed = authorize(&Access::of(shard, context), asked.resource_type, asked.resource_name);
            allowed.and_then(|()| answer.configs_of(shard, &asked))
        };
        pace.worked(1 + described.as_ref().map_or(0, |(_, work)| *work)).await;
        let (resource_type, name) = (asked.resource_type, asked.resource_name.to_owned());
        results.push(DescribedResource {
            resource_type,
            name,
            configs: described.map(|(configs, _)| configs),
        });
    }
    Described(results)
}

/// A topic's own settings, and the keys that are asked for.
type Settings<'a> = (&'a BTreeMap<String, String>, Option<Vec<&'a str>>);

/// An answer that is being put together.
struct Answer<'a> {
    image: &'a MetadataImage,
    request: &'a DescribeConfigsRequest<'a>,
    version: i16,
    room: AnswerRoom,
    by_settings: BTreeMap<Settings<'a>, Bytes>,
}

/// So many shared bytes count as one: they take no memory, but the time of those who wait until the answer is sent.
const SHARED_PER_BYTE: usize = 2;

impl<'a> Answer<'a> {
    /// The encoded settings of a resource, and how many had to be looked up.
    fn configs_of<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        asked: &DescribeConfigsResource<'a>,
    ) -> Result<(Bytes, usize), ControllerError> {
        if !self.room.is_left() {
            return Err(too_many());
        }
        let keys: Option<Vec<&str>> = asked.configuration_keys.map(|keys| keys.iter().collect());
        let resource = resource(asked.resource_type, asked.resource_name, shard.identity.node_id)?;
        let topic = if let Resource::Topic(name) = &resource { self.image.topic(name) } else { None };
        let settings = topic.map(|topic| (&topic.configs, keys.clone()));
        if let Some(shared) = settings.as_ref().and_then(|settings| self.by_settings.get(settings)) {
            self.room.take(shared.len() / SHARED_PER_BYTE);
            return Ok((shared.clone(), 0));
        }
        let convert =
            |entry| converted(entry, self.request.include_synonyms, self.request.include_documentation);
        let configs = describe(shard, self.image, resource, keys.as_deref(), convert)?;
        let bytes = encoded(&configs, self.version)?;
        self.room.take(bytes.len());
        self.by_settings.extend(settings.map(|settings| (settings, bytes.clone())));
        Ok((bytes, configs.len()))
    }

    /// The same for a resource that is not in the metadata.
    async fn fetched(
        &mut self,
        entries: impl Future<Output = Result<Vec<DescribeConfigsResourceResult>, ControllerError>>,
    ) -> Result<(Bytes, usize), ControllerError> {
        if !self.room.is_left() {
            return Err(too_many());
        }
        let bytes = encoded(&entries.await?, self.version)?;
        self.room.take(bytes.len());
        Ok((bytes, 0))
    }
}

impl Message for Described {
    const NAME: &'static str = DescribeConfigsResponse::NAME;
    const MIN_VERSION: i16 = DescribeConfigsResponse::MIN_VERSION;
    const MAX_VERSION: i16 = DescribeConfigsResponse::MAX_VERSION;
    const FIRST_FLEXIBLE: Option<i16> = DescribeConfigsResponse::FIRST_FLEXIBLE;
}

impl Response for Described {
    const API_KEY: ApiKey = ApiKey::DescribeConfigs;
}

impl Encode for Described {
    fn write(&self, writer: &mut Writer) {
        writer.put_throttle_time_ms(0);
        writer.put(&self.0);
        writer.begin_tags();
    }
}

impl Encode for DescribedResource {
    fn write(&self, writer: &mut Writer) {
        let error = self.configs.as_ref().err();
        writer.put_error_code(error.map_or(0, |error| error.code.code()));
        writer.put(&error.map(|error| error.message.as_str()));
        writer.put(&self.resource_type);
        writer.put(&self.name);
        match &self.configs {
            Ok(configs) => writer.put_shared(configs.clone()),
            Err(_) => writer.put(&Vec::<DescribeConfigsResourceResult>::new()),
        }
        writer.begin_tags();
    }
}

/// In memory of just their size.
fn encoded(configs: &Vec<DescribeConfigsResourceResult>, version: i16) -> Result<Bytes, ControllerError> {
    let mut writer = Writer::new(BytesMut::new(), version, Described::is_flexible(version));
    writer.put(configs);
    let segments = writer
        .finish()
        .map_err(|error| ControllerError::new(ErrorCode::UnsupportedVersion, error.to_string()))?;
    let [Segment::Bytes(bytes)] = &segments[..] else { unreachable!("settings have no records") };
    Ok(Bytes::copy_from_slice(bytes))
}

/// What an answer within the memory for one has no room for.
fn too_many() -> ControllerError {
    ControllerError::new(
        ErrorCode::PolicyViolation,
        "Too many resources in one request: ask for fewer at a time.",
    )
}

fn describe<E: Effects>(
    shard: &ShardServices<E>,
    image: &MetadataImage,
    resource: Resource,
    keys: Option<&[&str]>,
    convert: impl Fn(ConfigEntry) -> DescribeConfigsResourceResult,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    let config = shard.config();
    let entries = match resource {
        Resource::Topic(name) => match image.topic(&name) {
            Some(topic) => describe_topic(&config, &topic.configs, keys),
            None if !shard.replicas.has_lease() => {
                let message =
                    "This broker has no contact with the controller, so it may not know the topic yet.";
                return Err(ControllerError::new(ErrorCode::LeaderNotAvailable, message));
            }
            None => {
                let message = format!("The topic '{name}' does not exist.");
                return Err(ControllerError::new(ErrorCode::UnknownTopicOrPartition, message));
            }
        },
        Resource::ThisBroker => {
            let stores = describe_stores(&image.broker_configs(Some(shard.identity.node_id)), keys);
            let stores = stores.into_iter().map(|(name, entry)| {
                let mut result = convert(entry);
                result.synonyms.iter_mut().for_each(|it| it.name.clone_from(&name));
                DescribeConfigsResourceResult { name, ..result }
            });
            return Ok(describe_broker(&config, keys).into_iter().map(&convert).chain(stores).collect());
        }
        Resource::AllBrokers => describe_broker_defaults(&image.broker_configs(None), keys),
        Resource::Loggers => return Ok(loggers::describe(&shard.loggers, keys)),
        Resource::Named(resource) => {
            describe_resource(resource.0, &config, &image.named_configs(&resource), keys)
        }
    };
    Ok(entries.into_iter().map(convert).collect())
}

fn converted(entry: ConfigEntry, synonyms: bool, documentation: bool) -> DescribeConfigsResourceResult {
    let synonym = |synonym: crate::config::ConfigSynonym| DescribeConfigsSynonym {
        name: synonym.name.to_owned(),
        value: synonym.value,
        source: synonym.source.wire_id(),
    };
    DescribeConfigsResourceResult {
        name: entry.name.to_owned(),
        value: entry.value,
        read_only: entry.read_only,
        config_source: entry.source.wire_id(),
        is_sensitive: entry.sensitive,
        synonyms: if synonyms { entry.synonyms.into_iter().map(synonym).collect() } else { Vec::new() },
        config_type: if entry.sensitive { TYPE_PASSWORD } else { entry.value_type.wire_id() },
        documentation: documentation.then_some(entry.documentation),
    }
}

/// Kafka's type for the value of a secret setting.
const TYPE_PASSWORD: i8 = 9;
