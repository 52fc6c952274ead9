//! The list of `millrace.partition.shards`: `orders-3:0,orders-7:2`.

use std::collections::BTreeMap;

use model::TopicPartition;

/// The shard of each partition that is named.
pub type PartitionShards = BTreeMap<TopicPartition, usize>;

/// Read the items of a list.
pub(super) fn parse(items: &[String]) -> Result<PartitionShards, String> {
    let mut shards = PartitionShards::new();
    for item in items {
        let pair = item.rsplit_once(':').and_then(|(partition, shard)| {
            Some((TopicPartition::from_dir_name(partition)?, shard.parse().ok()?))
        });
        let Some((partition, shard)) = pair else {
            return Err(format!("'{item}' is not TOPIC-PARTITION:SHARD, such as orders-3:0"));
        };
        if shards.insert(partition, shard).is_some() {
            return Err(format!("'{item}' names a partition that is already listed"));
        }
    }
    Ok(shards)
}

#[cfg(test)]
mod tests {
    use model::PartitionId;

    use super::*;

    #[test]
    fn a_partition_has_one_shard() {
        let named =
            |topic: &str, partition, shard| (TopicPartition::new(topic, PartitionId(partition)), shard);
        let wrong = "is not TOPIC-PARTITION:SHARD, such as orders-3:0";
        for (items, expected) in [
            (&[][..], Ok(vec![])),
            (&["a-0:2", "a-b.c-12:0"], Ok(vec![named("a", 0, 2), named("a-b.c", 12, 0)])),
            (&["a:2"], Err(format!("'a:2' {wrong}"))),
            (&["a-0"], Err(format!("'a-0' {wrong}"))),
            (&["a-0:-1"], Err(format!("'a-0:-1' {wrong}"))),
            (&["a-00:1"], Err(format!("'a-00:1' {wrong}"))),
            (&["a-0:1", ""], Err(format!("'' {wrong}"))),
            (&["a-0:1", "a-0:1"], Err("'a-0:1' names a partition that is already listed".to_owned())),
        ] {
            let items: Vec<String> = items.iter().map(|item| (*item).to_owned()).collect();
            assert_eq!(parse(&items), expected.map(PartitionShards::from_iter), "{items:?}");
        }
    }
}
