//! Reports `cordoned.log.dirs` to the controller (KIP-1066). Only the broker knows which directory id a path has, so it updates its
//! registration whenever the setting changes.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use model::DirectoryId;
use runtime::{Clock, Disk, Effects};
use storage::LogDir;

use crate::controller::Controller;
use crate::metadata::BrokerImage;
use crate::metadata::decide::RegisterBroker;
use crate::shard::services::ShardServices;

/// The pause after a report that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The working log directories that the settings cordon.
pub(super) fn cordoned_directories<E: Effects>(services: &ShardServices<E>) -> Vec<DirectoryId> {
    let entries = services.config().cordoned_log_dirs();
    let working = services.logs.dirs().working();
    let cordoned = working.filter(|dir| entries.iter().any(|entry| names(services, entry, dir)));
    cordoned.map(|dir| dir.directory_id()).collect()
}

fn names<E: Effects>(services: &ShardServices<E>, entry: &str, dir: &LogDir) -> bool {
    entry == "*"
        || Path::new(entry) == dir.path()
        || Path::new(entry) == services.effects.disk().display(dir.path())
}

/// Call `report` whenever the cordoned directories change, until the broker stops. It returns whether it succeeded.
pub(super) async fn report_changes<E: Effects>(services: &ShardServices<E>, report: impl AsyncFn() -> bool) {
    let mut reported = Vec::new();
    while !services.stopping() {
        let entries = services.config().cordoned_log_dirs();
        if entries == reported {
            services.current.image_changed().await;
        } else if report().await {
            let is_known =
                |entry: &str| services.logs.dirs().all().iter().any(|dir| names(services, entry, dir));
            for entry in entries.iter().filter(|entry| !is_known(entry)) {
                tracing::warn!(entry, "cordoned.log.dirs names a path that is not in log.dirs; ignoring it");
            }
            reported = entries;
        } else {
            services.effects.clock().sleep(RETRY_PAUSE).await;
        }
    }
}

/// Update the registration of a broker that has no peers; return whether that succeeded.
pub(super) async fn report_alone<E: Effects>(
    services: &Rc<ShardServices<E>>,
    controller: &Rc<Controller<E>>,
) -> bool {
    let Some(own) = controller.image().broker(services.identity.node_id).cloned() else { return false };
    let cordoned = Some(cordoned_directories(services)).filter(|directories| !directories.is_empty());
    let broker = BrokerImage { cordoned, ..BrokerImage::clone(&own) };
    let command = RegisterBroker { broker, clean_stop: None, is_heard: false };
    controller.change(services, command, false, None).await.is_ok()
}
