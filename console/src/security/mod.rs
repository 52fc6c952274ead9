//! Users, ACLs, certificates, quotas and the audit log.

mod acls;
mod audit;
mod audit_search;
mod certificates;
mod denials;
mod explain;
mod quotas;
mod routes;
mod users;

use ::security::acl::{CLUSTER, Kind, Operation, ResourceType};
use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::audit_search::{AuditMatches, AuditSearch};
pub use self::certificates::Certificate;
pub use self::denials::Denial;
use crate::{Call, Reply, Result, Route};

pub(crate) const ROUTES: &[Route] = &[
    Route::get("security", summary),
    Route::get("security/users", users::list),
    Route::post("security/users", users::create),
    Route::put("security/users", users::set_password),
    Route::delete("security/users", users::delete),
    Route::get("security/acls", acls::list),
    Route::post("security/acls", acls::create),
    Route::delete("security/acls", acls::delete),
    Route::get("security/explain", explain::explain),
    Route::get("security/routes", routes::list),
    Route::get("security/denials", denials::list),
    Route::get("security/certificates", certificates::list),
    Route::get("security/quotas", quotas::list),
    Route::put("security/quotas", quotas::alter),
    Route::get("security/audit", audit::list),
];

const SUBJECT: &str = "security";

/// What one node is asked.
#[derive(Debug, Serialize, Deserialize)]
pub enum Question {
    /// The [`Certificate`]s of its listeners.
    Certificates,
    /// The names of the users in its settings.
    ConfiguredUsers,
    /// The latest [`Denial`]s that the user may see, each after its time.
    Denials,
    /// [`AuditMatches`], or nothing if it has no audit log.
    Audit(AuditSearch),
}

impl Question {
    /// The operation on the cluster that the user needs.
    #[must_use]
    pub const fn needs(&self) -> Option<Operation> {
        match self {
            Self::Denials => None,
            Self::Certificates => Some(Operation::Describe),
            // The audit log names every resource. A user with `Alter` could allow itself to see them anyway.
            Self::ConfiguredUsers | Self::Audit(_) => Some(Operation::Alter),
        }
    }

    /// Each node checks too, but each would also record the denial.
    fn authorize(&self, call: &Call<'_>) -> Result<()> {
        self.needs().map_or(Ok(()), |operation| require(call, operation))
    }
}

/// Whether the user may change ACLs, so that they can hide nothing from it.
pub(crate) fn is_administrator(call: &Call<'_>) -> bool {
    may(call, Operation::Alter)
}

fn may(call: &Call<'_>, operation: Operation) -> bool {
    call.may(operation, ResourceType::Cluster, CLUSTER)
}

fn require(call: &Call<'_>, operation: Operation) -> Result<()> {
    call.require(operation, ResourceType::Cluster, CLUSTER)
}

fn summary(call: &Call<'_>) -> Result<Reply> {
    let kinds = Kind::ALL.map(|(kind, name)| {
        let operations = Operation::VALUES.iter().filter(|it| kind.uses(**it)).map(|it| kind.spell(*it));
        json!({"kind": name, "operations": Vec::from_iter(operations)})
    });
    Reply::json(&json!({"authorizer": call.rules().authorizer.is_some(), "kinds": kinds}))
}
