//! An app counts as running only if it works, as it is declared now.

use anyhow::{Result, ensure};
use thermidor_tests::homes::apps::{
    APP_PATIENCE_S, declare_apps, eventually, form_patient_with_examples, in_part, wait_until_whole,
    write_project_file,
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
        let apply = salon
            .thermidor_command(&["apply", "--yes", &salon.dir().join("home.yaml").to_string_lossy()], 300)?;
        let ended = std::process::Command::new("python3")
            .args(["-c", "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) != 0)"])
            .arg(apply.get_program())
            .args(apply.get_args())
            .envs(apply.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .output()?;
        let said = String::from_utf8_lossy(&ended.stdout);
        ensure!(
            said.contains("Applied.")
                && [ended.status.success(), said.contains("site is running")] == [works; 2],
            "{command}: {said}"
        );
    }
    Ok(())
}
