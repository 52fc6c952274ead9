//! An MQTT bridge: a persistent session in this cluster, one at the remote broker, and a window for each direction.
//!
//! Acknowledgements share a connection with the messages of the other direction, so two full windows could wait for each other.
//! The local connection is therefore read whenever it owes a response. If its messages then overflow their window, the bridge
//! leaves them unacknowledged, and later reconnects to get them again.

mod client;
mod copying;
mod direction;
mod retained;
mod rules;
mod survey;
mod values;

use bytes::{Buf, Bytes, BytesMut};
use mqtt::{Publish, RetainHandling, Version};

use self::client::{Client, Dialect, Event, Session};
use self::direction::Direction;
use self::retained::{RetainedCopy, Stage};
pub(crate) use self::rules::{Rules, note_removed_filters};
use self::survey::Survey;
use self::values::Verdict;
use crate::machine::{Machine, Phase, Turn};
use crate::mutant::{Mutant, planted};
use crate::window::WINDOW_MAX;
use crate::{Context, Definition, End, Endpoint, Kind, Result, Status};

const LOCAL: End = 0;
const REMOTE: End = 1;
/// A second local connection, which exists during a [`Survey`].
const SURVEY: End = 2;
/// The local Receive Maximum after an overflow, which only large messages cause.
const SMALL_WINDOW: u16 = 32;
/// How often a refused subscription is tried again.
const RESUBSCRIBE_MS: u64 = 10_000;
/// A deferred subscription waits for the outgoing backlog within these bounds.
const DEFERRAL_MS: [u64; 2] = [1_000, 60_000];

/// The state of the subscriptions at one end, with the time at which it began.
#[derive(Clone, Copy)]
enum Subscriptions {
    /// Before MQTT 5, sending them also fetches the retained messages, which the backlog may still change.
    Deferred(u64),
    Sent(u64),
    Granted,
}

pub(crate) struct Bridge {
    rules: Rules,
    /// Its entry in the hop list.
    id: String,
    client_ids: [String; 2],
    dialect: Dialect,
    message_bytes_max: usize,
    clients: [Option<Client>; 2],
    /// By the end that the messages come from.
    directions: [Direction; 2],
    subscriptions: [Subscriptions; 2],
    copy: RetainedCopy,
    survey: Option<Survey>,
    /// What the local connection has last made of the marker: subscribed to it, or unsubscribed.
    is_marked: Option<bool>,
    has_small_window: bool,
    has_overflowed: bool,
    /// For a deleted bridge, whether each of its sessions has been ended.
    ended_sessions: Option<[bool; 2]>,
}

impl Bridge {
    pub(crate) fn new(rules: &Rules, definition: &Definition, context: &Context) -> Self {
        // With its prefix, this is the longest client id that every broker must accept.
        let id = format!(
            "{:015x}",
            queue_types::publisher_id(&format!("{}/{}", context.cluster, definition.name)) >> 4
        );
        let remote_id = rules.client_id.clone().unwrap_or_else(|| format!("millrace{id}"));
        Self {
            rules: rules.clone(),
            id,
            client_ids: [format!("{}{}", Kind::BRIDGE_SESSION_PREFIX, definition.name), remote_id],
            dialect: rules.dialect.unwrap_or(Dialect::Five),
            message_bytes_max: context.message_bytes_max,
            clients: [None, None],
            directions: [Direction::new(), Direction::new()],
            subscriptions: [Subscriptions::Deferred(0); 2],
            copy: RetainedCopy::default(),
            survey: None,
            is_marked: None,
            has_small_window: false,
            has_overflowed: false,
            ended_sessions: None,
        }
    }

    /// A bridge that only connects with a clean start, and is then complete.
    pub(crate) fn ending_sessions(self) -> Self {
        Self { ended_sessions: Some([false; 2]), ..self }
    }

    fn on_connected(&mut self, now_ms: u64, end: End, is_present: bool) {
        let Some(client) = &mut self.clients[end] else { return };
        if let Some(ended) = &mut self.ended_sessions {
            ended[end] = true;
            return client.close();
        }
        self.directions[end].window.forget(|message| is_present && message.qos > 0);
        self.subscriptions[end] = match self.subscriptions[end] {
            _ if client.version == Version::V5 => {
                client.follow(&self.rules.sides[end], RetainHandling::Never);
                Subscriptions::Sent(now_ms)
            }
            Subscriptions::Granted if is_present => Subscriptions::Granted,
            // Their SUBACK may have been omitted.
            Subscriptions::Sent(_) if is_present && self.copy.is_flooding() => Subscriptions::Granted,
            _ => Subscriptions::Deferred(now_ms),
        };
        // A broker that keeps no sessions would start a flood again at each of its connections.
        let starts =
            !is_present && self.copy.stage != Stage::Backlog && (end == LOCAL || !self.copy.is_flooding());
        self.copy.values.is_full |= !is_present;
        if starts {
            self.copy.enter(Stage::Backlog);
        }
        // Only a new local session is sure to have no backlog.
        if is_present || (starts && end == REMOTE) {
            self.copy.prolong(now_ms);
        }
    }

