//! The demo's step in which filler warms a room, and gives way to mail.

use super::steps::{Demo, RADIATORS, SERVICE, home_yaml, ms, title, usual_room};
use crate::client::load::DeliveryReport;
use crate::home::Status;
use anyhow::{Context, Result};
use std::time::{Duration, Instant};
use thermidor_model::heat::ByClass;

/// How many times faster than a real one the room is in this step.
const SPEED: u32 = 300;
/// The room's initial temperature. It is as cold outdoors, so only the radiator can warm the room.
const COLD_C: f64 = 18.5;
/// The lower end of the comfort band.
pub(super) const WARM_C: f64 = 19.5;

/// The radiator's power limit, which is less than one core of two.
const LIMIT_W: f64 = 100.0;
/// Less power than this does not count as work.
pub(super) const WORK_W: f64 = 10.0;
/// With this `move_gain_w` mail moves only when it is told to.
const NEVER_W: u32 = 20_000;

const FILLER: &str = "filler: [ load ]";

pub(super) const ONLY_IDLE: &str =
    "filler takes only idle processors, so run the demo while this machine is not busy";

pub(super) fn given(status: &Status, room: &str) -> ByClass {
    status.member(room).and_then(|m| m.heat.as_ref()).map(|heat| heat.given).unwrap_or_default()
}

pub(super) fn temperature_c(status: &Status, room: &str) -> f64 {
    status.member(room).and_then(|m| m.temperature_c).unwrap_or(f64::NAN)
}

impl Demo {
    pub(super) fn heat_by_filler(&mut self) -> Result<()> {
        title("A room without a service is cold: filler warms it, and gives way when mail moves in");
        let status = self.home.wait(30, "mail to run", |s| s.runs_on(SERVICE).is_some())?;
        let room = self.other_radiator(status.runs_on(SERVICE).context("mail runs")?)?;

        println!("    {FILLER}");
        self.home.apply(&format!("{}{FILLER}\n", self.with_cold_room(&room)))?;
        self.warm_up(&room)?;
        self.tap_on_page(&room)?;
        self.give_way(&room)?;

        self.home.run_here(&["target", &room, "auto"])?;
        self.home.apply(&self.yaml())?;
        let is_idle = |s: &Status| {
            RADIATORS
                .iter()
                .all(|r| s.member(r).is_some_and(|m| m.heat.is_some()) && given(s, r).plain_load < 1.0)
        };
        let ended = self.home.wait(30, "filler to end", is_idle);
        self.ledger.claim("without `filler:` no heat is made for its own sake", ended.is_ok(), "");
        Ok(())
    }

    /// Returns a home.yaml in which only `room` wants heat, since all radiators share this machine's cores.
    pub(super) fn with_cold_room(&self, room: &str) -> String {
        let cold = format!(
            "  {room}:\n    heats: room\n    power: 250\n    limit: {LIMIT_W}\n    sensor: {{ simulated: {{ start: {COLD_C}, \
             loss_w_per_k: 5, capacity_kj_per_k: 240, outdoor: {COLD_C}, speed: {SPEED} }} }}\n    comfort: {{ target: 20.0 }}\n"
        );
        ["radiators:\n", &cold].concat().lines().for_each(|line| println!("    {line}"));

        let rooms = RADIATORS.map(|name| if name == room { cold.clone() } else { usual_room(name, 10.0) });
        home_yaml(&self.home.lab.floating().to_string(), &rooms.concat(), NEVER_W)
    }

    fn warm_up(&mut self, room: &str) -> Result<()> {
        let began = Instant::now();
        let is_heating = |s: &Status| temperature_c(s, room) < WARM_C && given(s, room).plain_load > WORK_W;
        let cold = self.home.wait(60, "filler to heat the cold room", is_heating).context(ONLY_IDLE)?;
        self.home.run_here(&["radiator", "show", room])?;

        let warm = self.home.wait(120, "the room to be warm", |s| temperature_c(s, room) >= WARM_C);
        self.ledger.time("until filler has warmed the simulated room", ms(began));

        let observed = match &warm {
            Ok(warm) => format!(
                "{room} went from {:.1} to {:.1} °C",
                temperature_c(&cold, room),
                temperature_c(warm, room)
            ),
            Err(error) => format!("{ONLY_IDLE}: {error:#}"),
        };
        let by_filler = warm.is_ok_and(|s| s.runs_on(SERVICE) != Some(room));
        self.ledger.claim("filler warms a room in which no service runs", by_filler, observed);
        Ok(())
    }

    fn give_way(&mut self, room: &str) -> Result<()> {
        // The room wants more than the limit from now on, so only mail can make filler take less.
        self.home.run_here(&["target", room, "28"])?;
        self.home.run_here(&["move", SERVICE, room])?;
        self.home.wait(90, "mail to run in the warm room", |s| s.runs_on(SERVICE) == Some(room))?;

        let stream = self.smtp("beside-filler", &["--pause-ms", "20"])?;
        // The first measurement with mail's work sets the quota that the next one shows.
        std::thread::sleep(Duration::from_secs(2));
        let gives_way = |s: &Status| {
            let now = given(s, room);
            now.services > WORK_W && now.plain_load < (LIMIT_W - now.services).max(0.0) + WORK_W / 2.0
        };
        let shared = self.home.wait(60, "filler to give way", gives_way);
        let delivered: DeliveryReport = stream.stop()?;
        self.remember(&delivered);

        let observed = match &shared {
            Ok(status) => {
                let ByClass { services, plain_load, .. } = given(status, room);
                let accepted = delivered.acknowledged.len();
                format!(
                    "mail {services:.0} W, filler {plain_load:.0} W, limit {LIMIT_W} W; {accepted} messages accepted"
                )
            }
            Err(error) => format!("{error:#}"),
        };
        let held = shared.is_ok() && !delivered.acknowledged.is_empty() && delivered.refused.is_empty();
        self.ledger.claim("filler gives way to mail", held, observed);
        Ok(())
    }
}
