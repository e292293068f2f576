//! An app counts as running only if it works, as it is declared now.

use anyhow::{Result, ensure};
use thermidor_tests::homes::apps::{
    declare_apps, eventually, form_patient_with_examples, in_part, wait_until_whole, write_project_file,
};
use thermidor_tests::homes::places::shell;

#[test]
fn apply_reports_on_the_new_containers_however_slowly_the_old_ones_stop() -> Result<()> {
    let home = form_patient_with_examples("apply-outcome", &["salon"])?;
    let write = |command| {
        let text = format!(
            "services: {{ web: {{ image: 'python:3.11-slim', restart: always, stop_grace_period: 15s, command: {command} }} }}"
        );
        write_project_file(&home, "site/compose.yaml", &text)
    };

    write("sleep infinity")?;
    declare_apps(&home, &["site: { compose: ./apps/site, size: 64m }"])?;
    wait_until_whole(&home, "site")?;

    let salon = home.lab.radiator("salon")?;
    for (command, works) in [("sleep infinty", false), ("sleep 1d", true)] {
        write(command)?;
        let ended = salon
            .command("python3")?
            .args(["-c", "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) != 0)"])
            .arg(thermidor_tests::program("thermidor")?)
            .args(["apply", "--yes"])
            .arg(salon.dir().join("home.yaml"))
            .output()?;

        let output = String::from_utf8_lossy(&ended.stdout);
        ensure!(
            output.contains("Applied.")
                && [ended.status.success(), output.contains("site is running")] == [works; 2],
            "{command}: {output}"
        );
    }
    Ok(())
}

#[test]
fn a_share_that_hangs_is_a_problem_and_one_that_is_mounted_again_restarts_the_app() -> Result<()> {
    let home = form_patient_with_examples("apps-nas", &["salon"])?;
    let salon = home.lab.radiator("salon")?;
    shell(salon, "mkdir -p /run/server /run/media/nas; echo reel >/run/server/film")?;
    let mount = || {
        shell(
            salon,
            "setsid rclone --config= mount --allow-other /run/server /run/media/nas >/run/rclone.log 2>&1 & \
             echo $!; until [ -e /run/media/nas/film ]; do sleep 0.1; done",
        )
    };
    let server = mount()?;

    write_project_file(
        &home,
        "films/compose.yaml",
        "services: { web: { image: 'python:3.11-slim', init: true, command: sleep 1d, volumes: [/run/media/nas:/films] } }",
    )?;
    declare_apps(&home, &["films: { compose: ./apps/films, size: 64m, host: [ /run/media/nas ] }"])?;
    wait_until_whole(&home, "films")?;

    let warns = |text: &str, is_so| {
        eventually(text, || {
            let output = home.run_here(&["status", "-o", "json"])?;
            ensure!(output.contains(text) == is_so, "{output}");
            Ok(())
        })
    };

    shell(salon, &format!("kill -STOP {server}"))?;
    warns("gets no answer from /run/media/nas", true)?;
    shell(salon, "umount --lazy --no-canonicalize /run/media/nas")?;
    warns("no file system mounted at /run/media/nas", true)?;
    ensure!(!home.run_here(&["events"])?.contains("restarts it"));

    mount()?;
    thermidor_tests::homes::output::await_output(&home, "salon", &["events"], "restarts it")?;
    ensure!(
        eventually("the film", || in_part(&home, "films", "web", "timeout -s KILL 5 cat /films/film"))?
            .trim()
            == "reel"
    );

    warns("device-missing", false)?;
    shell(salon, &format!("kill -KILL {server}"))?;
    ensure!(home.run_here(&["events"])?.matches("restarts it").count() == 1);
    Ok(())
}
