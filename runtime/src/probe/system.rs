//! Kernel, io_uring and limits.

use std::io;

use io_uring::{IoUring, opcode};

use super::{Finding, Status};
use crate::backend::Backend;
use crate::buffer::system_page_size;
use crate::uring::{DISABLE_VARIABLE, Feature, Features, has_required_features};

/// Locked memory that a shard's ring may need on kernels that charge it.
const MEMLOCK_MIN: u64 = 8 << 20;

/// Descriptors that a small broker needs: connections and log segments.
const NOFILE_MIN: u64 = 10_000;

pub(super) fn all(wanted: Option<Backend>) -> Vec<Finding> {
    // A seccomp filter may kill the process for trying io_uring.
    let (backend, ring) = match (wanted != Some(Backend::Epoll)).then(ring) {
        None => (Backend::Epoll, Finding::ok("io_uring", "not used: the backend is set to epoll")),
        Some(ring) if ring.status != Status::Fail => (Backend::IoUring, ring),
        Some(ring) if wanted.is_some() => (Backend::Epoll, ring),
        Some(Finding { name, detail, fix, .. }) => {
            (Backend::Epoll, Finding::warn(name, format!("{detail}; the broker falls back to epoll"), fix))
        }
    };
    let optional = match Features::disabled() {
        Ok(disabled) => optional_features(backend, Features::supported(backend), disabled),
        Err(error) => Finding::fail(OPTIONAL, error.to_string(), "correct or unset the variable"),
    };
    let memlock = (backend == Backend::IoUring).then(memlock);
    [kernel(), ring, optional].into_iter().chain(memlock).chain([nofile()]).collect()
}

/// Why io_uring cannot be used, if it cannot.
pub(crate) fn ring_refusal() -> Option<Finding> {
    Some(ring()).filter(|ring| ring.status == Status::Fail)
}

pub(crate) fn too_little_locked_memory() -> Finding {
    refused(&io::Error::from_raw_os_error(libc::ENOMEM))
}

/// The version decides nothing, because distributions backport features. The probes do.
fn kernel() -> Finding {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    Finding::ok("kernel", format!("{}, {} KiB pages", release.trim(), system_page_size() >> 10))
}

const OPTIONAL: &str = "optional kernel features";

fn optional_features(backend: Backend, supported: Features, disabled: Features) -> Finding {
    let probed = || Feature::ALL.into_iter().filter(|it| it.applies_to(backend) && !it.is_per_directory());
    let missing: Vec<_> = probed().filter(|feature| !supported.has(*feature)).collect();
    let absent = missing.iter().map(|feature| format!("{} (Linux {})", feature.name(), feature.since()));
    let off = Feature::ALL.into_iter().filter(|feature| disabled.has(*feature) && !missing.contains(feature));
    let unused: Vec<_> = absent.chain(off.map(|feature| format!("{} (disabled)", feature.name()))).collect();
    if unused.is_empty() {
        return Finding::ok(OPTIONAL, probed().map(Feature::name).collect::<Vec<_>>().join(", "));
    }
    let detail = format!("fallbacks are used for {}", unused.join(", "));
    if disabled != Features::default() {
        Finding::warn(OPTIONAL, detail, format!("unset {DISABLE_VARIABLE}"))
    } else if missing == [Feature::Cachestat] {
        Finding::ok(OPTIONAL, detail)
    } else {
        Finding::warn(OPTIONAL, detail, "use Linux 6.1 or newer for the lowest latency")
    }
}

fn ring() -> Finding {
    // A seccomp profile may allow io_uring_setup and refuse io_uring_enter.
    match IoUring::new(64).and_then(|ring| ring.submit().map(|_| ring)) {
        Ok(ring) if has_required_features(&ring) => opcodes(&ring),
        Ok(_) => Finding::fail("io_uring", "too old: it lacks EXT_ARG or NODROP", "use Linux 5.11 or newer"),
        Err(error) => refused(&error),
    }
}

