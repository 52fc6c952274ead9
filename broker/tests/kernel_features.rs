//! Proves that a real broker stores and serves records with each optional kernel feature disabled, and that `doctor` says so.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

const FEATURES: [&str; 8] = [
    "submit-all",
    "coop-taskrun",
    "defer-taskrun",
    "poll-first",
    "cachestat",
    "statx-alignment",
    "direct-io",
    "all",
];

/// A data directory that is removed when dropped.
struct DataDir(PathBuf);

impl DataDir {
    fn new(name: &str) -> Self {
        Self(Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("kernel-{}-{name}", std::process::id())))
    }

    /// `serve` or `doctor` for this directory.
    fn command(&self, verb: &str, disabled: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millrace"));
        command.env("MILLRACE_KERNEL_DISABLE", disabled).arg(verb).arg("--data-dir").arg(&self.0);
        command.args([
            "--listen",
            "127.0.0.1:0",
            "--admin-listen",
            "",
            "--set",
            "millrace.fetch.sealed=sendfile",
        ]);
        command
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        let _missing = fs::remove_dir_all(&self.0);
    }
}

/// A broker process that is killed when dropped.
struct Broker {
    process: Child,
    address: String,
}

impl Broker {
    fn start(data: &DataDir, disabled: &str) -> Self {
        let process = data.command("serve", disabled).stderr(Stdio::piped()).spawn().unwrap();
        let mut broker = Self { process, address: String::new() };
        let mut log = String::new();
        for line in BufReader::new(broker.process.stderr.as_mut().unwrap()).lines().map(Result::unwrap) {
            if let Some(address) = line.strip_prefix("  listening ") {
                broker.address = address.trim().to_owned();
                break;
            }
            log += &line;
        }
        assert!(!broker.address.is_empty(), "without {disabled}, the broker does not start: {log}");
        broker
    }

    /// Run `millrace topic ...` and return its output.
    fn topic(&self, arguments: &[&str], input: &str) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millrace"));
        command.arg("topic").args(arguments).args(["--bootstrap", &self.address]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let Output { status, stdout, .. } = child.wait_with_output().unwrap();
        assert!(status.success(), "topic {arguments:?}: {status}");
        String::from_utf8(stdout).unwrap()
    }

    /// Whether any of its files is open for direct I/O.
    fn uses_direct_io(&self) -> bool {
        const O_DIRECT: u32 = if cfg!(target_arch = "aarch64") { 0o200_000 } else { 0o40_000 };
        let descriptors = fs::read_dir(format!("/proc/{}/fdinfo", self.process.id())).unwrap();
        descriptors.filter_map(|entry| fs::read_to_string(entry.ok()?.path()).ok()).any(|info| {
            let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap();
            u32::from_str_radix(flags.trim(), 8).unwrap() & O_DIRECT != 0
        })
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[test]
fn records_survive_a_kill_without_each_feature() {
    let lines: String = (0..2_500).map(|number| format!("{number:0>999}\n")).collect();
    for disabled in FEATURES {
        let data = DataDir::new(disabled);
        let broker = Broker::start(&data, disabled);
        broker.topic(&["create", "t", "--partitions", "1", "--set", "segment.bytes=1048576"], "");
        broker.topic(&["produce", "t"], &lines);
        if ["direct-io", "all"].contains(&disabled) {
            assert!(!broker.uses_direct_io(), "storage ignores the result of the probe");
        }
        drop(broker);
        let consumed = Broker::start(&data, disabled).topic(&["consume", "t"], "");
        assert!(consumed == lines, "without {disabled}: {} of {} bytes", consumed.len(), lines.len());
    }
}

#[test]
fn doctor_reports_fallbacks_and_a_typo_is_refused() {
    let data = DataDir::new("doctor");
    let run = |verb, disabled| {
        let Output { status, stdout, stderr } = data.command(verb, disabled).output().unwrap();
        (status.success(), String::from_utf8([stdout, stderr].concat()).unwrap())
    };
    let (_, report) = run("doctor", "poll-first,direct-io");
    assert!(report.contains("poll-first (") && report.contains("logs use the page cache"), "{report}");
    for verb in ["doctor", "serve"] {
        let (succeeded, output) = run(verb, "poll_first");
        assert!(!succeeded && output.contains("unknown feature \"poll_first\""), "{verb}: {output}");
    }
}
