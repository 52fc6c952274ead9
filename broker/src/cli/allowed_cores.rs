//! Which cores the process may run on and which of them get a shard.

use std::fmt;

/// The online cores that this process may run on. Call it from a thread that is not pinned.
pub fn allowed_cores() -> Result<Vec<usize>, String> {
    runtime::allowed_cores().map_err(|error| format!("cannot list the CPU cores: sched_getaffinity: {error}"))
}

/// The cores of a broker.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Cores {
    /// Those that run a shard each.
    pub list: Vec<usize>,
    /// How many the process could run on.
    pub allowed: usize,
    /// How many processors' time it may use up, if that is limited.
    pub processors: Option<f64>,
    /// Whether each shard stays on its core. Where a quota leaves some cores out, other processes with a quota of theirs
    /// would choose the same ones, so that the kernel has to find a place for each.
    pub is_pinned: bool,
}

impl Cores {
    /// The configured cores. Where none are configured, as many of the allowed ones as the process has `processors` for; it
    /// would be stopped again and again if more of them worked.
    ///
    /// # Errors
    /// One is configured that is not allowed.
    pub fn choose(configured: &[usize], allowed: &[usize], processors: Option<f64>) -> Result<Self, String> {
        if let Some(missing) = configured.iter().find(|core| !allowed.contains(core)) {
            return Err(format!("core {missing} is not among those this process may run on ({allowed:?})"));
        }
        let mut cores =
            Self { list: configured.to_vec(), allowed: allowed.len(), processors, is_pinned: true };
        if configured.is_empty() {
            let count = cores.usable();
            cores.list = allowed[..count].to_vec();
            cores.is_pinned = count == allowed.len();
        }
        Ok(cores)
    }

    /// How many cores the process can keep busy.
    pub(crate) fn usable(&self) -> usize {
        let enough = self.processors.unwrap_or(f64::INFINITY);
        (1..self.allowed).find(|count| *count as f64 >= enough).unwrap_or(self.allowed)
    }
}

impl fmt::Display for Cores {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.list.len();
        write!(formatter, "{count} {}", if count == 1 { "core" } else { "cores" })?;
        if self.is_pinned {
            write!(formatter, ": {}", ranges(&self.list))?;
        }
        write!(formatter, " (of {}", self.allowed)?;
        match self.processors {
            Some(quota) => write!(formatter, ", with a quota of {quota:.2})"),
            None => formatter.write_str(")"),
        }
    }
}

/// Ascending cores in the notation of `--cores`.
fn ranges(cores: &[usize]) -> String {
    let runs = cores.chunk_by(|left, right| left + 1 == *right);
    let text = |run: &[usize]| match run {
        [first, .., last] => format!("{first}-{last}"),
        [only] => only.to_string(),
        [] => String::new(),
    };
    runs.map(text).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_must_be_allowed() {
        for (configured, allowed, processors, expected) in [
            (&[][..], &[0, 2][..], None, Ok("2 cores: 0,2 (of 2)")),
            (&[2], &[0, 2], None, Ok("1 core: 2 (of 2)")),
            (&[1], &[0, 2], None, Err("core 1 is not among those this process may run on ([0, 2])")),
            (&[], &[0, 2, 4], Some(0.1), Ok("1 core (of 3, with a quota of 0.10)")),
            (&[], &[0, 2, 4], Some(1.0), Ok("1 core (of 3, with a quota of 1.00)")),
            (&[], &[0, 2, 4], Some(1.01), Ok("2 cores (of 3, with a quota of 1.01)")),
            (&[], &[0, 1, 2, 4], Some(8.0), Ok("4 cores: 0-2,4 (of 4, with a quota of 8.00)")),
            (&[2, 4], &[0, 2, 4], Some(0.5), Ok("2 cores: 2,4 (of 3, with a quota of 0.50)")),
        ] {
            let chosen = Cores::choose(configured, allowed, processors).map(|cores| cores.to_string());
            assert_eq!(chosen.as_deref().map_err(String::as_str), expected, "{configured:?} {processors:?}");
        }
    }
}
