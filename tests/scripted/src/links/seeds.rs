//! Runs a simulation over many seeds.

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, catch_unwind};

/// No seed may fail. The variables `NAME_SEEDS` and `NAME_LOG` select other seeds, and show the logs.
pub(crate) fn check_seeds(name: &str, usual: &str, run: fn(u64)) {
    if std::env::var_os(format!("{name}_LOG")).is_some() {
        let _set_before = tracing_subscriber::fmt().with_test_writer().without_time().try_init();
    }
    let chosen = std::env::var(format!("{name}_SEEDS")).unwrap_or_else(|_| usual.to_owned());
    let (first, end) = chosen.split_once("..").unwrap();
    let failed: Vec<u64> = (first.parse().unwrap()..end.parse().unwrap())
        .filter(|seed| catch_unwind(|| run(*seed)).is_err())
        .collect();
    assert_eq!(failed, [0; 0], "the seeds that fail");
}

/// One of 100 seeds must fail with the expected text. Returns the first that does.
pub(crate) fn check_noticed(mutant: &dyn Debug, expected: &str, run: impl Fn(u64) + RefUnwindSafe) -> u64 {
    let notices = |seed: &u64| {
        catch_unwind(|| run(*seed)).is_err_and(|it| {
            it.downcast_ref::<String>()
                .map(String::as_str)
                .or(it.downcast_ref::<&str>().copied())
                .is_some_and(|it| it.contains(expected))
        })
    };
    let seed = (0..100).find(notices).unwrap_or_else(|| panic!("{mutant:?} goes unnoticed"));
    println!("{mutant:?}: seed {seed}");
    seed
}
