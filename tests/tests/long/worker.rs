//! Any image as filler.

use anyhow::{Result, ensure};
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::jobs::{hall, set_cold};

const WORKER: &str = r#"{ name: folding, image: "debian:trixie-slim", data: /fah, environment: { TOKEN: "secret:fah" },
    command: [ sh, -c, 'echo $$TOKEN $$(id -u) >/fah/seen; while :; do :; done', folding ] }"#;

#[test]
fn an_image_runs_on_each_cold_radiator_ends_with_its_daemon_and_is_removed() -> Result<()> {
    let names = ["salon", "bureau"];
    let home = Home::new(thermidor_tests::lab("worker", &names, &home_images())?, "salon");
    home.form()?;
    home.set_secret("fah", "sesame")?;

    let declare = |filler: &str| {
        home.apply(&format!("home: maison\nfiller: [ {filler} ]\nradiators:\n{}", names.map(hall).concat()))
    };
    let wait_for_worker = |name: &str, is_wanted: bool| {
        eventually(&format!("the worker of {name}"), || {
            let listed = home
                .lab
                .radiator(name)?
                .run("docker", &["ps", "-q", "--filter", "label=thermidor.filler"])?;
            ensure!(listed.lines().count() == usize::from(is_wanted));
            Ok(())
        })
    };

    // The worker runs only where heat is wanted.
    declare(WORKER)?;
    set_cold(&home, "bureau", true)?;
    let is_heating = |s: &thermidor_lab::home::Status| {
        s.member("bureau").and_then(|it| it.heat.as_ref()).is_some_and(|it| it.given.useful_work > 10.0)
    };
    home.wait(120, "useful heat", is_heating)?;
    wait_for_worker("salon", false)?;
    let bureau = home.lab.radiator("bureau")?;
    let data = bureau.paths()?.data.join("filler/folding");
    ensure!(std::fs::read_to_string(data.join("seen"))? == "sesame 5010\n");

    set_cold(&home, "salon", true)?;
    wait_for_worker("salon", true)?;

    // It ends and starts with the daemon.
    bureau.unit("run", |unit| unit.down9())?;
    wait_for_worker("bureau", false)?;
    bureau.unit("run", |unit| unit.up())?;
    wait_for_worker("bureau", true)?;

    // `status` points to the log of a worker that fails.
    declare(&WORKER.replace("[ sh,", "[ shh,"))?;
    set_cold(&home, "bureau", true)?;
    eventually("the hint at its log", || {
        ensure!(home.run_here(&["status"])?.contains("`docker logs thermidor-filler.maison.folding`"));
        let log = bureau.run("sh", &["-c", "docker logs thermidor-filler.maison.folding 2>&1"])?;
        ensure!(log.contains("shh"));
        Ok(())
    })?;

    // A removed worker leaves only its data.
    declare("load")?;
    names.iter().try_for_each(|name| wait_for_worker(name, false))?;
    eventually("its container to go", || {
        ensure!(bureau.run("docker", &["ps", "-aq"])?.trim().is_empty());
        Ok(())
    })?;
    ensure!(data.join("seen").exists(), "its data stays");
    Ok(home.lab.ensure_no_panic()?)
}
