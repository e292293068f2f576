//! Planned moves of mail beside its failovers, on an idle machine and on a busy one.

use super::greetings::Gap;
use super::plugs::{MAIL, PowerCutHome};
use super::profile;
use crate::figures::{Bound, Figure, quantile};
use crate::group::BenchEnvironment;
use crate::processes::busy_loops;
use crate::volumes::rounds::{compared, in_turn, rounds};
use anyhow::Result;

const BUSY_LOOPS_PER_CORE: usize = 2;

pub fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let mut home = PowerCutHome::form(environment, "bench-mail", &[MAIL])?;
    let mut figures = Vec::new();
    for (busy, pause, wait) in [
        (0, "mail_move_pause", "mail_move_wait"),
        (BUSY_LOOPS_PER_CORE, "mail_move_pause_busy", "mail_move_wait_busy"),
    ] {
        let mut moves = Vec::new();
        let mut cuts = Vec::new();
        for is_move in rounds()?.flat_map(|round| in_turn(round, [true, false])) {
            let kind = home.active()?.1;
            let from = home.gather(kind)?;
            let load = busy_loops(environment, busy)?;
            let (what, gaps, gap) = if is_move {
                ("move", &mut moves, home.move_first(&from)?)
            } else {
                ("power cut", &mut cuts, home.cut(&from)?[0])
            };
            environment.log(format!(
                "{what}: pause {:.2} s, longest wait {:.2} s",
                gap.seconds(),
                gap.longest_wait_s
            ));
            gaps.push(gap);

            drop(load);
            if !is_move {
                home.power_on(&from)?;
            }
        }

        environment.log(profile::describe(&home.log(), MAIL.name, &cuts));
        let pauses = |gaps: &[Gap]| Vec::from_iter(gaps.iter().map(Gap::seconds));
        let waits = |gaps: &[Gap]| Vec::from_iter(gaps.iter().map(|gap| gap.longest_wait_s));
        for (name, ours, theirs) in
            [(pause, pauses(&moves), pauses(&cuts)), (wait, waits(&moves), waits(&cuts))]
        {
            figures
                .push(compared(name, "s", &ours, "a failover", &theirs)?.with_goal(Bound::RatioAtMost(1.0)));
        }
        if busy == 0 {
            figures.push(Figure::new("mail_takeover_p50", "s", quantile(&pauses(&cuts), 0.5), pauses(&cuts)));
        }
    }
    Ok(figures)
}
