//! Makes the channels of a connection take turns at `basic.get`, because each reply can be a message of the largest size.

use std::collections::VecDeque;

use super::{Connection, Host, Request};

const RUNNING_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Gets {
    /// Channels and queue names, at most one for each channel.
    pub(super) waiting: VecDeque<(u16, String)>,
    pub(super) running: usize,
}

impl Connection {
    pub(super) fn start_gets(&mut self, host: &mut dyn Host) {
        while self.shared.gets.running < RUNNING_MAX
            && !self.is_output_full()
            && let Some((channel, queue)) = self.shared.gets.waiting.pop_front()
        {
            self.shared.gets.running += 1;
            self.shared.request(host, channel, Request::Get { queue });
        }
    }
}
