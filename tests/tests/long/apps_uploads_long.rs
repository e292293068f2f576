//! What an app has confirmed without fsync, through power cuts and an error of its file system.

use anyhow::{Result, ensure};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use thermidor_lab::promise::ensure_kept;
use thermidor_tests::homes::apps::{declare_apps, eventually, radiator_of, request_page, wait_until_whole};
use thermidor_tests::homes::uploads::{
    CutOutcome, PLAIN_APP, PROXY_PORT, SITE, UNHELD_APP, Uploader, Way, cut_power_under_uploads,
    form_for_uploads, gather_upload_apps,
};

const WAYS: [Way; 4] = [Way::Direct, Way::Tunnel, Way::WebServer, Way::OtherAppsProxy];

/// One way at a time, because the round for one client would also save what another has been told.
#[test]
fn power_cuts_lose_nothing_that_was_confirmed_on_any_way_also_without_a_daemon() -> Result<()> {
    let mut home = form_for_uploads("apps-uploads-cuts")?;
    let proxy = format!("proxy: {{ compose: ./apps/proxy, ports: {{ 8000: {PROXY_PORT} }}, size: 64m }}");
    let plain = PLAIN_APP.entry("joined", &format!("size: 256m, web: {SITE}"));
    let unheld = UNHELD_APP.entry("uploads", "size: 256m, hold_replies: false");
    declare_apps(&home, &[&plain, &unheld, &proxy, "album: { folder: ./apps/album, size: 128m }"])?;

    let mut totals = [CutOutcome::default(), CutOutcome::default()];
    for (round, way) in WAYS.into_iter().chain(WAYS).enumerate() {
        for name in ["proxy", "album"] {
            wait_until_whole(&home, name)?;
        }
        let active = gather_upload_apps(&home)?;
        if round >= WAYS.len() {
            home.lab.radiator(&active)?.unit("run", |daemon| daemon.down9())?;
        }

        let uploaders = [
            Uploader { app: PLAIN_APP, way, stores: &["files", "mapped", "rows", "album"] },
            Uploader { app: UNHELD_APP, way: Way::Direct, stores: &["files", "mapped", "rows"] },
        ];
        let outcomes = cut_power_under_uploads(&mut home, &active, uploaders, round)?;
        for (total, outcome) in totals.iter_mut().zip(outcomes) {
            total.confirmed += outcome.confirmed;
            total.lost.extend(outcome.lost);
        }
        ensure_kept(totals[0].lost.is_empty(), || format!("cut {round}, {way:?}: {:?}", totals[0]))?;

        let radiator = home.lab.radiator(&active)?;
        radiator.power_on()?;
        radiator.unit("run", |daemon| daemon.up())?;
    }

    for (app, CutOutcome { confirmed, lost }) in [PLAIN_APP, UNHELD_APP].iter().zip(&totals) {
        println!("{}: {} paths are wrong after {confirmed} confirmed changes", app.name, lost.len());
    }
    assert!(
        !totals[1].lost.is_empty(),
        "these cuts lose nothing even without the hold, so they prove nothing"
    );
    Ok(())
}

#[test]
fn no_success_leaves_after_an_error_of_the_file_system() -> Result<()> {
    let home = form_for_uploads("apps-uploads-error")?;
    declare_apps(&home, &[&PLAIN_APP.entry("uploads", "size: 128m")])?;
    wait_until_whole(&home, PLAIN_APP.name)?;
    let active = radiator_of(&home, PLAIN_APP.name)?;
    let to = SocketAddr::from((active.address(), PLAIN_APP.port));
    // It writes nothing, so the app itself notices no error.
    let post = || home.lab.as_client(|| request_page(to, "/", Some("")));
    eventually("the app", || post()?)?;

    // It would stop the app and repair the volume, after which a success is right.
    active.unit("run", |daemon| daemon.down9())?;
    let device = active.paths()?.volume(PLAIN_APP.name).join("mnt").metadata()?.dev();
    let numbers = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let inject =
        format!("echo test > /sys/fs/ext4/$(basename $(readlink /sys/dev/block/{numbers}))/trigger_fs_error");
    active.run("sh", &["-ec", &inject])?;
    let answer = post()?;
    ensure!(answer.is_err(), "{answer:?}");
    Ok(())
}
