//! How many files and sockets the process may have open.

use std::io;

use crate::uring::check;

/// Raise the limit of this process as far as it may without privileges; yield how many descriptors that are.
///
/// # Errors
/// What the kernel says; the limit is then as it was.
pub fn raise_descriptor_limit() -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is valid for a write.
    check(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) })?;
    if limit.rlim_cur < limit.rlim_max {
        limit.rlim_cur = limit.rlim_max;
        // SAFETY: the pointer is valid for a read.
        check(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) })?;
    }
    Ok(limit.rlim_cur)
}

/// Grow the kernel's table of descriptors to `count` entries of 8 bytes, if the limit allows it.
///
/// In a process with threads, each doubling of the table blocks the call that needs it for an RCU grace period.
pub fn reserve_descriptors(count: usize) {
    let Ok(last) = libc::c_int::try_from(count.saturating_sub(1)) else { return };
    // SAFETY: no memory is involved.
    if let Ok(copy) = check(unsafe { libc::fcntl(libc::STDERR_FILENO, libc::F_DUPFD_CLOEXEC, last) }) {
        // SAFETY: the descriptor was just opened, and nothing else has it.
        unsafe { libc::close(copy) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_grows_the_table() {
        reserve_descriptors(1000);
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap();
        assert!(size.trim().parse::<usize>().unwrap() >= 1000);
    }

    #[test]
    fn the_soft_limit_becomes_the_hard_one() {
        let raised = raise_descriptor_limit().expect("a process may raise its soft limit");
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: the pointer is valid for a write.
        check(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) })
            .expect("the limit can be read");
        assert_eq!((raised, limit.rlim_cur), (limit.rlim_max, limit.rlim_max));
    }
}