/// Why there is no ring, and what to do.
fn refused(error: &io::Error) -> Finding {
    const NAME: &str = "io_uring";
    const SYSCTL: &str = "/proc/sys/kernel/io_uring_disabled";
    let disabled =
        std::fs::read_to_string(SYSCTL).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), 1 | 2) => Finding::fail(
            NAME,
            format!("disabled: kernel.io_uring_disabled is {disabled}"),
            "run `sysctl -w kernel.io_uring_disabled=0` as root",
        ),
        (Some(libc::EPERM | libc::EACCES), _) => Finding::fail(
            NAME,
            "refused by a security policy, most likely a container's seccomp profile",
            "use a seccomp profile that allows io_uring_setup, io_uring_enter and io_uring_register",
        ),
        (Some(libc::ENOSYS), _) => Finding::fail(
            NAME,
            "this kernel was built without it, or a container's seccomp profile hides it",
            "use Linux 5.11 or newer, built with CONFIG_IO_URING; in a container allow io_uring_setup, \
             io_uring_enter and io_uring_register",
        ),
        (Some(libc::ENOMEM), _) => Finding::fail(
            NAME,
            "not enough locked memory",
            format!("raise the limit to {} KiB: `ulimit -l`, or LimitMEMLOCK= in systemd", MEMLOCK_MIN >> 10),
        ),
        (Some(libc::EMFILE | libc::ENFILE), _) => {
            Finding::fail(NAME, "out of file descriptors", "raise the limit of open files: `ulimit -n`")
        }
        _ => Finding::fail(NAME, format!("cannot be set up: {error}"), "check the kernel log (`dmesg`)"),
    }
}

fn opcodes(ring: &IoUring) -> Finding {
    const NAME: &str = "io_uring";
    let needed = [
        ("READ", opcode::Read::CODE),
        ("WRITE", opcode::Write::CODE),
        ("WRITEV", opcode::Writev::CODE),
        ("FSYNC", opcode::Fsync::CODE),
        ("RECV", opcode::Recv::CODE),
        ("SEND", opcode::Send::CODE),
        ("SENDMSG", opcode::SendMsg::CODE),
        ("ACCEPT", opcode::Accept::CODE),
        ("CONNECT", opcode::Connect::CODE),
        ("POLL_ADD", opcode::PollAdd::CODE),
        ("ASYNC_CANCEL", opcode::AsyncCancel::CODE),
    ];
    let mut probe = io_uring::Probe::new();
    if let Err(error) = ring.submitter().register_probe(&mut probe) {
        // The directory locks need io_uring_register too.
        return refused(&error);
    }
    let missing: Vec<_> =
        needed.iter().filter(|(_, code)| !probe.is_supported(*code)).map(|(name, _)| *name).collect();
    if missing.is_empty() {
        Finding::ok(NAME, format!("all {} required operations are supported", needed.len()))
    } else {
        Finding::fail(NAME, format!("lacks {}", missing.join(", ")), "use Linux 5.11 or newer")
    }
}

/// The soft limit of a resource.
fn limit(resource: libc::__rlimit_resource_t) -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is valid for a write; on failure the limit stays zero.
    unsafe { libc::getrlimit(resource, &raw mut limit) };
    limit.rlim_cur
}

fn check_limit(name: &'static str, value: u64, wanted: u64, unit: &str, fix: &str) -> Finding {
    let shown = if value == libc::RLIM_INFINITY { "unlimited".to_owned() } else { format!("{value} {unit}") };
    if value >= wanted {
        Finding::ok(name, shown)
    } else {
        Finding::warn(name, format!("{shown}, less than {wanted}"), fix)
    }
}

fn memlock() -> Finding {
    let fix = "raise the limit: `ulimit -l`, LimitMEMLOCK= in systemd, or --ulimit memlock= in Docker";
    check_limit("locked memory", limit(libc::RLIMIT_MEMLOCK), MEMLOCK_MIN, "bytes", fix)
}

fn nofile() -> Finding {
    let fix = "raise the limit: `ulimit -n`, LimitNOFILE= in systemd, or --ulimit nofile= in Docker";
    check_limit("open files", limit(libc::RLIMIT_NOFILE), NOFILE_MIN, "descriptors", fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_disabled_features_are_named() {
        let (all, none) = (Features::from_iter(Feature::ALL), Features::default());
        let only = |feature| Features::from_iter([feature]);
        for (supported, disabled, status, words) in [
            (all, none, Status::Ok, "poll-first"),
            (all.without(only(Feature::Cachestat)), none, Status::Ok, "used for cachestat (Linux 6.5)"),
            (none, none, Status::Warn, "poll-first (Linux 5.19)"),
            (all, only(Feature::PollFirst), Status::Warn, "used for poll-first (disabled)"),
        ] {
            let finding = optional_features(Backend::IoUring, supported, disabled);
            assert!(finding.status == status && finding.detail.contains(words), "{finding}");
        }
    }

    #[test]
    fn a_refused_ring_is_explained() {
        for (code, word) in [
            (libc::EPERM, "seccomp"),
            (libc::ENOSYS, "CONFIG_IO_URING"),
            (libc::ENOMEM, "ulimit -l"),
            (libc::EMFILE, "ulimit -n"),
            (libc::EINVAL, "cannot be set up"),
        ] {
            let finding = refused(&io::Error::from_raw_os_error(code));
            assert_eq!(finding.status, Status::Fail);
            assert!(finding.to_string().contains(word), "{finding}");
        }
    }
}
