//! The faults, drawn from a seed: one to three at a time. All kinds occur before any is repeated.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::fmt;
use std::ops::Range;

/// The most faults at a time. Each affects another radiator.
const AT_ONCE_MAX: usize = 3;
/// Faults that overlap take away the vote or the copy of the mail from so many radiators at most. So a majority and two
/// good copies stay.
const TAKEN_MAX: usize = 1;
/// How long after the first fault the others begin at the latest.
const START_DELAY_MAX_MS: u64 = 3_000;
const FIVE_YEARS_H: i64 = 5 * 365 * 24;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Process {
    Daemon,
    Guard,
    Ingress,
    /// The volume's process.
    Volume,
    /// The container engine.
    Engine,
    /// The container's first process.
    Container,
    /// Postfix's master process in the container.
    Postfix,
    /// Dovecot's master process in the container.
    Dovecot,
    /// All of these at once, except the engine.
    All,
}

/// The affected radiator, by its role when the first fault begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RadiatorRole {
    Active,
    Leader,
    /// A radiator on which mail does not run.
    Standby,
}

/// The direction of a network cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CutDirection {
    /// Both directions, also for clients.
    Both,
    /// The other radiators do not receive its packets.
    Mute,
    /// It does not receive the other radiators' packets.
    Deaf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    Kill(Process),
    /// A process is frozen.
    Stop(Process),
    /// A whole radiator is frozen for a moment.
    Freeze,
    /// A whole radiator is frozen for longer, as when a lid is closed.
    ClosedLid,
    /// A radiator is cut off.
    Cut(CutDirection),
    /// A radiator loses many of the packets that it sends, as with bad Wi-Fi.
    BadLine,
    /// A radiator loses its power. Data that the kernel had not written to the disk is lost.
    Unplug,
    /// All radiators lose their power at once.
    Blackout,
    /// All links go down at once, and return one by one.
    RebootSwitch,
    /// The container engine is stopped with its containers and started again, as for an upgrade.
    RestartEngine,
    /// The container engine hangs until the home has moved mail away from it.
    HungEngine,
    /// A radiator's disk is full.
    FullDisk,
    /// A radiator's disk has no room for more files.
    NoRoomForFiles,
    /// The router gives a radiator another address, and later the first one again.
    OtherAddress,
    /// A new router gives all radiators other addresses at once, and later the first ones again.
    NewRouter,
    /// A radiator's disk is copied, and put back to that state later.
    OlderDisk,
    /// Another program has a radiator's port for mail.
    TakenPort,
    /// Mail gets another name in home.yaml, and later the first one again.
    Rename,
    /// Mail is commented out in home.yaml, and in again later.
    CommentOut,
    /// Mail gets a second volume, which is later taken away and deleted.
    SecondVolume,
    /// A radiator's wall clock is ahead by so many hours.
    WrongClock(i64),
    /// A process has a folder of the mail's volume open while the mail has to leave that radiator.
    OpenFile,
    /// `thermidor service stop`, then `service start`.
    RestartService,
    /// `thermidor move` to that radiator.
    Move,
    /// `thermidor off`, then `on`.
    OffAndOn,
    /// A radiator is shut down, and then the next one that runs mail. The last loses its power, and returns after them.
    SummerByShutdowns,
    /// Like [`Self::SummerByShutdowns`], with plugs that are pulled as soon as the votes allow it.
    SummerByPlugs,
}

/// The kinds in one round of the deck.
const KINDS: [FaultKind; 42] = [
    FaultKind::Kill(Process::Daemon),
    FaultKind::Kill(Process::Guard),
    FaultKind::Kill(Process::Ingress),
    FaultKind::Kill(Process::Volume),
    FaultKind::Kill(Process::Engine),
    FaultKind::Kill(Process::Container),
    FaultKind::Kill(Process::Postfix),
    FaultKind::Kill(Process::Dovecot),
    FaultKind::Kill(Process::All),
    FaultKind::Stop(Process::Daemon),
    FaultKind::Stop(Process::Guard),
    FaultKind::Stop(Process::Ingress),
    FaultKind::Stop(Process::Volume),
    FaultKind::Stop(Process::Engine),
    FaultKind::Freeze,
    FaultKind::ClosedLid,
    FaultKind::Cut(CutDirection::Both),
    FaultKind::Cut(CutDirection::Mute),
    FaultKind::Cut(CutDirection::Deaf),
    FaultKind::BadLine,
    FaultKind::Unplug,
    FaultKind::Blackout,
    FaultKind::RebootSwitch,
    FaultKind::RestartEngine,
    FaultKind::FullDisk,
    FaultKind::NoRoomForFiles,
    FaultKind::OtherAddress,
    FaultKind::NewRouter,
    FaultKind::OlderDisk,
    FaultKind::TakenPort,
    FaultKind::Rename,
    FaultKind::CommentOut,
    FaultKind::SecondVolume,
    FaultKind::WrongClock(7),
    FaultKind::WrongClock(FIVE_YEARS_H),
    FaultKind::WrongClock(-FIVE_YEARS_H),
    FaultKind::OpenFile,
    FaultKind::RestartService,
    FaultKind::Move,
    FaultKind::OffAndOn,
    FaultKind::SummerByShutdowns,
    FaultKind::SummerByPlugs,
];

