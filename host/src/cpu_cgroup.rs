//! The processor's quota and weight of a control group, in versions 1 and 2.

use crate::cgroup::{Hierarchy, Membership, children, is_app, is_container, is_gone};
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// The kernel's default period, which the engines keep.
const PERIOD_US: f64 = 100_000.0;
/// The kernel's smallest quota.
const QUOTA_MIN_US: f64 = 1000.0;
/// The kernel's longest period.
const PERIOD_MAX_US: f64 = 1_000_000.0;

/// A file of version 2 and its counterpart in version 1, each with a value.
type Setting<'a> = [(&'a str, &'a str); 2];

const USUAL: Setting = [("cpu.weight", "100"), ("cpu.shares", "1024")];
/// A twentieth of the usual weight, for kernels without idle groups. Like being idle, it also marks a group as
/// throttled for whoever finds it later.
const THROTTLED: Setting = [("cpu.weight", "5"), ("cpu.shares", "51")];
const LOWEST: Setting = [("cpu.weight", "1"), ("cpu.shares", "2")];
const IDLE: Setting = [("cpu.idle", "1"); 2];
const NOT_IDLE: Setting = [("cpu.idle", "0"); 2];
const UNLIMITED: Setting = [("cpu.max", "max 100000"), ("cpu.cfs_quota_us", "-1")];

/// A group in the hierarchy that has the `cpu` controller. Changing one that is gone is no error. A value is written
/// only if it differs, so repeating a change is cheap, and mends what systemd has reset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CpuGroup(PathBuf);

impl CpuGroup {
    pub fn at(folder: PathBuf) -> Self {
        Self(folder)
    }

    /// Finds a container's group from the group of one of its processes, in version 2's hierarchy or in the freezer's.
    pub fn of_container(folder: &Path) -> Self {
        let is_container_group =
            |group: &&Path| group.file_name().is_some_and(|name| is_container(&name.to_string_lossy()));
        // Podman puts the processes one level lower, where a weight has nothing to compete with.
        let group = folder.ancestors().find(is_container_group).unwrap_or(folder);
        match group.strip_prefix("/sys/fs/cgroup/freezer") {
            Ok(below) => Self(Path::new("/sys/fs/cgroup/cpu").join(below)),
            Err(_) => Self(group.to_owned()),
        }
    }

    /// Returns the group of this process, if it lies right below the root and its name begins with `name`. Otherwise
    /// the process moves into such a group, but only in version 1: in version 2 it would leave its unit.
    pub fn enter_top_level(name: &str) -> io::Result<Self> {
        let hierarchies = Hierarchy::all()?;
        if let Some(version_1) = hierarchies.iter().find(|hierarchy| hierarchy.has("cpu")) {
            let group = version_1.root.join(name);
            fs::create_dir_all(&group)?;
            fs::write(group.join("cgroup.procs"), "0")?;
            return Ok(Self(group));
        }

        let groups = Membership::parse_all(&fs::read_to_string("/proc/self/cgroup")?)?;
        let own = groups.iter().find(|own| own.is_version_2() && own.path.starts_with(name));
        match own.zip(hierarchies.iter().find(|hierarchy| hierarchy.is_version_2)) {
            Some((own, hierarchy)) => Ok(Self(hierarchy.root.join(&own.path))),
            None => Err(io::Error::other("it was not started in a unit of its own")),
        }
    }

    pub fn folder(&self) -> &Path {
        &self.0
    }

    /// Limits the group to `cores`, and lets its siblings go first. A low weight is not enough for that: a process
    /// that wakes would wait for the end of its time slice, and would not be sent to its core.
    pub fn throttle(&self, cores: f64) -> io::Result<()> {
        self.set(if self.can_be_idle() { IDLE } else { THROTTLED })?;
        self.limit(Some(cores))
    }

    pub fn is_throttled(&self) -> bool {
        THROTTLED.iter().chain(&IDLE).any(|(file, value)| self.has(file, value))
    }

    /// Undoes [`Self::throttle`], and leaves `cores` as the limit. Does nothing to a group that is not throttled.
    /// The group of an app or a service is left without a limit: it outlives its containers, which have their own.
    pub fn release(&self, cores: Option<f64>) -> io::Result<()> {
        if !self.is_throttled() {
            return Ok(());
        }

        self.limit(cores.filter(|_| !is_app(&self.0)))?;
        if self.can_be_idle() {
            self.set(NOT_IDLE)?;
        }
        self.set(USUAL)
    }

