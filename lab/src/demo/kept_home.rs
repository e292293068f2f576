//! The home that `--keep` leaves running: the recovered radiator and three new ones, with warm and cold rooms.

use super::friends::{ALPES, FRIENDS, PLAINE};
use super::steps::{Demo, PASSWORD, RADIATORS, SECRET, SERVICE, SPEED, ms, title};
use crate::home::Status;
use anyhow::Result;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use thermidor_api::states::RadiatorState;

const NEW_RADIATORS: [&str; 3] = ["atelier", "cuisine", "mansarde"];
const OUTDOOR_C: f64 = 4.0;
/// Each radiator's power limit. 250 W stand for all processors of this machine, so filler leaves most of them alone.
const LIMIT_W: f64 = 40.0;

/// A simulated room.
struct Room {
    radiator: &'static str,
    title: &'static str,
    start_c: f64,
    /// The value of `comfort:` in home.yaml.
    comfort: &'static str,
    loss_w_per_k: f64,
    capacity_kj_per_k: f64,
    /// The power of a heater whose plug is the program `true`.
    element_w: Option<f64>,
}

const SMALL_ROOM: Room = Room {
    radiator: RADIATORS[0],
    title: "Living room",
    start_c: 20.9,
    comfort: "{ target: 21, schedule: { \"23:00-06:00\": 18 } }",
    loss_w_per_k: 1.5,
    capacity_kj_per_k: 400.0,
    element_w: None,
};

const ROOMS: [Room; 4] = [
    SMALL_ROOM,
    Room {
        radiator: NEW_RADIATORS[0],
        title: "Workshop",
        start_c: 14.5,
        comfort: "{ target: 20 }",
        loss_w_per_k: 18.0,
        capacity_kj_per_k: 2400.0,
        element_w: Some(400.0),
    },
    Room {
        radiator: NEW_RADIATORS[1],
        title: "Kitchen",
        start_c: 22.5,
        comfort: "{ target: 19 }",
        ..SMALL_ROOM
    },
    Room {
        radiator: NEW_RADIATORS[2],
        title: "Bedroom",
        start_c: 16.5,
        comfort: "{ target: 18 }",
        ..SMALL_ROOM
    },
];

impl Room {
    fn yaml(&self) -> String {
        let Self { radiator, start_c, comfort, loss_w_per_k, capacity_kj_per_k, .. } = self;
        let element = |watts| {
            format!(
                "    element: {{ power: {watts}, timer: true, command: {{ on: [\"true\", \"on\"], off: [\"true\", \"off\"] }} }}\n"
            )
        };
        format!(
            "  {radiator}:\n    heats: room\n    power: 250\n    limit: {LIMIT_W}\n    comfort: {comfort}\n    \
             sensor: {{ simulated: {{ start: {start_c}, loss_w_per_k: {loss_w_per_k}, capacity_kj_per_k: {capacity_kj_per_k}, \
             outdoor: {OUTDOOR_C}, speed: {SPEED} }} }}\n{}",
            self.element_w.map(element).unwrap_or_default()
        )
    }
}

fn yaml(address: Ipv4Addr) -> String {
    let rooms = ROOMS.map(|room| room.yaml()).concat();
    let titles = ROOMS.map(|room| format!("{}: {}", room.radiator, room.title)).join(", ");
    format!(
        "home: maison\naddress: {address}/24\nradiators:\n{rooms}\
         outdoor: {{ command: [ echo, \"{OUTDOOR_C}\" ] }}\nfiller: [ load ]\npage: {{ titles: {{ {titles} }} }}\n\
         services:\n  {SERVICE}:\n    recipe: mail\n    settings:\n      domain: maison.example\n      \
         accounts: {{ marie: {{ password: secret:{SECRET} }} }}\n    volumes: [ \"mail:/srv/mail\" ]\n    \
         backup: {{ every: 1h, to: [{ALPES}, {PLAINE}], drill: never }}\n\
         volumes:\n  mail: {{ size: 1g, replicas: 3, durability: 2 }}\n"
    )
}

impl Demo {
    /// Makes what the story leaves: a home of one radiator, with two friends.
    pub(super) fn found_without_story(&mut self) -> Result<()> {
        title("A radiator founds a home");
        self.home.form()?;
        self.home.set_secret(SECRET, PASSWORD)?;
        self.pair(RADIATORS[0])
    }

    /// Has both friends confirm the recovery. Until then they take no backup of the recovered home.
    pub(super) fn confirm_recovery(&self) -> Result<()> {
        title("Both friends confirm that the home was recovered");
        for (_, radiator) in FRIENDS {
            self.home.run_on(radiator, &["friend", "confirm", "maison", "--yes"])?;
        }
        // A vault reads its list of friends once a second.
        std::thread::sleep(Duration::from_secs(2));
        Ok(())
    }

    /// Lets the new radiators join, and gives each one a room.
    pub(super) fn furnish(&mut self) -> Result<()> {
        let current = self.home.current_radiator().to_owned();
        self.print_the_kit(&current)?;

        title("Three new radiators join, and the home gets warm and cold rooms");
        let began = Instant::now();
        // Their engines start in parallel.
        for name in NEW_RADIATORS {
            self.home.lab.add(name)?;
        }
        for name in NEW_RADIATORS {
            self.home.lab.radiator(name)?.engine_ready()?;
            self.home.join(name, &[])?;
            self.home.start_units(name, true)?;
            let is_on = |s: &Status| s.member(name).is_some_and(|m| m.state == RadiatorState::On);
            self.home.wait(60, &format!("{name} to be on"), is_on)?;
        }

        self.home.apply(&yaml(self.home.lab.floating()))?;
        println!(
            "  The rooms are simulated, {SPEED} times faster than real ones, and so are the weather and one room's heater.\n  \
             Filler really takes idle processors of this machine."
        );

        let is_ready = |s: &Status| {
            let has_room = |room: &Room| s.member(room.radiator).is_some_and(|m| m.temperature_c.is_some());
            let copies = ROOMS.iter().filter(|room| s.in_sync(room.radiator)).count();
            s.runs_on(SERVICE).is_some()
                && s.address_holder().is_some()
                && copies >= 3
                && ROOMS.iter().all(has_room)
        };
        self.home.wait(180, "four temperatures, and mail with three replicas", is_ready)?;

        // Until the first backup the page would show three warnings.
        self.home.run_here(&["backup", "run"])?;
        self.ledger
            .time("until the home has four radiators, and mail three replicas and a backup", ms(began));
        self.home.run_here(&["status"])?;
        self.ledger.claim("the home that keeps running has four rooms, and runs mail", true, "");
        Ok(())
    }
}
