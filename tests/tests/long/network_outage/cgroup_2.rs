//! The same outages with control groups of version 2, whose freezer works differently.

use super::{cut_during_a_backup, cut_for_3_40_and_180_seconds, shop, shut_down_during_a_cut};
use anyhow::{Result, ensure};
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::form_with_cgroup_2;
use thermidor_tests::homes::three_radiators::RADIATORS;

fn form(test: &str) -> Result<Home> {
    let home = form_with_cgroup_2(test, &RADIATORS)?;
    shop::declare(&home)?;
    let version = shop::settle(&home)?.run("docker", &["info", "--format", "{{.CgroupVersion}}"])?;
    ensure!(version.trim() == "2", "Docker uses version {version}");
    Ok(home)
}

#[test]
fn an_app_goes_on_after_cuts_of_3_40_and_180_seconds() -> Result<()> {
    cut_for_3_40_and_180_seconds(&form("cuts-2")?)
}

#[test]
fn a_cut_during_a_backup_or_a_shutdown_loses_nothing() -> Result<()> {
    let home = form("cut-backup-2")?;
    cut_during_a_backup(&home)?;
    shut_down_during_a_cut(home)
}
