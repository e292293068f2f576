//! Uploads that PHP has not fsynced through twenty power cuts, and what `sync_writes` costs. Both print their figures.

use anyhow::{Context, Result};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_tests::homes::apps::{APP_PATIENCE_S, eventually, in_part};
use thermidor_tests::homes::uploads::{
    CutOutcome, PLAIN_APP, SYNC_APP, cut_power_under_uploads, declare_upload_apps, form_for_uploads,
    gather_upload_apps,
};

const CUTS: usize = 20;
const SAMPLES: usize = 21;

#[test]
fn with_sync_writes_twenty_power_cuts_lose_no_acknowledged_upload() -> Result<()> {
    let mut home = form_for_uploads("apps-uploads-cuts")?;
    declare_upload_apps(&home, "size: 1g", true)?;
    let (apps, mut totals) = ([PLAIN_APP, SYNC_APP], [CutOutcome::default(), CutOutcome::default()]);
    for round in 0..CUTS {
        let active = gather_upload_apps(&home)?;
        let outcomes = cut_power_under_uploads(&mut home, &active, apps, round)?;
        for (total, outcome) in totals.iter_mut().zip(outcomes) {
            total.acknowledged += outcome.acknowledged;
            total.lost.extend(outcome.lost);
        }
        assert!(totals[1].lost.is_empty(), "cut {round}, of {active}: {:?}", totals[1]);
        home.lab.radiator(&active)?.power_on()?;
    }
    for (app, CutOutcome { acknowledged, lost }) in apps.iter().zip(&totals) {
        let oldest = lost.iter().max().copied().unwrap_or_default();
        println!("{}: {} of {acknowledged} uploads lost, the oldest {oldest:.2?} old", app.name, lost.len());
    }
    assert!(!totals[0].lost.is_empty(), "these cuts lose nothing even by default, so they prove nothing");
    Ok(())
}

#[test]
fn the_cost_of_sync_writes_is_measured() -> Result<()> {
    let home = form_for_uploads("apps-uploads-cost")?;
    declare_upload_apps(&home, "size: 2g, profiles: database", true)?;
    let active = home.lab.radiator(&gather_upload_apps(&home)?)?.address();
    let apps = [PLAIN_APP, SYNC_APP];
    for (bytes, piece) in [(32 << 10, 32 << 10), (4 << 20, 4 << 20), (4 << 20, 8 << 10)] {
        let (body, mut times) = ("x".repeat(bytes), [Vec::new(), Vec::new()]);
        // In turn, so that both meet the same load of the machine.
        for sample in 0..SAMPLES {
            for (app, times) in apps.iter().zip(&mut times) {
                let (to, path) = (SocketAddr::from((active, app.port)), format!("{bytes}-{piece}-{sample}"));
                times.push(home.lab.as_client(|| {
                    let (began, limit) = (Instant::now(), Duration::from_secs(APP_PATIENCE_S));
                    app.upload(to, &format!("{path}?piece={piece}"), &body, limit).map(|()| began.elapsed())
                })??);
            }
        }
        let [plain, sync] = times.map(|mut times| *times.select_nth_unstable(SAMPLES / 2).1);
        println!("an upload of {bytes} bytes in writes of {piece}: {plain:.1?}, with sync_writes {sync:.1?}");
    }
    for app in apps {
        eventually("PostgreSQL", || in_part(&home, app.name, "db", "pg_isready"))?;
        in_part(&home, app.name, "db", "pgbench --initialize --quiet")?;
    }
    for app in apps.iter().cycle().take(6) {
        let said = in_part(&home, app.name, "db", "pgbench --client 4 --time 10")?;
        println!(
            "{}: {}",
            app.name,
            said.lines().find(|line| line.starts_with("tps")).context(said.clone())?
        );
    }
    Ok(())
}
