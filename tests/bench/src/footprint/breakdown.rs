//! What a process's anonymous memory consists of, from `/proc/PID/smaps`.

use super::usage::field;
use anyhow::{Context, Result};
use std::fmt;

/// A larger inaccessible mapping is the reserve of a heap, not the guard page below a stack.
const GUARD_PAGE_MAX_KIB: u64 = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Breakdown {
    /// Written pages of the program and its libraries.
    relocated_kib: u64,
    heap_kib: u64,
    stacks_kib: u64,
}

impl Breakdown {
    pub fn of(pid: u32) -> Result<Self> {
        let path = format!("/proc/{pid}/smaps");
        Self::parse(&std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?)
    }

    fn parse(smaps: &str) -> Result<Self> {
        let lines: Vec<&str> = smaps.lines().collect();
        let mut sum = Self::default();
        let mut is_above_guard_page = false;
        for mapping in lines.split_inclusive(|line| line.starts_with("VmFlags:")) {
            let column = |at: usize| mapping[0].split_whitespace().nth(at);
            let fields = mapping.join("\n");
            let kib = field(&fields, "Anonymous")?;
            match column(5) {
                Some(name) if name.starts_with('/') => sum.relocated_kib += kib,
                name if name == Some("[stack]") || is_above_guard_page => sum.stacks_kib += kib,
                _ => sum.heap_kib += kib,
            }
            is_above_guard_page = column(1) == Some("---p") && field(&fields, "Size")? <= GUARD_PAGE_MAX_KIB;
        }
        Ok(sum)
    }
}

impl fmt::Display for Breakdown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let relocated = self.relocated_kib as f64 / 1024.0;
        let heap = self.heap_kib as f64 / 1024.0;
        let stacks = self.stacks_kib as f64 / 1024.0;
        write!(f, "{relocated:.2} relocated, {heap:.2} heap, {stacks:.2} stacks")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mappings_are_told_apart_by_their_names_and_guard_pages() {
        let mappings = [
            ("r--p", "/usr/bin/thermidor", 900, 1),
            ("rw-p", "[heap]", 132, 10),
            ("---p", "", 65_404, 0),
            ("rw-p", "", 132, 20),
            ("---p", "", 4, 0),
            ("rw-p", "", 2048, 200),
            ("rw-p", "[stack]", 132, 100),
        ];
        let smaps = mappings.map(|(access, name, size, written)| {
            format!("1-2 {access} 0 00:00 0  {name}\nSize: {size} kB\nAnonymous: {written} kB\nVmFlags: mr\n")
        });

        let expected = Breakdown { relocated_kib: 1, heap_kib: 30, stacks_kib: 300 };
        assert_eq!(Breakdown::parse(&smaps.concat()).unwrap(), expected);

        let own = Breakdown::of(std::process::id()).unwrap();
        assert!(own.relocated_kib > 0 && own.heap_kib > 0 && own.stacks_kib > 0, "{own:?}");
    }
}
