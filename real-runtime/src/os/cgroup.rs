//! The memory limit of the container.

use std::fs;
use std::path::Path;

/// The lowest memory limit of this process's control group and its ancestors, in bytes.
#[must_use]
pub fn container_memory() -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    lowest_limit(&read(Path::new("/proc/self/cgroup"))?, read)
}

/// A container may see its own group as the root, so the root counts as an ancestor.
fn lowest_limit(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[_]) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let dirs = Path::new(group.trim_start_matches('/')).ancestors();
        let paths = dirs.flat_map(|dir| {
            files
                .iter()
                .map(move |it| Path::new(root).join(dir).join(it))
        });
        paths
            .filter_map(|it| read(&it)?.trim().parse::<u64>().ok())
            .min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_up_to_the_root_applies_in_both_versions_of_cgroups() {
        let read = |path: &Path| {
            let text = match path.to_str()?.strip_prefix("/sys/fs/cgroup/")? {
                "pod/app/memory.max" => "max\n",
                "pod/app/memory.high" => "900\n",
                "pod/memory.max" => "500\n",
                "memory/memory.limit_in_bytes" => "700\n",
                _ => return None,
            };
            Some(text.to_owned())
        };
        assert_eq!(lowest_limit("0::/pod/app\n", read), Some(500));
        assert_eq!(
            lowest_limit("4:memory:/docker/1f\n1:cpu:/pod\n0::/\n", read),
            Some(700)
        );
        assert_eq!(lowest_limit("0::/other\n", read), None);
    }
}
