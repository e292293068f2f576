//! A friend's home has two radiators, both with a replica of the vault. The one on which the vault is active loses its
//! power during an upload. The backup is still finished automatically, and contains everything that was acknowledged
//! before.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_api::states::BackupState;
use thermidor_tests::homes::friends::{FriendHomes, LONG_INTERVAL, NOTES, check_packs, files};

/// Terms of a friend that is slow enough to take some seconds for each pack.
const SLOW_TERMS: &str = "lend: 64m, up: 2m";
/// Enough data for more than two of restic's packs.
const LARGE_FILE_MIB: u64 = 44;
/// An upload of this many bytes is a pack, since locks and indexes are smaller.
const PACK_BYTES_MIN: u64 = 1 << 20;
/// A complete pack is acknowledged within this time.
const ACKNOWLEDGEMENT_TIME: Duration = Duration::from_secs(1);

#[test]
fn a_vault_that_fails_over_during_an_upload_has_everything_acknowledged_and_gets_the_rest() {
    let mut homes = FriendHomes::new("friends-takeover").unwrap();
    homes.add_second_radiator("alpes", "grange", "cave").context("alpes grows").unwrap();
    homes.set_terms("alpes", SLOW_TERMS).unwrap();

    let (acknowledged, before) = cut_off(&homes).context("the vault loses its power").unwrap();
    homes.wait_for_failover("alpes").unwrap();
    goes_on(&homes, &acknowledged, before).context("the backup goes on").unwrap();
    restore_after_failover(&homes).context("a restore after the failover").unwrap();
    comes_back(&mut homes, &acknowledged).context("the first radiator has power again").unwrap();
}

fn pack_names(homes: &FriendHomes) -> Result<BTreeSet<String>> {
    let all = files(&homes.packs("alpes")?)?;
    Ok(all.iter().filter_map(|(path, _)| Some(path.file_name()?.to_str()?.to_owned())).collect())
}

/// Waits until a scheduled backup has sent one pack and is sending the next, then cuts the power. Returns the
/// acknowledged packs and the time of the previous backup.
fn cut_off(homes: &FriendHomes) -> Result<(BTreeSet<String>, Option<u64>)> {
    homes.run_ok(&["backup", "run", NOTES, "--to", "alpes"])?;
    let old = pack_names(homes)?;
    let before = homes.backup_line("alpes")?.made_ms;

    homes.write("much", LARGE_FILE_MIB)?;
    homes.set_backup_interval("1m")?;
    let acknowledged = homes.wait_for("one pack to have come, and another to be coming", || {
        let packs = pack_names(homes)?;
        Ok((packs.len() > old.len() && homes.unfinished_upload_bytes("alpes")? >= PACK_BYTES_MIN)
            .then_some(packs))
    })?;

    std::thread::sleep(ACKNOWLEDGEMENT_TIME);
    ensure!(homes.unfinished_upload_bytes("alpes")? >= PACK_BYTES_MIN, "the upload has ended already");
    ensure!(acknowledged.is_superset(&old), "{acknowledged:?}, {old:?}");
    homes.radiator("alpes")?.power_off()?;
    Ok((acknowledged, before))
}

/// The backup is finished or made again automatically, and verified.
fn goes_on(homes: &FriendHomes, acknowledged: &BTreeSet<String>, before: Option<u64>) -> Result<()> {
    let present = pack_names(homes)?;
    ensure!(
        present.is_superset(acknowledged),
        "lost: {:?}",
        acknowledged.difference(&present).collect::<Vec<_>>()
    );

    let line = homes.wait_for("a proved backup after the failover", || {
        let line = homes.backup_line("alpes")?;
        Ok(Some(line).filter(|line| line.made_ms > before && line.proved_ms >= line.made_ms))
    })?;
    ensure!(line.failure.is_none() && !line.person, "{line:?}");
    homes.set_backup_interval(LONG_INTERVAL)?;
    homes.wait_for("its backups to be at rest", || {
        Ok((homes.backup_line("alpes")?.state == BackupState::Proved).then_some(()))
    })?;

    let whole = check_packs(homes, "alpes")?;
    ensure!(
        whole.is_superset(acknowledged),
        "lost: {:?}",
        acknowledged.difference(&whole).collect::<Vec<_>>()
    );
    homes.run_ok(&["backup", "check", NOTES, "--from", "alpes"]).map(drop)
}

fn restore_after_failover(homes: &FriendHomes) -> Result<()> {
    let backed_up = homes.checksums()?;
    homes.in_notes("rm /data/much; echo changed > /data/1; sync -f /data")?;
    homes.run_ok(&["restore", NOTES, "--yes", "--from", "alpes"])?;
    homes.wait_for_checksums(&backed_up)?;
    homes.run_ok(&["restore", NOTES, "--yes", "--keep"]).map(drop)
}

/// The radiator returns and resyncs; after a move back to it the vault has the same packs.
fn comes_back(homes: &mut FriendHomes, acknowledged: &BTreeSet<String>) -> Result<()> {
    let seat = homes.home.current_radiator().to_owned();
    let grange = homes.radiator("alpes")?.name().to_owned();
    homes.home.lab.radiator("chalet")?.power_on()?;
    homes.home.switch_to(&grange);
    homes.home.wait(120, "chalet to be in sync again", |s| s.in_sync("chalet"))?;
    homes.home.run_here(&["move", "vault", "chalet"])?;
    homes.home.switch_to(&seat);
    homes.wait_for_failover("alpes")?;

    let whole = check_packs(homes, "alpes")?;
    ensure!(
        whole.is_superset(acknowledged),
        "lost: {:?}",
        acknowledged.difference(&whole).collect::<Vec<_>>()
    );

    homes.write("since", 1)?;
    homes.run_ok(&["backup", "run", NOTES, "--to", "alpes"])?;
    ensure!(homes.backup_line("alpes")?.state == BackupState::Proved, "{:?}", homes.backup_line("alpes")?);
    Ok(())
}
