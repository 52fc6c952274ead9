//! Consumers whose sockets take nothing.

use queue_types::*;

use super::fixtures::*;
use super::single::{Single, config};
use crate::Config;

const MESSAGE_BYTES: usize = 8 << 10;
/// The messages in a full window.
const FULL: usize = 32;

fn store() -> Single {
    Single::new(Config { window_bytes: (FULL * MESSAGE_BYTES) as u64, ..config() })
}

/// A queue with a backlog and a consumer of the same number. Also returns how many messages that consumer got.
fn consumed_queue(it: &mut Single) -> (QueueId, usize) {
    let (queue, message) = (it.declare(plain()), Message::new(&Envelope::default(), &[0; MESSAGE_BYTES]));
    it.deliveries.clear();
    it.send(vec![publish(queue, message, 0); FULL + 8]);
    it.call(attach(queue, queue.0, 0, 0));
    (queue, it.deliveries.len())
}

#[test]
fn stalled_consumers_get_little_and_do_not_starve_a_reader() {
    let mut it = store();
    let unsent: usize = (0..30).map(|_| consumed_queue(&mut it).1).sum();
    assert!(unsent <= 4 * FULL + 30 * 2, "{unsent} messages");
    let (queue, _) = consumed_queue(&mut it);
    // The reader acknowledges nothing, so only its reports open the window.
    while let Some((consumer, delivery)) = it.deliveries.pop() {
        it.pipe.drained(ConsumerId(consumer), delivery.message.as_bytes().len() as u64);
        it.run();
    }
    assert_eq!(it.stats(queue).ready, 0);
}

#[test]
fn windows_grow_again_when_stalled_consumers_end() {
    let mut it = store();
    let [(first, full), (second, half)] = [(); 2].map(|()| consumed_queue(&mut it));
    assert_eq!((full, half), (FULL, FULL / 2));
    it.call(Command::Detach { queue: first, consumer: ConsumerId(first.0) });
    it.call(Command::Delete { queue: second, if_unused: false, if_empty: false });
    assert_eq!(consumed_queue(&mut it).1, FULL);
}