/// A hung engine takes over a minute, so only one of so many rounds has it, beginning with the first.
const HUNG_ENGINE_INTERVAL_ROUNDS: u64 = 5;

impl FaultKind {
    /// Returns the range of the fault's duration.
    fn lasts_ms(self) -> Range<u64> {
        match self {
            Self::Kill(_) | Self::Move | Self::HungEngine => 0..1,
            Self::Stop(Process::Engine) => 2_000..10_000,
            Self::NewRouter | Self::Rename | Self::OlderDisk | Self::TakenPort => 1_000..4_000,
            Self::CommentOut | Self::SecondVolume => 1_000..4_000,
            Self::Stop(_) | Self::Freeze => 100..3_000,
            Self::Blackout => 500..2_000,
            Self::Unplug | Self::SummerByShutdowns | Self::SummerByPlugs => 500..4_000,
            Self::Cut(_) | Self::BadLine | Self::NoRoomForFiles => 500..8_000,
            Self::FullDisk | Self::WrongClock(_) | Self::OpenFile | Self::RestartService => 2_000..10_000,
            Self::ClosedLid | Self::RestartEngine | Self::OtherAddress | Self::OffAndOn => 3_000..20_000,
            Self::RebootSwitch => 3_000..15_000,
        }
    }

    /// Whether the fault happens to the whole home.
    pub fn affects_all(self) -> bool {
        self.taken() == 3
    }

    /// How many radiators have no vote or no current copy of the mail meanwhile.
    fn taken(self) -> usize {
        match self {
            // Nothing happens beside a change of home.yaml, since the other faults know mail by what is declared.
            Self::Blackout | Self::NewRouter | Self::Rename | Self::CommentOut | Self::SecondVolume => 3,
            Self::RebootSwitch | Self::SummerByShutdowns | Self::SummerByPlugs => 3,
            Self::Kill(process) | Self::Stop(process) => {
                usize::from(matches!(process, Process::Daemon | Process::Volume | Process::All))
            }
            Self::Freeze | Self::ClosedLid | Self::Cut(_) | Self::Unplug => 1,
            Self::FullDisk | Self::OtherAddress | Self::OpenFile | Self::OlderDisk => 1,
            Self::BadLine | Self::NoRoomForFiles | Self::HungEngine => 1,
            Self::RestartEngine | Self::WrongClock(_) | Self::RestartService => 0,
            Self::Move | Self::OffAndOn | Self::TakenPort => 0,
        }
    }

    fn roles(self) -> &'static [RadiatorRole] {
        use RadiatorRole::{Active, Leader, Standby};
        match self {
            Self::Kill(Process::Container | Process::Postfix | Process::Dovecot) | Self::OpenFile => {
                &[Active]
            }
            Self::HungEngine => &[Active],
            Self::Move => &[Standby],
            // The active one is chosen most often, since it has the most to lose.
            _ => &[Active, Active, Leader, Standby],
        }
    }

    /// The roles of the radiators that it may affect beside these faults; none if that would be too much for the home.
    fn roles_beside(self, others: &[Fault]) -> Vec<RadiatorRole> {
        let taken = others.iter().map(|other| other.kind.taken()).sum::<usize>() + self.taken();
        if !others.is_empty() && taken > TAKEN_MAX {
            return Vec::new();
        }
        let is_free = |role: &RadiatorRole| others.iter().all(|other| other.whose != *role);
        self.roles().iter().copied().filter(is_free).collect()
    }
}

