//! A member: one stream thread of an application instance.

use std::collections::BTreeMap;
use std::sync::Arc;

use net::protocol::records::streams_group_member_metadata::StreamsGroupMemberMetadataValue;

use crate::task::{Role, TASK_BYTES, Task, Tasks, with_role};
use crate::topology::ID_BYTES_MAX;

/// The epoch of a member that joins.
pub(crate) const JOIN: i32 = 0;
/// The epoch of a member that leaves.
pub(crate) const LEAVE: i32 = -1;
/// The epoch of a static member that will return. It keeps its tasks until its session ends.
pub(crate) const LEAVE_FOR_NOW: i32 = -2;

/// The memory of a member without its texts and tasks.
const MEMBER_BYTES: usize = 2_500;
const TEXT_BYTES: usize = 40;
/// A task is in the target, in the assignment and in the assignment epochs.
pub(crate) const TARGET_BYTES: usize = 3 * TASK_BYTES;
/// A reported offset has its own copy of the subtopology id.
pub(crate) const OFFSET_BYTES: usize = TASK_BYTES + ID_BYTES_MAX;

/// What a member has said about itself.
pub(crate) type Profile = StreamsGroupMemberMetadataValue;

/// Sums of changelog offsets.
pub(crate) type TaskOffsets = BTreeMap<Task, i64>;

/// The assignor's input is shared with a running [`crate::Job`].
#[derive(Debug, Default)]
pub(crate) struct Member {
    pub(crate) profile: Arc<Profile>,
    pub(crate) target: Arc<Tasks>,
    pub(crate) current: Current,
    /// The state on its disk. This field and the following ones are not stored.
    pub(crate) offsets: Arc<TaskOffsets>,
    pub(crate) end_offsets: Arc<TaskOffsets>,
    pub(crate) session_ends_ms: u64,
    pub(crate) revocation_ends_ms: Option<u64>,
    /// False after a load or a failed append, when it may have missed a response.
    pub(crate) was_sent_tasks: bool,
}

/// How far a member has come towards its target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Current {
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) assigned: Tasks,
    /// A task that changes its role is here with the old role, and in `assigned` with the new one.
    pub(crate) revoking: Tasks,
    /// The epoch in which it got each of the active tasks in those two (KIP-1251).
    pub(crate) since: BTreeMap<Task, i32>,
}

impl Current {
    pub(crate) fn holds(&self, task: &Task) -> bool {
        self.assigned.contains_key(task) || self.revoking.contains_key(task)
    }

    /// Whether a member that reports these tasks, or does not report any, may still run one that it must give up.
    pub(crate) fn awaits_revocation(&self, owned: Option<&Tasks>) -> bool {
        self.revoking.keys().any(|task| {
            owned
                .is_none_or(|owned| owned.get(task).is_some_and(|role| self.assigned.get(task) != Some(role)))
        })
    }

    pub(crate) fn finish_revocation(&mut self) {
        for task in with_role(&std::mem::take(&mut self.revoking), Role::Active) {
            self.since.remove(task);
        }
    }
}

impl Member {
    pub(crate) fn has_target(&self) -> bool {
        self.current.revoking.is_empty() && self.current.assigned == *self.target
    }

    pub(crate) fn tag(&self, key: &str) -> Option<&str> {
        self.profile.client_tags.iter().find(|tag| tag.key == key).map(|tag| tag.value.as_str())
    }

    pub(crate) fn deadline_ms(&self) -> u64 {
        self.session_ends_ms.min(self.revocation_ends_ms.unwrap_or(u64::MAX))
    }

    pub(crate) fn bytes(&self, id: &str) -> usize {
        profile_bytes(id, &self.profile)
            + self.target.len().max(self.current.assigned.len() + self.current.revoking.len()) * TARGET_BYTES
            + (self.offsets.len() + self.end_offsets.len()) * OFFSET_BYTES
    }
}

pub(crate) fn profile_bytes(id: &str, it: &Profile) -> usize {
    let tags = it.client_tags.iter().flat_map(|tag| [&tag.key, &tag.value]);
    let texts = tags.chain([&it.client_id, &it.process_id]).chain(&it.instance_id).chain(&it.rack_id);
    let texts = texts.chain(it.user_endpoint.as_ref().map(|endpoint| &endpoint.host));
    MEMBER_BYTES + id.len() + texts.map(|text| TEXT_BYTES + text.len()).sum::<usize>()
}
