//! What `millrace repair` has found, as text and as JSON.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use model::Offset;
use serde::Serialize;
use storage::salvage::{Examined, FileDamage};

use crate::logging::Escaped;
use crate::metadata::{GROUP_TOPIC, TRANSACTION_TOPIC};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) dry_run: bool,
    pub(super) findings: Vec<Finding>,
    /// The directories with the files that have been replaced.
    pub(super) kept: Vec<PathBuf>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    /// Nothing is lost.
    #[default]
    Corrected,
    /// Something is lost, and the rest is usable.
    Salvaged,
    /// It is still damaged.
    Left,
}

/// The damage to one log or file.
#[derive(Debug, Default, Serialize)]
pub(super) struct Finding {
    /// A partition, or the path of a file.
    pub(super) subject: String,
    pub(super) outcome: Outcome,
    pub(super) lost_offsets: Vec<OffsetRange>,
    pub(super) queues: Vec<QueueLoss>,
    pub(super) groups: BTreeSet<String>,
    pub(super) details: Vec<String>,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct OffsetRange {
    pub(super) first: i64,
    pub(super) last: i64,
}

#[derive(Debug, Serialize)]
pub(super) struct QueueLoss {
    pub(super) vhost: String,
    pub(super) name: String,
    pub(super) lost_messages: u64,
}

impl Finding {
    pub(super) fn new(subject: String, outcome: Outcome, detail: &str) -> Self {
        Self { subject, outcome, details: vec![detail.to_owned()], ..Self::default() }
    }

    /// What the files of a log show. Records that had been deleted are no loss.
    pub(super) fn of(log: &Examined) -> Self {
        let mut finding = Self { subject: log.name.to_string(), ..Self::default() };
        let corrected =
            |offset: &Offset| format!("the batch at offset {offset} is restored from its checksum");
        finding.details.extend(log.corrected.iter().map(corrected));
        finding
            .details
            .extend(log.has_lost_identity().then(|| "partition.metadata is written again".to_owned()));
        let mut names = BTreeSet::new();
        for lost in log.lost.iter().filter(|lost| lost.offsets.end > log.offsets.start) {
            let (first, last) = (lost.offsets.start.max(log.offsets.start).0, lost.offsets.end.0 - 1);
            finding.outcome = Outcome::Salvaged;
            finding.lost_offsets.push(OffsetRange { first, last });
            names.extend(lost.keys.iter().filter_map(|key| name_in(key)));
            finding.details.extend(lost.open_transactions.iter().map(|producer| {
                format!(
                    "producer {producer} had an open transaction at offset {first}, and its end may be lost"
                )
            }));
        }
        let names: Vec<String> = names.into_iter().collect();
        let known = if names.is_empty() {
            String::new()
        } else {
            format!(", probably among them: {}", names.join(", "))
        };
        match &*log.name.topic {
            _ if finding.outcome != Outcome::Salvaged => {}
            GROUP_TOPIC => {
                finding
                    .details
                    .push(format!("groups of this partition may go back to an earlier commit{known}"));
                finding.groups.extend(names);
            }
            TRANSACTION_TOPIC => {
                finding.details.push(format!(
                    "transactional ids of this partition may go back to an earlier state{known}"
                ));
            }
            _ => {}
        }
        finding
    }

    pub(super) fn of_file(dir: &Path, damage: &FileDamage) -> Self {
        let (name, outcome, detail) = match damage {
            FileDamage::Corrected(name) => (name, Outcome::Corrected, "it is restored from its checksum"),
            FileDamage::JournalEntries(name) => (
                name,
                Outcome::Salvaged,
                "entries are lost; any partition in this directory may lack its last records before the crash, and reuse their offsets",
            ),
            FileDamage::JournalTarget(name) => {
                (name, Outcome::Salvaged, "the records before those in the journal are missing")
            }
            FileDamage::LogStarts(name) => {
                (name, Outcome::Salvaged, "it is damaged, and so is its copy; deleted records may come back")
            }
            FileDamage::Views(name) => (name, Outcome::Salvaged, "it is damaged, and so is its copy"),
            _ => return Self::new(dir.display().to_string(), Outcome::Salvaged, &format!("{damage:?}")),
        };
        Self::new(dir.join(name).display().to_string(), outcome, detail)
    }

    /// The same damage, when nothing is done about it.
    pub(super) fn left(self, advice: String) -> Self {
        Self {
            subject: self.subject,
            outcome: Outcome::Left,
            lost_offsets: self.lost_offsets,
            details: vec![advice],
            ..Self::default()
        }
    }
}

/// The group or the transactional id in a key of a coordinator. It is the first field after the record's type.
fn name_in(key: &[u8]) -> Option<String> {
    let ([_, _, high, low], rest) = key.split_first_chunk()?;
    String::from_utf8(rest.get(..u16::from_be_bytes([*high, *low]).into())?.to_vec()).ok()
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (outcome, state) = match self.outcome {
            Outcome::Corrected => ("corrected without a loss", "lost"),
            Outcome::Salvaged => ("salvaged", "lost"),
            Outcome::Left => ("left as it is", "damaged"),
        };
        writeln!(out, "{}: {outcome}", Escaped(&self.subject))?;
        for OffsetRange { first, last } in &self.lost_offsets {
            writeln!(out, "  {state}: offsets {first} to {last}")?;
        }
        for QueueLoss { vhost, name, lost_messages } in &self.queues {
            writeln!(
                out,
                "  lost: {lost_messages} of the messages of '{}' in vhost '{}'",
                Escaped(name),
                Escaped(vhost)
            )?;
        }
        self.details.iter().try_for_each(|detail| writeln!(out, "  {}", Escaped(detail)))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.findings.iter().try_for_each(|finding| write!(out, "{finding}"))?;
        for kept in &self.kept {
            writeln!(out, "The damaged files and the report are in {}.", Escaped(kept.display()))?;
        }
        match (self.findings.is_empty() && self.kept.is_empty(), self.dry_run) {
            (true, _) => writeln!(out, "No damage found."),
            (false, true) => writeln!(out, "This was a dry run: nothing has changed."),
            (false, false) => Ok(()),
        }
    }
}
