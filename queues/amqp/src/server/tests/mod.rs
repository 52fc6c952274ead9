mod consuming;
mod life_cycle;
mod publishing;

use queue_types::{Envelope, Message, Properties, TableView};

use super::{Origin, Settings};
use crate::mutant::{Mutant, plant};
use crate::testing::Harness;
use crate::{Method, Output};

const NOTHING: [&str; 0] = [];
const CLOSE_CHANNEL: Method<'_> = Method::ChannelClose { code: 200, text: b"", class: 0, method: 0 };
const GET: Method<'_> = Method::BasicGet { queue: "q", no_ack: false };
const PURGE: Method<'_> = Method::QueuePurge { queue: "q", nowait: false };

fn open() -> Harness {
    Harness::open(Settings::default(), "test")
}

fn publish(channel: u16, key: &str, properties: Properties<'_>, body: &[u8]) -> Vec<u8> {
    let (mut out, routing_key) = (Output::default(), key.as_bytes());
    out.method(
        channel,
        &Method::BasicPublish { exchange: b"", routing_key, mandatory: true, immediate: false },
    );
    out.content(channel, &properties.to_vec(), body, None);
    out.take().concat()
}

fn plain(channel: u16, body: &[u8]) -> Vec<u8> {
    publish(channel, "q", Properties::default(), body)
}

impl Harness {
    fn send(&mut self, channel: u16, method: Method<'_>) {
        let mut out = Output::default();
        out.method(channel, &method);
        self.feed(&out.take().concat());
    }

    fn call(&mut self, channel: u16, method: Method<'_>) -> Vec<String> {
        self.send(channel, method);
        self.respond_to_all();
        self.read()
    }

    /// Start a consumer on channel 1.
    fn consume(&mut self, consumer_tag: &str, no_ack: bool) -> Origin {
        let (no_local, exclusive, nowait, arguments) = (false, false, false, TableView::default());
        let consume =
            Method::BasicConsume { queue: "q", consumer_tag, no_local, no_ack, exclusive, nowait, arguments };
        assert_eq!(self.call(1, consume), ["1 BasicConsumeOk"]);
        *self.host.consumers.last().unwrap()
    }

    fn deliver_many(&mut self, origin: Origin, count: usize, bytes: usize) {
        let message = Message::new(&Envelope::default(), &vec![0; bytes]);
        (0..count).for_each(|_| self.deliver(origin, message.clone()));
    }

    fn at(&mut self, now_ms: u64) -> Vec<String> {
        self.connection.set_time(now_ms);
        self.connection.run_timers(&mut self.host);
        self.read()
    }
}

#[test]
fn planted_bugs_are_caught() {
    let cases: [(Mutant, fn()); 5] = [
        (Mutant::AckOvertakesPublish, life_cycle::an_ack_waits_only_for_blocked_publishes_of_its_own_channel),
        (Mutant::ConfirmsAcrossGap, publishing::confirms_are_merged_but_never_across_a_gap),
        (Mutant::OvertakesRequest, life_cycle::a_slow_request_holds_up_only_later_methods_of_its_channel),
        (Mutant::ForgetsUncommittedAcks, consuming::acks_of_a_transaction_count_only_when_committed),
        (Mutant::CountsUnreadTime, life_cycle::a_client_that_is_not_read_misses_no_heartbeats),
    ];
    for (mutant, test) in cases {
        plant(Some(mutant));
        assert!(std::panic::catch_unwind(test).is_err(), "{mutant:?} is not caught");
    }
    plant(None);
}
