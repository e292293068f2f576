//! The quotas of the sandboxes in which jobs run. The lanes themselves ask for work when they are given cores.

use super::feedback::{Appetite, Consumer};
use super::usage::CpuUsage;
use crate::shared::{Lane, LaneShare, SharedHeat};
use std::io;
use std::time::{Duration, Instant};
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_machine::filler_floors::Floor;

#[derive(Default)]
pub(super) struct JobLanes {
    pub shared: SharedHeat,
    usage: [CpuUsage; 3],
}

impl JobLanes {
    fn share(&self, lane: Lane) -> LaneShare {
        self.shared.lock().lanes[lane as usize].clone()
    }

    fn cpu_of(&self, lane: Lane) -> Option<Duration> {
        self.share(lane).group?.cpu_ns().ok().map(Duration::from_nanos)
    }

    /// Returns the processor time of all lanes since each was first measured.
    pub fn cpu(&self) -> Duration {
        let of = |lane| self.usage[lane as usize].total_with(self.cpu_of(lane));
        [Lane::Home, Lane::Friends, Lane::Anyway].into_iter().map(of).sum()
    }

    pub fn observe(&mut self, lane: Lane, cores: f64, now: Instant) -> Consumer {
        let cpu = self.cpu_of(lane);
        let is_busy = self.share(lane).is_busy;
        let usage = &mut self.usage[lane as usize];
        usage.record(cpu, now);
        let consumer = usage.consumer(LaneShare::FLOOR, cores);
        if is_busy { consumer } else { Consumer { floor: 0.0, appetite: Appetite::Sated, ..consumer } }
    }

    /// Applies a lane's quota. `given` has the fields that the thermostat sets.
    pub fn grant(&mut self, lane: Lane, given: LaneShare) -> io::Result<()> {
        let cores = given.cores.max(LaneShare::FLOOR);
        self.usage[lane as usize].granted = cores;
        {
            let share = &mut self.shared.lock().lanes[lane as usize];
            *share = LaneShare { group: share.group.take(), is_busy: share.is_busy, ..given };
        }

        let Some(group) = self.group(lane) else { return Ok(()) };
        group.idle_within(cores)
    }

    fn group(&self, lane: Lane) -> Option<CpuGroup> {
        self.share(lane).group.map(|group| CpuGroup::of_container(group.folder()))
    }

    /// Returns the floors of the busy lanes. Sandboxes end with the daemon, but not while it only hangs.
    pub fn floors(&self) -> impl Iterator<Item = Floor> {
        let busy =
            [Lane::Home, Lane::Friends, Lane::Anyway].into_iter().filter(|lane| self.share(*lane).is_busy);
        busy.filter_map(|lane| Some((self.group(lane)?.folder().to_owned(), LaneShare::FLOOR)))
    }
}
