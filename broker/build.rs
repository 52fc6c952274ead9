//! Adds `MILLRACE_COMMIT` to the version, if it is set. Packages set it. Reading git here would rebuild the broker after every commit.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=MILLRACE_COMMIT");
    let version = env::var("CARGO_PKG_VERSION").unwrap_or_default();
    let commit = env::var("MILLRACE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = commit.map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo::rustc-env=MILLRACE_VERSION={version}{commit}");
    // Packages name their debug symbols by the build id, which only some builds of GCC add by default.
    println!("cargo::rustc-link-arg-bins=-Wl,--build-id");
}