/// Its name in logs and statistics.
impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Kill(process) => format!("kill {process:?}").to_lowercase(),
            Self::Stop(process) => format!("stop {process:?}").to_lowercase(),
            Self::Freeze => "freeze radiator".into(),
            Self::ClosedLid => "closed lid".into(),
            Self::Cut(direction) => format!("cut {direction:?}").to_lowercase(),
            Self::BadLine => "bad line".into(),
            Self::HungEngine => "hung engine".into(),
            Self::NoRoomForFiles => "no room for files".into(),
            Self::CommentOut => "comment out".into(),
            Self::SecondVolume => "second volume".into(),
            Self::Unplug => "unplug".into(),
            Self::Blackout => "blackout".into(),
            Self::RebootSwitch => "reboot switch".into(),
            Self::RestartEngine => "restart engine".into(),
            Self::FullDisk => "full disk".into(),
            Self::OtherAddress => "other address".into(),
            Self::NewRouter => "new router".into(),
            Self::OlderDisk => "older disk".into(),
            Self::TakenPort => "taken port".into(),
            Self::Rename => "rename".into(),
            Self::WrongClock(hours) => format!("clock {hours:+} h"),
            Self::OpenFile => "open file".into(),
            Self::RestartService => "restart service".into(),
            Self::Move => "move".into(),
            Self::OffAndOn => "off and on".into(),
            Self::SummerByShutdowns => "summer by shutdowns".into(),
            Self::SummerByPlugs => "summer by plugs".into(),
        };
        f.write_str(&name)
    }
}

/// A fault, which ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    pub kind: FaultKind,
    pub whose: RadiatorRole,
    /// How long after the first of the overlapping faults this one begins.
    pub after_ms: u64,
    pub lasts_ms: u64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:?}, {} ms)", self.kind, self.whose, self.lasts_ms)
    }
}

/// An endless series of faults, which depends only on the seed. Each item has the faults that overlap.
#[derive(Debug)]
pub struct Faults {
    rng: StdRng,
    deck: Vec<FaultKind>,
    rounds: u64,
}

impl Faults {
    pub fn from_seed(seed: u64) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), deck: Vec::new(), rounds: 0 }
    }
}

impl Iterator for Faults {
    type Item = Vec<Fault>;

    fn next(&mut self) -> Option<Vec<Fault>> {
        if self.deck.is_empty() {
            self.deck.extend(KINDS);
            if self.rounds.is_multiple_of(HUNG_ENGINE_INTERVAL_ROUNDS) {
                self.deck.push(FaultKind::HungEngine);
            }
            self.rounds += 1;
            self.deck.shuffle(&mut self.rng);
        }

        let mut drawn: Vec<Fault> = Vec::new();
        for _ in 0..self.rng.random_range(1..=AT_ONCE_MAX) {
            let fits = |(index, kind): (usize, &FaultKind)| {
                let roles = kind.roles_beside(&drawn);
                (!roles.is_empty()).then_some((index, roles))
            };
            let Some((index, roles)) = self.deck.iter().enumerate().rev().find_map(fits) else { break };

            let kind = self.deck.remove(index);
            let after_ms = if drawn.is_empty() { 0 } else { self.rng.random_range(0..START_DELAY_MAX_MS) };
            let whose = *roles.choose(&mut self.rng)?;
            drawn.push(Fault { kind, whose, after_ms, lasts_ms: self.rng.random_range(kind.lasts_ms()) });
        }
        Some(drawn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn one_seed_is_one_series_and_another_is_another() {
        let series = |seed| Faults::from_seed(seed).take(100).collect::<Vec<_>>();
        assert_eq!(series(7), series(7));
        assert_ne!(series(7), series(8));
    }

    #[test]
    fn every_kind_comes_before_any_comes_again() {
        let faults = Faults::from_seed(3).flatten().take(KINDS.len() + 1);
        let kinds: BTreeSet<String> = faults.map(|fault| fault.kind.to_string()).collect();
        assert_eq!(kinds.len(), KINDS.len() + 1, "{kinds:?}");
    }

    #[test]
    fn faults_that_overlap_leave_a_majority_with_good_copies() {
        let series: Vec<Vec<Fault>> = Faults::from_seed(5).take(1_000).collect();
        for faults in &series {
            let taken: usize = faults.iter().map(|fault| fault.kind.taken()).sum();
            assert!(taken <= TAKEN_MAX || faults.len() == 1, "{faults:?}");
            let roles: BTreeSet<RadiatorRole> = faults.iter().map(|fault| fault.whose).collect();
            assert_eq!(roles.len(), faults.len(), "each affects another radiator: {faults:?}");
        }

        for count in 1..=AT_ONCE_MAX {
            assert!(series.iter().any(|faults| faults.len() == count), "never {count} at a time");
        }
    }
}