    /// Only an explicit refusal lowers the version: a proxy also closes connections while its broker restarts.
    fn fall_back(&mut self) -> Result {
        let next = match (self.rules.dialect, self.dialect) {
            (None, Dialect::Five) => Dialect::Flagged,
            (None, Dialect::Flagged) => Dialect::Plain,
            _ => return Err("the broker does not support this version of MQTT".to_owned()),
        };
        self.rules.check_echo(next)?;
        self.dialect = next;
        self.clients[REMOTE].iter_mut().for_each(Client::close);
        Ok(())
    }

    fn on_publish(&mut self, turn: Turn, end: End, publish: &Publish<'_>) {
        if !self.copy.admit(turn.now_ms, end, publish) {
            return;
        }
        let is_target_away = !(self.clients[1 - end].as_ref().is_some_and(Client::is_connected)
            || (end == LOCAL && self.copy.is_reconnecting()));
        let overflows = end == LOCAL && self.directions[end].window.bytes() >= 2 * turn.bytes_max;
        if publish.qos > 0 && end == LOCAL && (overflows || self.has_overflowed) {
            self.has_overflowed = true;
            return;
        }
        let judged =
            self.rules.map(end, publish.topic).map(|it| (self.judge(turn.now_ms, end, publish, &it), it));
        let direction = &mut self.directions[end];
        match judged {
            None | Some((Verdict::Skip, _)) => direction.pass((publish.qos > 0).then_some(publish.id)),
            Some(_) if publish.qos == 0 && (overflows || (is_target_away && !publish.retain)) => {
                direction.window.dropped += 1
            }
            Some((verdict, topic)) => {
                let retain = publish.retain && verdict == Verdict::Forward;
                direction.take(turn.now_ms, &Publish { retain, ..*publish }, topic, &self.id);
            }
        }
    }

    /// Repeat the subscriptions of a ready connection if they were deferred or refused.
    fn review_subscriptions(&mut self, now_ms: u64, end: End) {
        let Some(client) =
            self.clients[end].as_mut().filter(|it| it.phase() == Phase::Ready && it.is_writable())
        else {
            return;
        };
        let is_due = match self.subscriptions[end] {
            Subscriptions::Deferred(since_ms) => {
                let has_backlog = self.directions[LOCAL].window.count() > 0 || self.copy.is_preparing();
                now_ms >= since_ms + DEFERRAL_MS[usize::from(has_backlog)]
            }
            Subscriptions::Sent(since_ms) if client.refused.is_some() => {
                client.version == Version::V5 && now_ms >= since_ms + RESUBSCRIBE_MS
            }
            _ => {
                self.subscriptions[end] = Subscriptions::Granted;
                false
            }
        };
        if is_due {
            (client.refused, self.subscriptions[end]) = (None, Subscriptions::Sent(now_ms));
            client.follow(&self.rules.sides[end], RetainHandling::IfNew);
        }
    }
}

impl Machine for Bridge {
    /// The remote broker waits for the local session, so that its messages at QoS 0 have somewhere to go.
    fn wants_connection(&self, end: End) -> bool {
        if end == SURVEY {
            return self.copy.is_surveying();
        }
        self.ended_sessions
            .map_or(end == LOCAL || self.clients[LOCAL].as_ref().is_some_and(Client::is_connected), |ended| {
                !ended[end]
            })
    }

    fn open(&mut self, turn: Turn, end: End, endpoint: &Endpoint) {
        if end == SURVEY {
            self.survey = Some(Survey::new(turn.now_ms, endpoint, self.rules.inward_filters()));
            return;
        }
        if end == LOCAL {
            (self.has_small_window, self.is_marked) = (std::mem::take(&mut self.has_overflowed), None);
        }
        let session = Session {
            dialect: if end == LOCAL { Dialect::Five } else { self.dialect },
            client_id: &self.client_ids[end],
            is_clean: self.ended_sessions.is_some() || planted(Mutant::StartsClean),
            packet_bytes_max: self
                .rules
                .packet_bytes_max
                .filter(|_| end == REMOTE)
                .map_or(usize::MAX, usize::from),
            receive_max: match end {
                LOCAL if self.has_small_window => SMALL_WINDOW,
                LOCAL => WINDOW_MAX,
                _ => self.copy.remote_receive_max(),
            },
        };
        self.clients[end] = Some(Client::new(turn.now_ms, endpoint, &session));
    }

    fn close(&mut self, turn: Turn, end: End, cause: Option<&str>) {
        if end == SURVEY {
            self.survey = None;
            return;
        }
        self.clients[end] = None;
        match cause {
            Some(_) => self.copy.fail(end),
            // A copy that overflows even the small window would start again forever.
            None if end == LOCAL && self.has_overflowed && self.has_small_window => {}
            None => self.copy.lose(end),
        }
        self.directions[end].window.lose_source();
        self.directions[1 - end].window.lose_target(turn.now_ms, cause.unwrap_or_default());
    }

