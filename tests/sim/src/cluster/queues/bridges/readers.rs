//! Kafka consumers: readers by offset, and members of the share group.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use model::{Record, batches};
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic};

use super::layout::{DELIVERY_LIMIT, LOCK_MS, partitions_of};
use super::traffic::{self, Arrival, MS, Message};
use super::{DEAD_LETTERS, REST_MS, Sink};
use crate::cluster::clients::{ACCEPT, Client, REJECT, RELEASE, ShareMember, Target, bytes_of};
use crate::cluster::oracle::Promise;
use crate::cluster::queues::plan::pick;
use crate::cluster::queues::{report, rest};

/// Less than the time after which a broker may have no request of a client that has gone.
const FETCH_WAIT_MS: i32 = 450;

pub(super) async fn read_topic(mut client: Client, topic: &'static str) {
    let read = |partition| {
        read_partition(Client::new(&client.stage, &client.name, client.rng.u64(..)), topic, partition)
    };
    join_all((0..partitions_of(topic)).map(read)).await;
}

async fn read_partition(mut client: Client, topic: &'static str, partition: i32) {
    let (mut fetch_offset, mut losses, mut read) = (0, 0, BTreeSet::new());
    loop {
        // Kafka's consumers find the point of divergence by leader epoch. This one reads everything again.
        if std::mem::replace(&mut losses, traffic::losses(&client)) != losses {
            fetch_offset = 0;
        }
        let partitions =
            [FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = [FetchTopic { topic, partitions: partitions[..].into(), ..Default::default() }];
        let request = FetchRequest {
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            topics: topics[..].into(),
            ..Default::default()
        };
        let (leader, sent_wrong) = (Target::Leader(topic, partition), client.stage.sent_wrong());
        let response =
            client.insist(leader, 12, &request, |it| it.responses[0].partitions[0].error_code).await;
        let Some(response) = response
            .ok()
            .filter(|_| client.stage.sent_wrong() == sent_wrong && traffic::losses(&client) == losses)
        else {
            client.pause(100).await;
            continue;
        };
        let bytes = bytes_of(response.responses[0].partitions[0].records.as_ref());
        for batch in batches(&bytes).map_while(Result::ok) {
            fetch_offset = batch.next_offset().0;
            for record in batch.iter().flatten().filter(|_| !batch.is_control()) {
                let message = identify(&client, &record);
                if !read.insert((record.offset, message.number)) {
                    continue;
                }
                Arrival { sink: Sink::Topic(topic), asked_at: 0, may_repeat: false }
                    .record(&client, message.number);
                let has_cause = topic != DEAD_LETTERS || may_be_dead(&message, &record);
                report(&client.stage, message.require("dead letters have a cause", has_cause));
            }
        }
    }
}

fn identify(client: &Client, record: &Record<'_>) -> Message {
    let message = traffic::identify(client, record.value.unwrap_or_default());
    assert_eq!(record.key, Some(message.routing_key().as_bytes()), "the key of {message:?}");
    message
}

/// A delivery counts even if its response was lost, so only the dead letter shows that the limit was reached.
fn may_be_dead(message: &Message, letter: &Record<'_>) -> bool {
    let count =
        letter.headers.iter().find(|it| it.key == "__dlq.errors.delivery.count").and_then(|it| it.value);
    message.ttl_ms.is_some()
        || message.share.sent_acks.contains(&REJECT)
        || count == Some(DELIVERY_LIMIT.to_string().as_bytes())
}

/// Accept, release and reject records, or keep them until their locks expire.
pub(super) async fn share(client: Client) {
    let mut member = ShareMember::new(client);
    loop {
        if let Some(partition) = member.choose_partition().await {
            while take_records(&mut member, partition).await.is_some() {}
        }
        rest(&mut member.client, REST_MS / 4).await;
        member.client.pause(100).await;
    }
}

async fn take_records(member: &mut ShareMember, partition: i32) -> Option<()> {
    let (began_at, sent_wrong) = (member.client.now(), member.client.stage.sent_wrong());
    let response = member.request_records(partition).await;
    let (mut acquired, (_, asked_at), data) =
        response.filter(|_| member.client.stage.sent_wrong() == sent_wrong)?;
    let (client, bytes, mut taken) = (&mut member.client, bytes_of(Some(&data.records)), Vec::new());
    let whole: Vec<_> = batches(&bytes).map_while(Result::ok).filter(|it| !it.is_control()).collect();
    for range in &data.acquired_records {
        for offset in range.first_offset..=range.last_offset {
            let record = whole.iter().flat_map(|it| it.iter().flatten()).find(|it| it.offset.0 == offset);
            let (message, count) =
                (identify(client, &record.expect("acquired records are sent")), range.delivery_count);
            report(&client.stage, message.require("delivery limit", (1..=DELIVERY_LIMIT).contains(&count)));
            // An attempt that a failover has cut short is not counted.
            let may_repeat = count > 1 || !client.stage.was_calm(message.sent_at);
            Arrival { sink: Sink::ShareGroup, asked_at, may_repeat }.record(client, message.number);
            taken.push((
                pick(&mut client.rng, [ACCEPT, ACCEPT, RELEASE, REJECT]),
                message.number,
                (offset..offset + 1, count),
            ));
        }
    }
    if taken.is_empty() || (!client.stage.is_healed() && client.rng.u8(0..12) == 0) {
        return None;
    }
    taken.sort_by_key(|(kind, ..)| *kind);
    for same in taken.chunk_by(|a, b| a.0 == b.0) {
        acquired.ranges = same.iter().map(|(.., range)| range.clone()).collect();
        for &(kind, number, _) in same {
            traffic::update(&member.client, number, |it| it.share.sent_acks.extend([kind]));
        }
        member.acknowledge(&acquired, same[0].0).await?;
        let now = member.client.now();
        let was_locked = now < asked_at.max(began_at) + LOCK_MS * MS
            && !member.client.stage.ledger.borrow().clocks.are_timers_shifted;
        for &(kind, number, _) in same.iter().filter(|(kind, ..)| *kind != RELEASE) {
            traffic::update(&member.client, number, |it| {
                it.share.settled_at = it.share.settled_at.or(Some(now));
                it.share.applied_acks.extend(was_locked.then_some(kind));
            });
        }
        member.client.stage.oracle.promises.give(Promise::Commit);
    }
    Some(())
}
