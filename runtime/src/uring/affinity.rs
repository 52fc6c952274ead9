//! The cores that a thread may run on.
//!
//! Only `sched_getaffinity` leaves out offline CPUs: `/proc/self/status` also lists hot-add slots and disabled SMT siblings.

use std::io;
use std::num::NonZero;
use std::sync::OnceLock;

use libc::c_ulong;

use super::fd::check;

const WORD_BITS: usize = c_ulong::BITS as usize;
/// The size of the C library's `cpu_set_t`. Masks are multiples of it.
const SET_BITS: usize = 1024;
/// Eight times as many CPUs as Linux supports.
const CORES_MAX: usize = 1 << 16;

/// The process's cores before its first thread was pinned.
static UNPINNED: OnceLock<Mask> = OnceLock::new();

/// The online cores that the calling thread may run on, in ascending order.
///
/// # Errors
/// The kernel refuses `sched_getaffinity`.
pub fn allowed_cores() -> io::Result<Vec<usize>> {
    Ok(Mask::current()?.cores().collect())
}

/// Keep the current thread on one core.
pub(crate) fn pin_to_core(core: usize) -> io::Result<()> {
    let mask = Mask::of_core(core)?;
    if let Ok(before) = Mask::current() {
        UNPINNED.get_or_init(|| before);
    }
    mask.apply()
}

/// Let the current thread run wherever the process may, even if a pinned thread started it.
pub(crate) fn unpin() {
    if let Some(mask) = UNPINNED.get() {
        // A thread that stays pinned is only slower.
        let _slower = mask.apply();
    }
}

/// How many cores the process may use, even if the current thread is pinned.
pub(super) fn cores() -> usize {
    // Cached, because `available_parallelism` reads the files of the control group.
    static WITHIN_QUOTA: OnceLock<usize> = OnceLock::new();
    if let Some(mask) = UNPINNED.get() {
        return mask.cores().count();
    }
    *WITHIN_QUOTA.get_or_init(|| {
        // The standard library ignores the affinity on machines with more than 1,024 CPUs.
        let allowed = Mask::current().map_or(usize::MAX, |mask| mask.cores().count());
        std::thread::available_parallelism().map_or(1, NonZero::get).min(allowed)
    })
}

/// A bit for each core, in the kernel's layout.
#[derive(Debug)]
struct Mask(Vec<c_ulong>);

impl Mask {
    fn of_core(core: usize) -> io::Result<Self> {
        if core >= CORES_MAX {
            return Err(io::Error::from_raw_os_error(libc::EINVAL));
        }
        let mut words = vec![0; (core + 1).next_multiple_of(SET_BITS) / WORD_BITS];
        words[core / WORD_BITS] = 1 << (core % WORD_BITS);
        Ok(Self(words))
    }

    fn current() -> io::Result<Self> {
        Self::read(|words| {
            // SAFETY: the slice is aligned as a `cpu_set_t` is, and valid for a write of the size that is given.
            check(unsafe { libc::sched_getaffinity(0, size_of_val(words), words.as_mut_ptr().cast()) })
                .map(drop)
        })
    }

    /// The kernel refuses a mask that is too small for all possible CPUs, and does not report the size that it needs.
    fn read(fill: impl Fn(&mut [c_ulong]) -> io::Result<()>) -> io::Result<Self> {
        let mut bits = SET_BITS;
        loop {
            let mut words = vec![0; bits / WORD_BITS];
            match fill(&mut words) {
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) && bits < CORES_MAX => bits *= 2,
                outcome => return outcome.map(|()| Self(words)),
            }
        }
    }

    fn apply(&self) -> io::Result<()> {
        let words = &self.0[..];
        // SAFETY: the slice is aligned as a `cpu_set_t` is, and valid for a read of the size that is given.
        check(unsafe { libc::sched_setaffinity(0, size_of_val(words), words.as_ptr().cast()) }).map(drop)
    }

    fn cores(&self) -> impl Iterator<Item = usize> {
        (0..self.0.len() * WORD_BITS).filter(|core| self.0[core / WORD_BITS] & (1 << (core % WORD_BITS)) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_can_be_pinned_to_each_allowed_core() {
        let allowed = allowed_cores().unwrap();
        assert!(!allowed.is_empty());
        for core in allowed {
            let pinned = std::thread::spawn(move || pin_to_core(core).and_then(|()| allowed_cores()));
            assert_eq!(pinned.join().unwrap().unwrap(), [core]);
        }
    }

    #[test]
    fn the_mask_grows_until_it_holds_all_possible_cpus() {
        let read = |possible: usize| {
            Mask::read(|words| {
                if words.len() * WORD_BITS < possible {
                    return Err(io::Error::from_raw_os_error(libc::EINVAL));
                }
                let last = Mask::of_core(possible - 1)?.0;
                words[..last.len()].copy_from_slice(&last);
                Ok(())
            })
        };
        for possible in [1, 64, 65, 1024, 1025, 8192] {
            assert_eq!(Vec::from_iter(read(possible).unwrap().cores()), [possible - 1]);
        }
        assert!(read(usize::MAX).is_err());
    }
}
