//! `millrace doctor`: checks the machine and the place of the data, and says what to do about each finding. It runs the
//! same preflight as `serve`, and adds `runtime`'s probes and a trial start of the shards.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use runtime::probe::{self, Finding, Status};

use super::preflight::Preflight;
use super::serve_args::ServeArgs;
use super::{place_checks, trial_start};
use crate::config::BrokerConfig;
use crate::config::remote::RemoteStorage;
use crate::logging;

/// All findings; `Display` is the text for people.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// In the order of the checks.
    pub findings: Vec<Finding>,
}

impl Report {
    /// 1 when something keeps the broker from running, else 0.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        u8::from(self.findings.iter().any(|finding| finding.status == Status::Fail))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for finding in &self.findings {
            writeln!(formatter, "{finding}")?;
        }
        formatter.write_str(match self.findings.iter().map(|finding| finding.status).max() {
            Some(Status::Fail) => "Millrace cannot run here until the failed checks are fixed.\n",
            Some(Status::Warn) => "Millrace can run here. See the warnings above.\n",
            Some(Status::Ok) | None => "All checks passed.\n",
        })
    }
}

/// Examine this machine and what a start with these options would use. Write small temporary files to where the data is
/// or will be and leaves nothing behind.
#[must_use]
#[inline] // As `serve`.
pub fn diagnose(args: &ServeArgs) -> Report {
    let checked = args.settings().check();
    let mut findings = probe::machine_for(checked.as_ref().ok().and_then(|config| config.io_backend()));
    if let Err(mistake) = logging::check(args.log_level.as_deref(), std::env::var("RUST_LOG").ok().as_deref())
    {
        findings.push(Finding::fail("log level", mistake, "correct it, or leave it out"));
    }
    let config = match checked {
        Ok(config) => config,
        Err(mistakes) => {
            let fix = "`millrace config KEY` explains a setting";
            findings
                .extend(mistakes.iter().map(|mistake| Finding::fail("settings", mistake.to_string(), fix)));
            return Report { findings };
        }
    };
    let (joins, is_running) = (!args.join.is_empty(), place_checks::is_locked(config.metadata_log_dir()));
    let preflight = Preflight::run(config.clone(), joins, is_running);
    findings.extend(preflight.findings);
    let config = preflight.prepared.as_ref().map_or(&config, |prepared| &prepared.plan.config);
    findings.extend(config.security().describe().map(|listener| Finding::ok("listener", listener)));
    findings.extend(of_directories(config, joins, is_running));
    findings.extend(preflight.prepared.iter().flat_map(trial_start::shards));
    findings.extend(config.remote().map(|it| of_bucket(it)));
    Report { findings }
}

fn of_bucket(remote: &RemoteStorage) -> Finding {
    let url = remote.location.url();
    match remote.start(1).map_err(anyhow::Error::from).and_then(|client| Ok(client.probe()?)) {
        Ok(()) => Finding::ok("bucket", format!("{url} can be written, read, listed and deleted from")),
        Err(error) => Finding::fail(
            "bucket",
            format!("{url}: {error}"),
            "check the URL, millrace.remote.option.* and the key's permissions",
        ),
    }
}

fn of_directories(config: &BrokerConfig, joins: bool, is_running: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for path in config.all_log_dirs() {
        findings.extend(of_directory(path, config.disk_reserve_bytes()));
        if path.is_dir() {
            findings.extend(place_checks::existing(path, is_running));
        }
        if !is_running && place_checks::is_locked(path) {
            let detail = format!("another broker uses {}", path.display());
            findings.push(Finding::fail("lock", detail, "give each broker directories of its own"));
        }
    }
    findings.extend(place_checks::together(config));
    findings.extend(trial_start::replicas_of_controller(config));
    if !is_running {
        findings.extend(trial_start::metadata(config, joins));
        findings.extend(trial_start::recovery(config));
    }
    findings
}

fn of_directory(data_dir: &Path, reserve_bytes: u64) -> Vec<Finding> {
    const NAME: &str = "data directory";
    let shown =
        |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string();
    match nearest_directory(data_dir) {
        Ok(place) => {
            let detail = if place == data_dir {
                shown(data_dir)
            } else {
                format!("{} does not exist yet; checked {} instead", shown(data_dir), shown(&place))
            };
            [Finding::ok(NAME, detail)].into_iter().chain(probe::directory(&place, reserve_bytes)).collect()
        }
        Err(problem) => vec![Finding::fail(NAME, problem, "choose a directory with --data-dir")],
    }
}

/// `path` itself, or the nearest part of it that exists: the broker creates the rest. An error where that is not a
/// directory.
pub(super) fn nearest_directory(path: &Path) -> Result<PathBuf, String> {
    for candidate in path.ancestors() {
        let candidate = if candidate.as_os_str().is_empty() { Path::new(".") } else { candidate };
        match fs::metadata(candidate) {
            Ok(metadata) if metadata.is_dir() => return Ok(candidate.to_owned()),
            Ok(_) => return Err(format!("{} is not a directory", candidate.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(format!("{}: {error}", candidate.display())),
        }
    }
    Err(format!("{} does not exist", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(status: Status) -> Finding {
        Finding { name: "thing", status, detail: "found".to_owned(), fix: "mend it".to_owned() }
    }

    #[test]
    fn the_worst_finding_decides() {
        for (statuses, exit_code, conclusion) in [
            (&[][..], 0, "checks passed"),
            (&[Status::Ok, Status::Ok], 0, "checks passed"),
            (&[Status::Ok, Status::Warn], 0, "See the warnings"),
            (&[Status::Fail, Status::Warn], 1, "cannot run"),
        ] {
            let report = Report { findings: statuses.iter().copied().map(finding).collect() };
            assert_eq!(report.exit_code(), exit_code, "{statuses:?}");
            let text = report.to_string();
            assert!(text.contains(conclusion), "{text}");
            assert_eq!(text.matches("mend it").count(), statuses.len(), "{text}");
        }
    }

    #[test]
    fn a_directory_that_does_not_exist_yet_is_examined_where_it_will_be() {
        let root = std::env::temp_dir().join(format!("millrace-doctor-test-{}", std::process::id()));
        fs::create_dir(&root).unwrap();
        fs::write(root.join("file"), b"").unwrap();
        let cases = [
            ("", None),
            ("new/deep", None),
            ("file", Some("is not a directory")),
            ("file/below", Some("Not a directory")),
        ];
        let found: Vec<_> =
            cases.iter().map(|(path, _)| Report { findings: of_directory(&root.join(path), 0) }).collect();
        let left: Vec<_> = fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        fs::remove_dir_all(&root).unwrap();
        for ((path, problem), report) in cases.iter().zip(found) {
            let found = report.findings.iter().find(|finding| finding.name == "data directory").unwrap();
            let expected = if problem.is_some() { Status::Fail } else { Status::Ok };
            assert_eq!(found.status, expected, "{path}: {report}");
            assert!(found.detail.contains(problem.unwrap_or("millrace-doctor-test")), "{path}: {report}");
        }
        assert_eq!(left, ["file"]);
    }
}
