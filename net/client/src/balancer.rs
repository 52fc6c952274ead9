//! The balancer of a Millrace cluster. Any broker takes these requests.

pub use balancer::{BrokerStatus, Goal, Mode, MoveStatus, State, Status};
use balancer::{MODE_SETTING, RESOURCE_TYPE};
use net::protocol::ErrorCode;

use crate::{Client, Error, Result};

const BROKER_RESOURCE: i8 = 4;

impl Client {
    /// The load of the brokers and the balancer's plan. `None` if the cluster has no balancer.
    ///
    /// # Errors
    /// The broker refuses, or cannot reach the active controller.
    pub fn balancer_status(&mut self) -> Result<Option<Status>> {
        let entries = match self.describe_configs(RESOURCE_TYPE, "") {
            Err(error) if error.is(ErrorCode::InvalidRequest) => return Ok(None),
            entries => entries?,
        };
        Status::from_entries(entries.iter().filter_map(|it| Some((it.name.as_str(), it.value.as_deref()?))))
            .map(Some)
            .map_err(|error| Error::Protocol(format!("the balancer's status cannot be read: {error}")))
    }

    /// Set the balancer's mode.
    ///
    /// # Errors
    /// The broker refuses.
    pub fn set_balancer_mode(&mut self, mode: Mode) -> Result<()> {
        self.alter_configs(BROKER_RESOURCE, "", &[(MODE_SETTING, Some(mode.name()))])
    }

    /// Start the plan with this [`Status::plan_id`].
    ///
    /// # Errors
    /// The broker refuses, for example because the plan is outdated.
    pub fn apply_balancer_plan(&mut self, plan_id: &str) -> Result<()> {
        self.alter_configs(RESOURCE_TYPE, "", &[("apply", Some(plan_id))])
    }
}