    fn phase(&self, end: End) -> Phase {
        let client = if end == SURVEY {
            self.survey.as_ref().map(|it| &it.client)
        } else {
            self.clients[end].as_ref()
        };
        client.map_or(Phase::Closed, Client::phase)
    }

    fn wants_input(&self, turn: Turn, end: End) -> bool {
        end == SURVEY
            || self.directions[end].window.bytes() < turn.bytes_max
            || self.phase(end) == Phase::Closing
            || (end == LOCAL
                && (!self.clients[LOCAL].as_ref().is_some_and(Client::is_connected)
                    || self.directions[REMOTE].window.has_in_flight()))
    }

    fn receive(&mut self, turn: Turn, end: End, input: &mut BytesMut) -> Result {
        let mut rest = &input[..];
        // Local messages have passed a limit already, and one from AMQP or Kafka may be larger.
        let bytes_max = if end == LOCAL { usize::MAX } else { self.message_bytes_max };
        if end == SURVEY {
            self.receive_survey(turn.now_ms, &mut rest)?;
        }
        while let Some(Some(client)) = self.clients.get_mut(end) {
            client.liveness.heard(turn.now_ms);
            match client.next(&mut rest, bytes_max)? {
                None => break,
                Some(Event::Connected(is_present)) => self.on_connected(turn.now_ms, end, is_present),
                Some(Event::Unsubscribed(has_existed)) if end == LOCAL => {
                    self.on_marker(turn.now_ms, has_existed)
                }
                Some(Event::Unsubscribed(_)) => {}
                Some(Event::Unsupported) => self.fall_back()?,
                Some(Event::Publish(publish)) => self.on_publish(turn, end, &publish),
                Some(Event::Acknowledged(id, reason)) => {
                    self.directions[1 - end].settle(turn.now_ms, id, reason)
                }
                Some(Event::Oversized(id)) => {
                    self.directions[end].window.note_drop(
                        "a message of the remote broker exceeds millrace.mqtt.packet.max.bytes".to_owned(),
                    );
                    self.directions[end].pass(id);
                }
            }
        }
        input.advance(input.len() - rest.len());
        Ok(())
    }

    fn advance(&mut self, turn: Turn, end: End) -> Result {
        if end == SURVEY {
            return self.advance_survey(turn);
        }
        self.copy_retained(turn);
        self.update_marker();
        self.review_subscriptions(turn.now_ms, end);
        self.directions[end].acknowledge(self.clients[end].as_mut().filter(|it| it.is_connected()));
        let is_reading = self.wants_input(turn, end);
        let Some(client) = &mut self.clients[end] else { return Ok(()) };
        let starts_again = end == LOCAL
            && self.has_overflowed
            && self.directions[LOCAL].window.bytes() < turn.bytes_max
            && !self.directions[LOCAL].window.has_tags();
        if end == REMOTE && matches!(self.copy.stage, Stage::Closing(_)) && !turn.is_stopping {
            let [outward, inward] = self.directions.each_ref().map(|it| &it.window);
            if self.copy.may_close(turn.now_ms, outward.has_in_flight()) && !inward.has_tags() {
                client.close();
            }
        } else if !turn.is_stopping && !starts_again {
            self.directions[1 - end].publish(turn.now_ms, client);
        } else if self.directions.iter().all(|it| !it.window.has_in_flight()) {
            client.close();
        }
        client.run_timers(turn.now_ms, is_reading)
    }

    fn take_output(&mut self, end: End) -> Vec<Bytes> {
        let client = if end == SURVEY {
            self.survey.as_mut().map(|it| &mut it.client)
        } else {
            self.clients[end].as_mut()
        };
        client
            .into_iter()
            .filter(|it| !it.output.is_empty())
            .map(|it| std::mem::take(&mut it.output).into())
            .collect()
    }

    fn is_complete(&self) -> bool {
        self.ended_sessions == Some([true; 2])
    }

    fn report(&self, status: &mut Status) {
        let ([outward, inward], counts) = (&self.directions, &mut status.counts);
        (counts.sent, counts.received) = (outward.window.confirmed, inward.window.confirmed);
        (counts.pending, counts.dropped) = (
            (outward.window.count() + inward.window.count()) as u64
                + u64::from(self.copy.stage != Stage::Done),
            outward.window.dropped + inward.window.dropped,
        );
        status.last_drop = outward.window.last_drop.clone().or_else(|| inward.window.last_drop.clone());
        status.protocol = self.clients[REMOTE].as_ref().map(|_| self.dialect.name().to_owned());
        status.reason.iter_mut().for_each(|reason| reason.extend(outward.obstacle()));
        let refused = self.clients.iter().flatten().find_map(|it| it.refused.as_deref());
        status.reason = status
            .reason
            .take()
            .or_else(|| outward.window.refusal().or(inward.window.refusal()).or(refused).map(str::to_owned));
    }
}
