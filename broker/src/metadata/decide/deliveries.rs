//! Which topics may deliver their records where.

use model::ErrorCode;

use super::Facts;
use super::update_features::require_level;
use crate::config::Settings;
use crate::config::delivery::{DELIVER_TO, DeliverTo, reads_headers};
use crate::metadata::records::MetadataRecord;
use crate::metadata::{BRIDGES_LEVEL, ControllerError, MetadataImage, is_reserved, validate_topic_name};

/// The most schedule topics that a record may pass through.
const CHAIN_MAX: usize = 8;

/// Check the settings that `topic` is to have, and return the records that raise the feature level if they need that.
pub(super) fn admit(
    image: &MetadataImage,
    facts: &Facts,
    topic: &str,
    settings: &Settings,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    if !reads_headers(settings) {
        return Ok(Vec::new());
    }
    check_target(image, topic, settings)
        .map_err(|message| ControllerError::new(ErrorCode::InvalidConfig, message))?;
    require_level(image, facts, BRIDGES_LEVEL)
}

fn check_target(image: &MetadataImage, topic: &str, settings: &Settings) -> Result<(), String> {
    if is_reserved(topic) {
        return Err(format!(
            "The records of the internal topic '{topic}' cannot be delayed or delivered elsewhere."
        ));
    }
    let (mut chain, mut next) = (vec![topic], DeliverTo::of(settings));
    while let Some(DeliverTo::Topic(target)) = next {
        validate_topic_name(target)
            .map_err(|problem| format!("{DELIVER_TO} must name a topic: {problem}"))?;
        if is_reserved(target) {
            return Err(format!("{DELIVER_TO} cannot name the internal topic '{target}'."));
        }
        if chain.contains(&target) {
            return Err(format!("{DELIVER_TO} would form a loop: {} -> {target}.", chain.join(" -> ")));
        }
        if chain.len() > CHAIN_MAX {
            return Err(format!("{DELIVER_TO} would form a chain of more than {CHAIN_MAX} schedule topics."));
        }
        chain.push(target);
        next = image.topic(target).and_then(|target| DeliverTo::of(&target.configs));
    }
    Ok(())
}
