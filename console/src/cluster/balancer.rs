//! The balancer's plan and mode.

use client::balancer::Mode;
use serde::Deserialize;
use serde_json::json;

use crate::{Call, Error, Reply, Result};

pub(super) fn show(call: &Call<'_>) -> Result<Reply> {
    let status = call.client()?.balancer_status()?;
    Reply::json(&status.ok_or_else(|| {
        Error::unavailable("the active controller runs a release without a balancer; finish the upgrade")
    })?)
}

pub(super) fn set_mode(call: &Call<'_>) -> Result<Reply> {
    #[derive(Deserialize)]
    struct Body {
        mode: Mode,
    }
    let Body { mode } = call.json()?;
    call.change(call.command("cluster balancer mode").arg(mode.name()), || {
        call.client()?.set_balancer_mode(mode)?;
        Ok(json!({}))
    })
}

pub(super) fn apply(call: &Call<'_>) -> Result<Reply> {
    #[derive(Deserialize)]
    struct Body {
        plan_id: String,
    }
    let Body { plan_id } = call.json()?;
    call.change(call.command("cluster balancer apply").option("--plan", &plan_id), || {
        call.client()?.apply_balancer_plan(&plan_id)?;
        Ok(json!({}))
    })
}
