//! What a start settles before it touches anything: the cores and the memory, from the settings and from what the machine
//! and the control groups give. `serve`, `check` and `doctor` see the same.

use runtime::probe::Resources;

use crate::cli::Cores;
use crate::config::BrokerConfig;
use crate::config::memory_plan::MemoryPlan;
use crate::metadata::CLUSTER_METADATA;

/// Cores and memory of a broker.
#[derive(Debug, Clone)]
pub struct StartPlan {
    /// The settings, with the defaults that depend on the machine.
    pub config: BrokerConfig,
    /// The cores that run a shard each.
    pub cores: Cores,
    /// How the memory is divided.
    pub memory: MemoryPlan,
}

impl StartPlan {
    /// Plans a start with these settings on cores of `allowed`.
    ///
    /// # Errors
    /// What does not fit together, in words for the owner.
    pub fn new(config: BrokerConfig, allowed: &[usize], resources: &Resources) -> Result<Self, String> {
        Self::at_most(usize::MAX, config, allowed, resources)
    }

    /// The same with at most `shards_max` shards, unless the settings name the cores.
    pub(crate) fn at_most(
        shards_max: usize,
        config: BrokerConfig,
        allowed: &[usize],
        resources: &Resources,
    ) -> Result<Self, String> {
        let mut cores = Cores::choose(config.cores(), allowed, resources.processors())?;
        let (limit_bytes, origin) = (resources.memory_bytes(), resources.memory_origin());
        if config.cores().is_empty() {
            let shards = MemoryPlan::shards_max(&config, cores.list.len().min(shards_max), limit_bytes);
            cores.is_pinned &= shards == cores.list.len();
            cores.list.truncate(shards);
        }
        let memory = MemoryPlan::new(&config, cores.list.len(), limit_bytes, origin)?;
        let computed = memory.settings(&config);
        let config = config.with_computed(computed).map_err(|error| error.to_string())?;
        Ok(Self { config, cores, memory })
    }
}

/// The only file in the metadata log of a directory that `kafka-storage.sh format` has prepared.
pub(crate) const BOOTSTRAP_SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";

/// Whether a node has run in the directory of the metadata log.
pub(crate) fn has_metadata_log(config: &BrokerConfig) -> bool {
    let entries = std::fs::read_dir(config.metadata_log_dir().join(format!("{CLUSTER_METADATA}-0")));
    entries.into_iter().flatten().flatten().any(|entry| entry.file_name() != BOOTSTRAP_SNAPSHOT)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use runtime::probe::{GroupLimit, GroupLimits};

    use super::*;

    /// In a container with one and a half processors and 256 MiB on a machine of four cores.
    #[test]
    fn a_container_gets_what_it_may_use() {
        let file = PathBuf::from("f");
        let groups = GroupLimits {
            memory_bytes: Some(GroupLimit { value: 256 << 20, file: file.clone() }),
            processors: Some(GroupLimit { value: 1.5, file }),
        };
        let resources = Resources { machine_bytes: 64 << 30, groups };
        let plan = StartPlan::new(BrokerConfig::default(), &[0, 1, 2, 3], &resources).unwrap();
        assert_eq!((plan.cores.list, plan.cores.is_pinned), (vec![0], false));
        assert_eq!(plan.config.memory_per_shard_bytes(), 96 << 20);
        assert_eq!(plan.config.read_cache_bytes_per_shard(), Some(32 << 20));
    }
}
