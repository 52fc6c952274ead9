//! Online migration between the classic and consumer protocols.

mod client;
mod rules;
mod simulation;

use std::sync::Arc;

use super::world::World;
use crate::config::BrokerConfig;
use crate::coordination::groups::{GroupConfig, ListRequest, Request};
use crate::metadata::{MIXED_GROUPS_LEVEL, MetadataImage, MetadataRecord};

/// A cluster that allows mixed groups, with these broker settings.
fn config(settings: &[(&str, &str)]) -> GroupConfig {
    let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let level = MetadataRecord::Feature { name: "millrace.version".into(), level: MIXED_GROUPS_LEVEL };
    GroupConfig {
        broker: Arc::new(BrokerConfig::from_static(settings.collect()).unwrap()),
        image: Arc::new(MetadataImage::default().with(&[level])),
        initial_rebalance_delay_ms: 500,
        ..GroupConfig::default()
    }
}

const POLICY: &str = "group.consumer.migration.policy";

impl World {
    /// The type and state of the only group, from ListGroups.
    fn listed(&mut self) -> (&'static str, &'static str) {
        let groups = self.ask(Request::List(ListRequest::default())).into_list().unwrap();
        groups.first().map_or(("", ""), |group| (group.group_type, group.state))
    }
}
