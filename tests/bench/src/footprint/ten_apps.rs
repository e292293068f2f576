//! An idle home with ten apps, with all radiators on and with one unplugged, beside an earlier release.

use super::example_home::wait_until_healthy;
use super::idle::drop_from_cache;
use super::usage::{self, Usage};
use crate::figures::{Bound, Figure, quantile};
use crate::group::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::time::Duration;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, declare_apps, move_app, options_with_stand_ins, radiator_of, wait_for_address_at,
    wait_until_whole, write_project_file,
};
use thermidor_tests::homes::three_radiators::RADIATORS;

const APPS: u16 = 10;
const WINDOW: Duration = Duration::from_secs(10);
const WINDOWS: usize = 3;
const WINDOWS_UNPLUGGED: usize = 2;
/// By then standbys have started their network holders, and a silent radiator counts as gone.
const SETTLE_DELAY: Duration = Duration::from_secs(15);

/// One value for each window.
struct IdleSamples {
    wakeups: Vec<f64>,
    cpu: Vec<f64>,
    standby_mib: Vec<f64>,
    /// The leader's wake-ups with all radiators on, with one unplugged, and with that one also switched off.
    leader: [Vec<f64>; 3],
}

pub fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let (own, released) = environment.beside_release(sample)?;
    Ok(figures(&own, released.as_ref()))
}

fn figures(own: &IdleSamples, released: Option<&IdleSamples>) -> Vec<Figure> {
    let figure = |name, unit, samples: &[f64], baseline: Option<(&str, &Vec<f64>)>, ratio_max| {
        let figure = Figure::new(name, unit, quantile(samples, 0.5), samples.to_vec());
        let Some((other, samples)) = baseline else { return figure };
        figure
            .with_baseline(other, quantile(samples, 0.5), samples.clone())
            .with_goal(Bound::RatioAtMost(ratio_max))
    };

    let earlier = "the earlier release";
    let [on, unplugged, off] = &own.leader;
    vec![
        figure(
            "ten_apps_wakeups",
            "/s",
            &own.wakeups,
            released.map(|release| (earlier, &release.wakeups)),
            0.5,
        ),
        figure("ten_apps_cpu", "% of a core", &own.cpu, released.map(|release| (earlier, &release.cpu)), 0.5),
        figure(
            "ten_apps_standby_rss",
            "MiB",
            &own.standby_mib,
            released.map(|release| (earlier, &release.standby_mib)),
            1.0,
        ),
        figure("ten_apps_leader_unplugged", "/s", unplugged, Some(("all on", on)), 1.0),
        figure("ten_apps_leader_off", "/s", off, Some(("all on", on)), 1.0),
    ]
}

