//! The release kept what a service's image declares as `VOLUME` on each radiator apart.

use super::{ensure_upgraded, home_from_released_package};
use anyhow::{Result, ensure};
use thermidor_tests::homes::apps::{eventually, radiator_of, write_project_file};

const DOCKERFILE: &str = "FROM debian:trixie-slim\nVOLUME /db\nCMD [\"sleep\", \"infinity\"]\n";

#[test]
#[ignore = "needs a released package: make test TIER=upgrade"]
fn the_released_package_hands_over_the_volume_of_a_services_image() -> Result<()> {
    let packaged = home_from_released_package("released-volume")?;
    let home = &packaged.home;
    let in_db = |radiator: &str, script: &str| {
        let exec = ["exec", "thermidor.maison.db", "sh", "-ec", script];
        eventually(script, || Ok(home.lab.radiator(radiator)?.run("docker", &exec)?.trim().to_owned()))
    };
    let move_to = |radiator: &str| {
        eventually("the move", || {
            if radiator_of(home, "db")?.name() != radiator {
                home.run_here(&["move", "db", radiator])?;
            }
            Ok(())
        })
    };

    write_project_file(home, "db/Dockerfile", DOCKERFILE)?;
    home.apply(
        &packaged.yaml().replace("services:\n", "services:\n  db: { build: ./apps/db, init: true }\n"),
    )?;
    for (radiator, rows) in [("bureau", "older"), ("salon", "newest")] {
        move_to(radiator)?;
        in_db(radiator, &format!("echo {rows} > /db/rows"))?;
    }

    let (has_succeeded, text) = packaged.upgrade(&[&packaged.package("2")])?;
    ensure!(has_succeeded, "{text}");
    ensure_upgraded(&packaged)?;
    home.wait(180, "the data to be replicated", |status| {
        let volume = status.volumes.iter().find(|volume| volume.name == "db-unnamed");
        volume.is_some_and(|volume| volume.replicas.iter().filter(|replica| replica.in_sync).count() == 3)
    })?;
    assert_eq!(in_db("salon", "grep -q ' /db .*loop' /proc/1/mountinfo; cat /db/rows")?, "newest");

    move_to("bureau")?;
    assert_eq!(in_db("bureau", "cat /db/rows")?, "newest");
    let bureau = home.lab.radiator("bureau")?;
    let kept = format!("cat {}/layers/set-aside/db/*/files/db/rows", bureau.paths()?.data.display());
    assert_eq!(bureau.run("sh", &["-c", &kept])?.trim(), "older");
    eventually("a word about the older copy", || {
        let printed = String::from_utf8(bureau.thermidor(&["status"], 60)?.stdout)?;
        ensure!(printed.contains("/db/rows") && printed.contains("on bureau"), "{printed}");
        Ok(())
    })
}
