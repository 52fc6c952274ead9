//! Keeps a pinned shard's buffers on its NUMA node.
//!
//! The kernel allocates a page near the thread that touches it first. For the target of a read, that can be a helper thread on another node.

use std::cell::Cell;
use std::ptr::{NonNull, null_mut};

use libc::{c_uint, c_ulong};

const MPOL_DEFAULT: libc::c_int = 0;
const MPOL_PREFERRED: c_ulong = 1;

thread_local! {
    /// The bit of this thread's node, or 0 if its memory may be anywhere.
    static HOME: Cell<c_ulong> = const { Cell::new(0) };
}

/// Make the node of the current core the home of this thread's buffers, unless the operator has set a policy, as with `numactl`.
pub(super) fn stay_here() {
    let (mut node, none): (c_uint, *mut c_uint) = (0, null_mut());
    // SAFETY: `node` is valid for a write, and the other pointers may be null.
    let is_known = unsafe { libc::syscall(libc::SYS_getcpu, none, &raw mut node, none) } == 0;
    if is_known && policy(null_mut(), 0) == Some(MPOL_DEFAULT) {
        HOME.set(c_ulong::checked_shl(1, node).unwrap_or(0));
    }
}

/// Prefer this thread's home for a new mapping. The kernel uses other nodes when that one is full.
pub(crate) fn place(start: NonNull<u8>, size: usize) {
    let (nodes, bits) = (HOME.get(), c_ulong::from(c_ulong::BITS) + 1);
    if nodes != 0 {
        // SAFETY: `nodes` is valid for a read of `bits - 1` bits. The call changes no content, and its failure costs only speed.
        unsafe {
            libc::syscall(
                libc::SYS_mbind,
                start.as_ptr(),
                size,
                MPOL_PREFERRED,
                &raw const nodes,
                bits,
                0_usize,
            )
        };
    }
}

/// `None` without NUMA support, or if a seccomp filter refuses the call.
fn policy(address: *mut u8, flags: c_ulong) -> Option<libc::c_int> {
    let (mut mode, none): (libc::c_int, *mut c_ulong) = (0, null_mut());
    // SAFETY: `mode` is valid for a write, no mask is asked for, and the address is not dereferenced.
    let result =
        unsafe { libc::syscall(libc::SYS_get_mempolicy, &raw mut mode, none, 0_usize, address, flags) };
    (result == 0).then_some(mode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffer::BufferPool;

    const MPOL_F_ADDR: c_ulong = 2;

    #[test]
    fn only_a_pinned_thread_binds_its_buffers() {
        let is_supported = policy(null_mut(), 0) == Some(MPOL_DEFAULT);
        for is_pinned in [false, true] {
            let mode = std::thread::spawn(move || {
                if is_pinned {
                    crate::uring::pin_to_core(crate::allowed_cores().unwrap()[0]).unwrap();
                }
                let mut chunk = BufferPool::new(8 << 20).chunk(2 << 20).unwrap();
                chunk.append(&[1]);
                policy(chunk.slice(0..1).as_ptr().cast_mut(), MPOL_F_ADDR)
            });
            assert_eq!(mode.join().unwrap() == Some(1), is_pinned && is_supported);
        }
    }
}