fn sample(environment: &BenchEnvironment) -> Result<IdleSamples> {
    let mut home = form(&environment.thermidor)?;
    let status = wait_until_healthy(&home)?;
    let leads = |name: &&str| status.leader.as_deref() == Some(*name);
    let stands_by = |name: &&str| !leads(name) && status.runs_on("app0") != Some(*name);
    let leader = RADIATORS.iter().position(leads).context("a radiator leads")?;
    let standby = RADIATORS.iter().position(stands_by).context("a radiator stands by")?;
    home.switch_to(RADIATORS[leader]);

    let watch = |case: &str, radiators: std::ops::Range<usize>, windows: usize| -> Result<Vec<Vec<Usage>>> {
        std::thread::sleep(SETTLE_DELAY);
        let radiators = &home.lab.radiators()[radiators];
        let all =
            (0..windows).map(|_| usage::watch(radiators, &usage::ALL, WINDOW)).collect::<Result<Vec<_>>>()?;
        for (radiator, usage) in radiators.iter().zip(&all[windows - 1]) {
            usage.log(environment, &format!("{case}, {}", radiator.name()));
        }

        let after = home.wait(APP_TIMEOUT_S, "the status", |status| status.quorum)?;
        let epochs =
            |status: &Status| status.services.iter().map(|service| service.epoch).collect::<Vec<_>>();
        let is_same = after.leader == status.leader && epochs(&after) == epochs(&status);
        ensure!(is_same, "the home was not at rest ({case}): an app has moved, or another radiator leads");
        Ok(all)
    };

    environment.log(format!("{} leads, and {} stands by", RADIATORS[leader], RADIATORS[standby]));
    let on = watch("all on", 0..RADIATORS.len(), WINDOWS)?;
    home.lab.radiators()[standby].power_off()?;
    let unplugged = watch("one unplugged", leader..leader + 1, WINDOWS_UNPLUGGED)?;
    home.run_here(&["off", RADIATORS[standby], "--yes"])?;
    let off = watch("one off", leader..leader + 1, WINDOWS_UNPLUGGED)?;

    let sums = |windows: &[Vec<Usage>], of: fn(&Usage) -> f64| -> Vec<f64> {
        windows.iter().map(|usages| usages.iter().map(of).sum::<f64>()).collect()
    };
    Ok(IdleSamples {
        wakeups: sums(&on, |usage| usage.wakeups_per_s),
        cpu: sums(&on, |usage| usage.cpu_percent),
        standby_mib: on.iter().map(|usages| usages[standby].memory_mib).collect(),
        leader: [
            on.iter().map(|usages| usages[leader].wakeups_per_s).collect(),
            sums(&unplugged, |usage| usage.wakeups_per_s),
            sums(&off, |usage| usage.wakeups_per_s),
        ],
    })
}

/// Forms a home whose apps all run on one radiator, so that none moves when a standby is unplugged.
fn form(program: &Path) -> Result<Home> {
    drop_from_cache(program).context("drop the program from the page cache")?;
    let options = Options { binary: program.to_owned(), ..options_with_stand_ins()? };
    let lab = Lab::new(&format!("ten-{}", std::process::id()), &RADIATORS, options)?;
    let home = Home::new(lab, RADIATORS[0]);
    home.form()?;

    let apps: Vec<String> = (0..APPS).map(|number| format!("app{number}")).collect();
    for (app, port) in apps.iter().zip(8000_u16..) {
        write_project_file(&home, &format!("{app}/compose.yaml"), &compose(port))?;
    }
    let entries: Vec<String> =
        apps.iter().map(|app| format!("{app}: {{ compose: ./apps/{app}, size: 64m }}")).collect();
    declare_apps(&home, &entries.iter().map(String::as_str).collect::<Vec<_>>())?;
    apps.iter().try_for_each(|app| wait_until_whole(&home, app))?;

    let active = radiator_of(&home, &apps[0])?.name();
    for app in &apps {
        move_app(&home, app, active)?;
        wait_until_whole(&home, app)?;
        // This replaces a new volume's first search for bit rot, which is slow.
        home.run_here(&["volume", "check", app])?;
    }
    wait_for_address_at(&home, &apps[0])?;
    Ok(home)
}

/// An app that only listens.
fn compose(port: u16) -> String {
    format!(
        r#"services:
  web:
    image: python:3.11-slim
    init: true
    command: python3 -m http.server 8000 --directory /data
    ports: [ "{port}:8000" ]
    volumes: [ "data:/data" ]
volumes:
  data:
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_home_is_compared_with_the_release_and_the_leader_with_itself() {
        let samples = |value: f64| IdleSamples {
            wakeups: vec![value],
            cpu: vec![value],
            standby_mib: vec![30.0],
            leader: [vec![4.0], vec![3.0], vec![value]],
        };
        let compared = figures(&samples(1.0), Some(&samples(2.0)));
        assert_eq!(
            compared.iter().filter_map(Figure::ratio).collect::<Vec<_>>(),
            [0.5, 0.5, 1.0, 0.75, 0.25]
        );
        let alone: Vec<&str> = figures(&samples(1.0), None).iter().map(|figure| figure.name).collect();
        assert_eq!(alone, super::super::GROUP.figures_named("ten_apps").unwrap());
    }
}
