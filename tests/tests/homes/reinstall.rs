//! The program is removed from a radiator and installed again, without a reboot: its home goes on.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use thermidor_lab::client::record;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_lab::radiator::ENGINE;
use thermidor_tests::lab;

const HOME: &str = "home: maison\nradiators:\n  salon: { heats: room, power: 250 }\nservices:\n  record:\n    \
    image: thermidor/record:1\n    ports: [ \"7000:7000\" ]\n    volumes: [ \"record:/data\" ]\n    \
    stop_grace_period: 1s\nvolumes:\n  record: { size: 64m }\n";

#[test]
fn the_only_radiator_serves_again_after_a_purge() -> Result<()> {
    let mut home = Home::new(lab("reinstall", &["salon"], &home_images())?, "salon");
    home.create_and_apply("maison", "salon", HOME, "record")?;
    let salon = home.lab.radiator("salon")?;
    let to = (salon.address(), 7000).into();
    let wait_for_service = || {
        until(Duration::from_secs(60), "the service to answer", || {
            home.lab.as_client(|| record::list(to).ok())
        })
    };
    wait_for_service()?;

    // Remove the program as the package's scripts do.
    salon.unit("run", |unit| unit.down())??;
    home.run_here(&["system", "stop-services"])?;
    for name in ["ingress", "guard"] {
        salon.unit(name, |unit| unit.down())??;
    }
    ensure!(salon.run("docker", &["ps", "--all", "--quiet"])?.is_empty());
    std::fs::remove_dir_all(salon.paths()?.run)?;

    // The engine is slower than the volume: the old epoch has ended before a container can be created.
    salon.unit(ENGINE, |unit| unit.down())??;
    for name in ["guard", "ingress", "run"] {
        salon.unit(name, |unit| unit.up())?;
    }

    let is_down = || {
        Ok(home
            .run_here(&["status", "--wide"])
            .is_ok_and(|text| text.contains("record is down: salon: "))
            .then_some(()))
    };
    until(Duration::from_secs(60), "`status` to say why the service is down", is_down)?;

    salon.unit(ENGINE, |unit| unit.up())?;
    wait_for_service().with_context(|| home.run_here(&["status"]).unwrap_or_default())?;
    Ok(())
}
