//! Tells whether another file system may be mounted inside a directory, without a system call for each of its entries.

use std::fs;
use std::path::Path;

/// False only if the kernel's mount table shows that nothing is mounted below `path`.
pub(super) fn may_have_mounts(path: &Path) -> bool {
    match (fs::canonicalize(path), fs::read_to_string("/proc/self/mountinfo")) {
        (Ok(path), Ok(table)) => may_be_in_table(&path, &table),
        _ => true,
    }
}

fn may_be_in_table(path: &Path, table: &str) -> bool {
    // The table escapes these characters.
    let is_plain = path.to_str().is_some_and(|text| !text.contains([' ', '\t', '\n', '\\']));
    let mut mount_points = table.lines().filter_map(|line| line.split(' ').nth(4)).map(Path::new);
    !is_plain || table.is_empty() || mount_points.any(|point| point != path && point.starts_with(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_below_the_directory_count() {
        let table = "20 1 254:0 / / rw - ext4 /dev/vda rw\n\
            21 20 254:16 / /data rw - xfs /dev/vdb rw\n\
            22 20 254:32 / /logs/orders-0 rw - xfs /dev/vdc rw\n\
            23 20 254:48 / /my\\040logs/orders-0 rw - xfs /dev/vdd rw\n";
        for (path, expected) in [("/data", false), ("/log", false), ("/logs", true), ("/my logs", true)] {
            assert_eq!(may_be_in_table(Path::new(path), table), expected, "{path}");
        }
        assert!(may_be_in_table(Path::new("/data"), ""));
    }

    #[test]
    fn the_real_table_is_understood() {
        assert!(may_have_mounts(Path::new("/")));
        assert!(!may_have_mounts(Path::new("/proc/self/fdinfo")));
    }
}
