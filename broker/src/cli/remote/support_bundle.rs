//! `millrace support-bundle`: writes what is needed to investigate a problem into a directory. It contains no secrets and no messages.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;
use clap::Args;
use client::cluster::Seen;
use serde_json::json;

use super::{Remote, cluster, note, print_json};
use crate::logging::{self, escape_json, without_secrets};

/// What each node is asked for, and the name of its file.
const PARTS: [(&str, &str); 3] =
    [("settings", "settings.txt"), ("metrics", "metrics.txt"), ("log", "log.txt")];

/// The arguments of `support-bundle`.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct SupportBundleArgs {
    /// The brokers to connect to
    #[command(flatten)]
    pub remote: Remote,
    /// The directory to create [default: millrace-support-TIME]
    #[arg(long, short, value_name = "DIR")]
    pub output: Option<PathBuf>,
}

impl SupportBundleArgs {
    /// Write the bundle. What cannot be collected is named in `missing.txt` and on standard error.
    pub(in crate::cli) fn run(&self) -> anyhow::Result<()> {
        let mut client = self.remote.connect()?;
        let seen = Seen::ask(&mut client)?;
        let now_s = client::brokers::unix_ms(SystemTime::now()) / 1_000;
        let dir = self.output.clone().unwrap_or_else(|| format!("millrace-support-{now_s}").into());
        DirBuilder::new()
            .mode(0o700)
            .create(&dir)
            .with_context(|| format!("cannot create {}", dir.display()))?;
        for (name, document) in cluster::documents(&mut client, &seen)? {
            write(&dir.join(name), &without_secrets(&escape_json(&format!("{document:#}\n"))))?;
        }
        let brokers = seen.cluster.brokers.iter().map(|broker| broker.broker_id);
        let mut missing = Vec::new();
        for node in BTreeSet::from_iter(brokers.chain(seen.quorum_members().map(|member| member.node))) {
            for (part, file) in PARTS {
                let reason = match client.support_data(node, part) {
                    Ok(Some(text)) => {
                        write(&dir.join(format!("node-{node}-{file}")), &text)?;
                        continue;
                    }
                    Ok(None) => format!("{} is Kafka or runs an older release", client.address()),
                    Err(error) => error.to_string(),
                };
                missing.push(format!("cannot collect from node {node}: {reason}"));
                break;
            }
        }
        missing.iter().for_each(note);
        if !missing.is_empty() {
            write(&dir.join("missing.txt"), &(missing.join("\n") + "\n"))?;
        }
        if self.remote.json {
            return print_json(&json!({"directory": dir.display().to_string(), "missing": missing}));
        }
        let advice = "It names topics, queues, users and addresses, so read it before you share it.";
        Ok(logging::print(&format!("Wrote {}. {advice}\n", dir.display()))?)
    }
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