    /// Lets the group run only while its siblings don't. Before Linux 5.15, gives it the lowest weight.
    pub fn make_idle(&self) -> io::Result<()> {
        self.set(if self.can_be_idle() { IDLE } else { LOWEST })
    }

    /// In how many periods the group has used up its quota, or `None` if the kernel does not report that.
    pub fn throttled_periods(&self) -> Option<u64> {
        let counters = fs::read_to_string(self.0.join("cpu.stat")).ok()?;
        counters.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse().ok())
    }

    fn can_be_idle(&self) -> bool {
        self.0.join("cpu.idle").exists()
    }

    /// Makes the group idle, and limits it to `cores`.
    pub fn idle_within(&self, cores: f64) -> io::Result<()> {
        self.limit(Some(cores))?;
        self.make_idle()
    }

    /// Version 1 refuses a limit below that of a group in it. So a part with a higher one keeps its quota and gets a
    /// longer period, which anybody can undo without knowing its `cpus:`.
    fn limit(&self, cores: Option<f64>) -> io::Result<()> {
        let parts = self.limited_parts()?;
        let least_us = parts.iter().map(|(_, own_us)| (own_us * PERIOD_US / PERIOD_MAX_US).ceil());
        let least_us = least_us.fold(QUOTA_MIN_US, f64::max);
        let quota_us = cores.map(|cores| (cores * PERIOD_US).round().max(least_us));
        let period_us = |own_us: f64| {
            quota_us.map_or(PERIOD_US, |quota_us| (own_us * PERIOD_US / quota_us).ceil().max(PERIOD_US))
        };

        // Periods that grow are set before the quota, so that no part's limit is ever above the app's.
        for (part, own_us) in &parts {
            if part.read_number("cpu.cfs_period_us").is_some_and(|present_us| present_us < period_us(*own_us))
            {
                part.set_period(period_us(*own_us))?;
            }
        }

        self.set_quota(quota_us)?;
        parts.iter().try_for_each(|(part, own_us)| part.set_period(period_us(*own_us)))
    }

    /// Returns the parts of an app that have a quota in version 1, each with its quota in microseconds.
    fn limited_parts(&self) -> io::Result<Vec<(Self, f64)>> {
        let groups = if is_app(&self.0) { children(&self.0)? } else { Vec::new() };
        let limited = groups.into_iter().map(Self).filter_map(|part| {
            let own_us = part.read_number("cpu.cfs_quota_us").filter(|own_us| *own_us > 0.0)?;
            Some((part, own_us))
        });
        Ok(limited.collect())
    }

    fn read_number(&self, file: &str) -> Option<f64> {
        fs::read_to_string(self.0.join(file)).ok()?.trim().parse().ok()
    }

    fn set_period(&self, period_us: f64) -> io::Result<()> {
        let period_us = format!("{period_us:.0}");
        self.set([("cpu.cfs_period_us", period_us.as_str()); 2])
    }

    fn set_quota(&self, quota_us: Option<f64>) -> io::Result<()> {
        let Some(quota_us) = quota_us else { return self.set(UNLIMITED) };
        let quota_us = format!("{quota_us:.0}");
        let with_period = format!("{quota_us} {PERIOD_US}");
        self.set([("cpu.max", with_period.as_str()), ("cpu.cfs_quota_us", quota_us.as_str())])
    }

    fn has(&self, file: &str, value: &str) -> bool {
        fs::read_to_string(self.0.join(file)).is_ok_and(|text| text.trim() == value)
    }

    fn set(&self, setting: Setting<'_>) -> io::Result<()> {
        for (file, value) in setting {
            if self.has(file, value) {
                return Ok(());
            }
            let opened = OpenOptions::new().write(true).truncate(true).open(self.0.join(file));
            match opened.and_then(|mut file| file.write_all(value.as_bytes())) {
                Err(e) if is_gone(&e) => {}
                written => return written,
            }
        }

        if self.0.join("cgroup.procs").exists() {
            let message = "the kernel does not limit processor time by control group";
            return Err(io::Error::new(ErrorKind::Unsupported, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_containers_group_is_found_for_every_engine() {
        let id = "0123456789abcdef".repeat(4);
        for (folder, expected) in [
            ("freezer/docker/ID", "cpu/docker/ID"),
            ("system.slice/docker-ID.scope", "system.slice/docker-ID.scope"),
            ("machine.slice/libpod-ID.scope/container", "machine.slice/libpod-ID.scope"),
        ] {
            let path = |below: &str| Path::new("/sys/fs/cgroup").join(below.replace("ID", &id));
            assert_eq!(CpuGroup::of_container(&path(folder)).folder(), path(expected));
        }
    }

    #[test]
    fn only_a_throttled_group_is_released_in_both_versions() {
        for (files, [own, throttled, released]) in [
            (["cpu.max", "cpu.weight"], [["7 7", "100"], ["25000 100000", "5"], ["150000 100000", "100"]]),
            (["cpu.cfs_quota_us", "cpu.shares"], [["7", "1024"], ["25000", "51"], ["150000", "1024"]]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let read = || files.map(|file| fs::read_to_string(dir.path().join(file)).unwrap());
            for (file, value) in files.into_iter().zip(own) {
                fs::write(dir.path().join(file), value).unwrap();
            }

            let group = CpuGroup::at(dir.path().to_owned());
            group.release(None).unwrap();
            assert_eq!(read(), own);
            group.throttle(0.25).unwrap();
            assert_eq!(read(), throttled);
            group.release(Some(1.5)).unwrap();
            assert_eq!(read(), released);
        }
    }

    #[test]
    fn in_version_1_no_part_has_a_higher_limit_than_its_app() {
        let dir = tempfile::tempdir().unwrap();
        let app = dir.path().join(crate::cgroup::app_group(&"a".repeat(64), None, true));
        for (group, quota) in [("", "-1"), ("free", "-1"), ("large", "200000"), ("small", "25000")] {
            fs::create_dir_all(app.join(group)).unwrap();
            for (file, value) in
                [("cpu.cfs_quota_us", quota), ("cpu.cfs_period_us", "100000"), ("cpu.shares", "1024")]
            {
                fs::write(app.join(group).join(file), value).unwrap();
            }
        }

        let limits = || {
            ["", "free", "large", "small"].map(|group| {
                let read = |file: &str| fs::read_to_string(app.join(group).join(file)).unwrap();
                format!("{}/{}", read("cpu.cfs_quota_us"), read("cpu.cfs_period_us"))
            })
        };

        let own = limits();
        let group = CpuGroup::at(app.clone());
        group.throttle(0.1).unwrap();
        assert_eq!(limits(), ["20000/100000", "-1/100000", "200000/1000000", "25000/125000"]);
        group.throttle(0.3).unwrap();
        assert_eq!(limits(), ["30000/100000", "-1/100000", "200000/666667", "25000/100000"]);
        group.release(None).unwrap();
        assert_eq!(limits(), own);
    }

    #[test]
    fn a_throttled_group_is_idle_where_the_kernel_can_do_that() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["cpu.max", "cpu.weight", "cpu.idle"];
        let read = || files.map(|file| fs::read_to_string(dir.path().join(file)).unwrap());
        // An earlier version has throttled the group by its weight alone.
        for (file, value) in files.into_iter().zip(["7 7", "5", "0"]) {
            fs::write(dir.path().join(file), value).unwrap();
        }

        let group = CpuGroup::at(dir.path().to_owned());
        for weight in ["5", "100"] {
            group.throttle(0.25).unwrap();
            assert_eq!(read(), ["25000 100000", weight, "1"]);
            group.release(None).unwrap();
            assert_eq!(read(), ["max 100000", "100", "0"]);
        }
    }

    #[test]
    fn a_missing_controller_is_an_error_and_a_missing_group_is_none() {
        let dir = tempfile::tempdir().unwrap();
        CpuGroup::at(dir.path().join("gone")).throttle(1.0).unwrap();
        fs::write(dir.path().join("cgroup.procs"), "").unwrap();
        assert_eq!(
            CpuGroup::at(dir.path().to_owned()).throttle(1.0).unwrap_err().kind(),
            ErrorKind::Unsupported
        );
    }
}
