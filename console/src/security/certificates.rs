//! The certificates that the listeners of all nodes have loaded.

use std::collections::{BTreeMap, BTreeSet};

use ::security::tls::CertificateInfo;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Question, SUBJECT};
use crate::{Call, Reply, Result};

/// A certificate, and where it is used.
#[derive(Debug, Serialize, Deserialize)]
pub struct Certificate {
    subject: String,
    issuer: String,
    hosts: Vec<String>,
    valid_from_ms: i64,
    expires_ms: i64,
    fingerprint: String,
    roles: BTreeSet<String>,
    listeners: BTreeSet<String>,
    nodes: BTreeSet<i32>,
}

impl Certificate {
    /// One use of a certificate.
    #[must_use]
    pub fn new(listener: &str, info: &CertificateInfo) -> Self {
        let CertificateInfo { role, subject, issuer, hosts, valid_unix_s, fingerprint, .. } = info.clone();
        Self {
            subject,
            issuer,
            hosts,
            valid_from_ms: valid_unix_s.0.saturating_mul(1_000),
            expires_ms: valid_unix_s.1.saturating_mul(1_000),
            fingerprint,
            roles: [role.to_owned()].into(),
            listeners: [listener.to_owned()].into(),
            nodes: BTreeSet::new(),
        }
    }
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    Question::Certificates.authorize(call)?;
    let (listing, mut all, mut unavailable) = (call.listing()?, BTreeMap::new(), Vec::new());
    for (node, answer) in call.ask_all::<Vec<Certificate>>(SUBJECT, &Question::Certificates)? {
        unavailable
            .extend(answer.as_ref().err().map(|error| json!({"node": node, "reason": error.to_string()})));
        for used in answer.into_iter().flatten() {
            let (roles, listeners) = (used.roles.clone(), used.listeners.clone());
            let merged = all.entry(used.fingerprint.clone()).or_insert(used);
            merged.roles.extend(roles);
            merged.listeners.extend(listeners);
            merged.nodes.insert(node);
        }
    }
    let is_chosen =
        |it: &Certificate| it.hosts.iter().chain([&it.subject, &it.issuer]).any(|text| listing.matches(text));
    let mut rows = Vec::from_iter(all.into_values().filter(is_chosen));
    listing.sort_by(
        &mut rows,
        &[
            ("expires_ms", |a, b| {
                (a.expires_ms, &a.subject, &a.nodes).cmp(&(b.expires_ms, &b.subject, &b.nodes))
            }),
            ("subject", |a, b| a.subject.cmp(&b.subject)),
        ],
    )?;
    let mut reply = json!(listing.page(rows));
    reply["unavailable"] = unavailable.into();
    Reply::json(&reply)
}
