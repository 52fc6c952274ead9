//! What `doctor` asks of the data directories beyond what a start checks: their lock, their owner, and whether they share a disk.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use runtime::probe::Finding;
use storage::LOCK_PATIENCE;

use super::doctor::nearest_directory;
use crate::config::BrokerConfig;

/// Entries of the data directory whose owner is looked at.
const ENTRIES_MAX: usize = 10_000;

/// The pause before a lock that is held is tried again.
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// Whether another process holds the data directory. One that has ended may still do so for a moment, which is waited for as a
/// start does.
#[expect(clippy::disallowed_methods, reason = "a command's own thread waits, before there are shards")]
pub(super) fn is_locked(dir: &Path) -> bool {
    let Ok(file) = fs::File::open(dir.join(".lock")) else { return false };
    let deadline = Instant::now() + LOCK_PATIENCE;
    while matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)) {
        if Instant::now() >= deadline {
            return true;
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    false
}

/// What holds for the data that is there already.
pub(super) fn existing(dir: &Path, is_running: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    if is_running {
        findings.push(Finding::ok("lock", "a running broker uses this data directory"));
    }
    findings.extend(owner(dir));
    findings
}

/// What several log directories have in common that they should not.
pub(super) fn together(config: &BrokerConfig) -> Vec<Finding> {
    const NAME: &str = "log directories";
    let place = |path: &Path| {
        let metadata = fs::metadata(nearest_directory(path).ok()?).ok()?;
        Some((path.to_owned(), metadata.dev(), path.is_dir().then(|| metadata.ino())))
    };
    let places: Vec<_> = config.all_log_dirs().filter_map(place).collect();
    let mut findings = Vec::new();
    for (at, (path, device, inode)) in places.iter().enumerate() {
        let Some((first, _, other)) = places[..at].iter().find(|(_, other, _)| other == device) else {
            continue;
        };
        let (path, first) = (path.display(), first.display());
        findings.push(if inode.is_some() && inode == other {
            Finding::fail(
                NAME,
                format!("{path} is the same directory as {first}"),
                "list it only once in log.dirs",
            )
        } else {
            let detail = format!(
                "{path} is on the same file system as {first}: they share its free space and fail together"
            );
            Finding::warn(NAME, detail, "give each log directory a disk of its own, or use one directory")
        });
    }
    findings
}

fn owner(dir: &Path) -> Option<Finding> {
    const NAME: &str = "owner";
    let process = fs::metadata("/proc/self").ok()?.uid();
    let entries = fs::read_dir(dir).ok()?.filter_map(Result::ok).take(ENTRIES_MAX).map(|entry| entry.path());
    let foreign = entries.chain([dir.to_owned()]).find_map(|path| {
        let uid = fs::symlink_metadata(&path).ok()?.uid();
        (uid != process).then_some((path, uid))
    });
    let Some((path, uid)) = foreign else { return Some(Finding::ok(NAME, format!("user {process}"))) };
    let detail = format!("{} belongs to user {uid}, but this process runs as user {process}", path.display());
    let fix =
        format!("run the broker as the user that owns the data, or `chown -R {process} {}`", dir.display());
    // The superuser can write, but what it writes the former user cannot open.
    Some(if process == 0 { Finding::warn(NAME, detail, fix) } else { Finding::fail(NAME, detail, fix) })
}

#[cfg(test)]
mod tests {
    use runtime::probe::Status;

    use super::*;

    #[test]
    fn data_that_is_there_is_looked_at() {
        let dir = std::env::temp_dir().join(format!("millrace-place-checks-{}", std::process::id()));
        fs::create_dir_all(dir.join("orders-0")).unwrap();
        let process = fs::metadata("/proc/self").unwrap().uid();
        let owned = owner(&dir);
        if process == 0 {
            std::os::unix::fs::chown(dir.join("orders-0"), Some(1234), None).unwrap();
        }
        let foreign = owner(&dir);
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!(owned.map(|finding| finding.status), Some(Status::Ok));
        if process == 0 {
            let foreign = foreign.unwrap();
            assert!(
                foreign.status == Status::Warn && foreign.detail.contains("orders-0 belongs to user 1234"),
                "{foreign}"
            );
        }
    }

    #[test]
    fn directories_that_share_a_disk_are_told() {
        let dir = std::env::temp_dir().join(format!("millrace-place-together-{}", std::process::id()));
        fs::create_dir_all(dir.join("a")).unwrap();
        std::os::unix::fs::symlink(dir.join("a"), dir.join("link")).unwrap();
        let found = |names: &[&str]| {
            let dirs: Vec<_> = names.iter().map(|name| dir.join(name).display().to_string()).collect();
            let settings = [("log.dirs".to_owned(), dirs.join(","))].into();
            let findings = together(&BrokerConfig::from_static(settings).unwrap());
            findings.into_iter().map(|finding| finding.status).collect::<Vec<_>>()
        };
        let told = [&["a"][..], &["a", "not-there-yet"], &["a", "link"]].map(found);
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!(told, [vec![], vec![Status::Warn], vec![Status::Fail]]);
    }

    #[test]
    fn a_lock_that_is_held_is_seen() {
        let dir = std::env::temp_dir().join(format!("millrace-place-lock-{}", std::process::id()));
        fs::create_dir(&dir).unwrap();
        assert!(!is_locked(&dir));
        let lock = fs::File::create(dir.join(".lock")).unwrap();
        assert!(!is_locked(&dir));
        lock.lock().unwrap();
        assert!(is_locked(&dir));
        fs::remove_dir_all(&dir).unwrap();
    }
}
