//! Removes expired delegation tokens from the metadata. Logins refuse them even before that.

use std::rc::Rc;

use runtime::{Clock, Effects};

use super::{Controller, ControllerHost};
use crate::metadata::AccessImage;
use crate::metadata::decide::tokens::remove_expired;

impl<E: Effects> Controller<E> {
    /// Runs on every node, and has an effect on the active controller.
    pub(super) async fn remove_expired_tokens<H: ControllerHost<E>>(self: Rc<Self>, host: H) {
        let (clock, interval) = (self.effects.clock(), host.config().security().token_check_interval);
        let decide = |image: &AccessImage| Ok(remove_expired(image, clock.unix_ms()));
        while !self.log.has_failed() {
            clock.sleep(interval).await;
            while let Ok(count @ 1..) = self.change_access(&host, decide).await {
                tracing::info!(count, "removed expired delegation tokens");
            }
        }
    }
}
