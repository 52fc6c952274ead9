//! Routing while one store is unavailable.

use queue_types::Settlement;
use queue_types::mqtt::{DELAYED, RECEIVED, WILLS};

use super::cluster::{connect, numbered, tiny};
use super::script::{Client, Script, topic_away_from};
use crate::tests::fixtures::{number_of, publish};

fn acknowledged(it: &mut Script, client: &Client) -> Vec<u64> {
    let deliveries = it.deliveries();
    it.settle(client, &deliveries, Settlement::Ack);
    deliveries.iter().map(|it| number_of(&it.message)).collect()
}

#[test]
fn an_unavailable_store_delays_only_its_own_subscribers() {
    for queue in [RECEIVED, WILLS, DELAYED] {
        let mut it = Script::new(tiny);
        let [near, far] = ["a", &topic_away_from("a")].map(|id| it.connect(0, connect(id)).unwrap());
        it.table.subscribe(near.got.claim.session);
        it.table.subscribe(far.got.claim.session);
        it.loses_transfers = true;
        for number in 0..40 {
            it.push(near.route, 0, publish(queue, numbered("t", number, false, None), 0), None);
            it.run();
            assert_eq!(acknowledged(&mut it, &near), [number]);
            if number % 16 == 7 {
                it.wait(1000);
                it.restart();
            }
        }
        assert_eq!(it.nodes[near.route.1].store.stats().transfers, 40);
        it.loses_transfers = false;
        it.wait(10_000);
        assert_eq!(acknowledged(&mut it, &far), Vec::from_iter(0..40));
        assert_eq!(it.nodes[near.route.1].store.stats().transfers, 0);
    }
}
