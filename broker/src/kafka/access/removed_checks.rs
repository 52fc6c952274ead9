//! Lets `tests/conformance/security/removed-checks` turn off one authorization check at a time.
//! Only builds with both the `mutants` feature and debug assertions have this module.
//!
//! If `PLANTED_ACL_CHECKS` names a file, each check that denies appends its name to it: the API, the resource type and the call site. A
//! request whose client id is that name passes the check.

use std::fs::File;
use std::io::Write;
use std::panic::Location;
use std::sync::LazyLock;

use runtime::Effects;
use security::acl::ResourceType;

use super::Access;

static DENIALS: LazyLock<Option<File>> = LazyLock::new(|| {
    let path = std::env::var_os("PLANTED_ACL_CHECKS")?;
    tracing::warn!("PLANTED_ACL_CHECKS is set, so any client can bypass the ACLs");
    Some(File::options().append(true).open(path).expect("the test has created the file"))
});

impl<E: Effects> Access<'_, E> {
    /// Whether the calling check, which has just denied something, is turned off for this request.
    #[track_caller]
    pub(super) fn is_removed(&self, resource_type: ResourceType) -> bool {
        let Some(mut denials) = DENIALS.as_ref() else { return false };
        let line = format!("{} {resource_type} {}\n", self.context.api_key.name(), Location::caller());
        denials.write_all(line.as_bytes()).expect("the test's file can be written");
        self.context.client_id.as_deref() == Some(line.trim_end())
    }
}
