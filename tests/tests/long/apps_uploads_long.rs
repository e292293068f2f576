//! What an app has confirmed without fsync, through power cuts and an error of its file system, and how many
//! flushes that takes.

use anyhow::{Result, ensure};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;
use thermidor_lab::promise::ensure_kept;
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, declare_apps, eventually, move_app, radiator_of, request_page, wait_until_whole,
};
use thermidor_tests::homes::three_radiators::RADIATORS;
use thermidor_tests::homes::uploads::{
    CutOutcome, PLAIN_APP, PROXY_PORT, SITE, UNHELD_APP, UploadApp, Uploader, Way, cut_power_under_uploads,
    disk_flushes, form_for_uploads, form_with_disks, gather_upload_apps,
};

const WAYS: [Way; 4] = [Way::Direct, Way::Tunnel, Way::WebServer, Way::OtherAppsProxy];

/// The ways are tested one at a time, because the flush for one client would also save what was confirmed to another.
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
    // This request writes nothing, so the app itself notices no error.
    let post = || home.lab.as_client(|| request_page(to, "/", Some("")));
    eventually("the app", || post()?)?;

    // The daemon would stop the app and repair the volume, after which a success is right.
    active.unit("run", |daemon| daemon.down9())?;
    let device = active.paths()?.volume(PLAIN_APP.name).join("mnt").metadata()?.dev();
    let numbers = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let inject =
        format!("echo test > /sys/fs/ext4/$(basename $(readlink /sys/dev/block/{numbers}))/trigger_fs_error");
    active.run("sh", &["-ec", &inject])?;

    let response = post()?;
    ensure!(response.is_err(), "{response:?}");
    Ok(())
}

#[test]
fn clients_share_flushes_and_a_large_upload_a_logged_download_or_a_plain_folder_needs_few() -> Result<()> {
    const REQUESTS: usize = 320;
    let [active, standby, _] = RADIATORS;
    let home = form_with_disks("apps-uploads-flushes", &thermidor_tests::program("thermidor")?)?;
    let local = UploadApp { name: "local", port: 8004 };
    let in_folder = local.entry("uploads", &format!("replication: none, place: {{ only: [ {active} ] }}"));
    declare_apps(&home, &[&PLAIN_APP.entry("uploads", "size: 512m"), &in_folder])?;
    move_app(&home, PLAIN_APP.name, active)?;
    wait_until_whole(&home, PLAIN_APP.name)?;

    let ip = home.lab.radiator(active)?.address();
    let upload = |app: UploadApp, name: usize, bytes: usize| {
        let timeout = Duration::from_secs(APP_TIMEOUT_S);
        app.upload((ip, app.port).into(), &format!("files/{name}"), &"x".repeat(bytes), timeout)
    };
    for app in [PLAIN_APP, local] {
        eventually("the app", || home.lab.as_client(|| upload(app, 0, 1))?)?;
    }

    // Counts the standby's flushes while the clients share the numbered requests.
    let flushes = |clients: usize, requests: usize, request: &(dyn Fn(usize) -> Result<()> + Sync)| {
        let before = disk_flushes(home.lab.radiator(standby)?)?;
        std::thread::scope(|scope| {
            let lab = &home.lab;
            let start = |first: usize| {
                scope
                    .spawn(move || lab.as_client(|| (first..requests).step_by(clients).try_for_each(request)))
            };
            let running: Vec<_> = (0..clients).map(start).collect();
            running.into_iter().try_for_each(|client| client.join().expect("the client ends")?)
        })?;
        anyhow::Ok(disk_flushes(home.lab.radiator(standby)?)? - before)
    };

    let download = |_: usize| request_page((ip, PLAIN_APP.port).into(), "/logged/65536", None).map(drop);
    let logged = flushes(1, REQUESTS, &download)?;
    let folder = flushes(1, REQUESTS, &|name| upload(local, name, 20_000))?;
    let alone = flushes(1, REQUESTS, &|name| upload(PLAIN_APP, name, 20_000))?;
    let together = flushes(16, REQUESTS, &|name| upload(PLAIN_APP, REQUESTS + name, 20_000))?;
    let large = flushes(1, 1, &|_| upload(PLAIN_APP, 2 * REQUESTS, 50_000_000))?;

    println!(
        "flushes for {REQUESTS} uploads: {alone} from one client, {together} from 16, {folder} to a folder"
    );
    println!("flushes for {REQUESTS} logged downloads: {logged}; for 50 MB: {large}");
    assert!(alone >= REQUESTS as u64, "each upload is flushed");
    assert!(together < alone / 2);
    assert!(logged < 100 && folder < 100 && large < 100);
    Ok(())
}
