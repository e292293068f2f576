//! Volumes that are host folders: `driver: shared` on a real GlusterFS, where the home only fences, starts and stops;
//! and `replication: none`.

use anyhow::{Context, Result};
use std::time::Duration;
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::command::until;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::record;
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect, shell, typed};
use thermidor_tests::homes::three_radiators::RecordHome;

const SERVICE: &str = "    image: thermidor/record:1\n    ports: [ \"7001:7000\" ]\n    volumes: [ \"notes:/data\" ]\n    \
                       stop_grace_period: 2s\n";
const VOLUME: &str = "  notes: { driver: shared, path: /run/shared/notes }\n";

/// A volume of three bricks, on a machine that does not belong to the home. By default it keeps the locks of a
/// client that has lost its power for 42 s.
const SERVE: &str = r#"
for own in /var/lib/glusterd /var/log/glusterfs; do mkdir -p $own; mount -t tmpfs tmpfs $own; done
mkdir -p /run/gluster
glusterd
i=0
until gluster --mode=script volume list >/dev/null 2>&1; do i=$((i + 1)); [ $i -lt 300 ]; sleep 0.2; done
for n in 1 2 3; do mkdir -p "$2/brick$n"; done
gluster --mode=script volume create homes replica 3 "$1:$2/brick1" "$1:$2/brick2" "$1:$2/brick3" force
for option in "tcp-user-timeout 4" "keepalive-time 2" "keepalive-interval 1"; do
  gluster --mode=script volume set homes server.$option
done
gluster --mode=script volume start homes
"#;

const MOUNT: &str = "mkdir -p /run/shared && mount -t glusterfs \"$1:/homes\" /run/shared";

fn mount(home: &RecordHome, radiator: &str) -> Result<()> {
    let server = home.radiator("store")?.address().to_string();
    home.radiator(radiator)?.run("sh", &["-ec", MOUNT, "mount", &server])?;
    Ok(())
}

/// The status text of the folder on a radiator.
fn replica_state(status: &Status, radiator: &str) -> Option<String> {
    let volume = status.volumes.iter().find(|v| v.name == "notes")?;
    Some(volume.replicas.iter().find(|r| r.radiator == radiator)?.state.to_string())
}

fn wait_for_replica_state(home: &RecordHome, radiator: &str, text: &str) -> Result<Status> {
    let has_text = |s: &Status| replica_state(s, radiator).is_some_and(|w| w.contains(text));
    home.home.wait(60, &format!("`{text}` of {radiator}"), has_text)
}

fn runs_on(home: &RecordHome, excluded: &[&str]) -> Result<String> {
    let runs_elsewhere = |s: &Status| s.runs_on("notes").is_some_and(|r| !excluded.contains(&r));
    let status = home.home.wait(60, "notes to run", runs_elsewhere)?;
    Ok(status.runs_on("notes").context("it runs")?.to_owned())
}

fn runs_again(home: &RecordHome, service: &str, epoch: u64) -> Result<()> {
    let again =
        |s: &Status| s.runs_on(service).is_some() && s.service(service).is_some_and(|s| s.epoch > epoch);
    home.home.wait(60, &format!("{service} to run again"), again)?;
    Ok(())
}

/// A frozen service would keep its locks on the server, and block its successor.
fn a_cut_kills_a_service_on_shared_storage(home: &RecordHome, active: &str) -> Result<()> {
    let status = home.home.wait(60, "notes to run", |s| s.runs_on("notes") == Some(active))?;
    let epoch = status.service("notes").context("it is declared")?.epoch;
    let radiator = home.radiator(active)?;
    let inspect = ["inspect", "--format", "{{.State.Pid}}", "thermidor.maison.notes"];
    let pid: u32 = radiator.run("docker", &inspect)?.trim().parse()?;
    let is_alive = || radiator.pids_where(|_| true).contains(&pid);
    anyhow::ensure!(is_alive(), "{pid} is no process of {active}");

    for (one, other) in [("salon", "bureau"), ("salon", "ballon"), ("bureau", "ballon")] {
        home.home.lab.cut(one, other)?;
    }
    until(Duration::from_secs(30), "notes to be killed", || Ok((!is_alive()).then_some(())))?;
    home.home.lab.heal()?;
    runs_again(home, "notes", epoch)
}

/// `replication: none`, on the only radiator that has not mounted the shared file system.
fn a_folder_on_one_radiator_has_its_data_after_a_plug_was_pulled_and_is_nowhere_else(home: &RecordHome) {
    let status = home.home.wait(60, "plain to run", |s| s.runs_on("plain") == Some("ballon")).unwrap();
    let epoch = status.service("plain").unwrap().epoch;
    let volume = status.volumes.iter().find(|v| v.name == "plain").unwrap();
    assert_eq!(volume.replicas.len(), 1, "{volume:?}");
    let ballon = home.radiator("ballon").unwrap();
    let is_volume_process =
        |words: &[String]| words.iter().any(|w| w == "volume-process") && words.iter().any(|w| w == "plain");
    assert!(ballon.pids_where(is_volume_process).is_empty(), "no process, no device");

    let to = format!("{}:7002", home.home.lab.floating());
    let writer = home.writer(&to, "line").unwrap();
    home.wait_for_lines(&to, "line", 60).unwrap();
    ballon.power_off().unwrap();
    std::thread::sleep(Duration::from_secs(3));
    let status = home.home.status().unwrap().unwrap();
    assert!(status.service("plain").unwrap().epoch == epoch, "no other radiator has its data: {status:?}");

    ballon.power_on().unwrap();
    runs_again(home, "plain", epoch).unwrap();
    let delivered: DeliveryReport = writer.stop().unwrap();
    assert!(delivered.acknowledged.len() > 50, "{delivered:?}");
    home.audit_at(&to, &delivered.acknowledged).unwrap();
}

#[test]
fn volumes_that_are_folders_have_what_was_fsynced_after_a_plug_was_pulled() {
    let mut home = RecordHome::form("shared").unwrap();
    home.home.lab.add_witness("store").unwrap();
    let store = home.radiator("store").unwrap();
    let address = store.address().to_string();
    let dir = store.dir().display().to_string();
    store.run("sh", &["-ec", SERVE, "serve", &address, &dir]).unwrap();
    for radiator in ["salon", "bureau"] {
        mount(&home, radiator).unwrap();
    }

    let plain = SERVICE.replace("notes:", "plain:").replace("7001", "7002");
    let services = format!("  notes:\n{SERVICE}  plain:\n{plain}    place: {{ only: [ ballon ] }}\n");
    home.declare_with(&services, &format!("{VOLUME}  plain: {{ replication: none }}\n")).unwrap();

    let first = runs_on(&home, &[]).unwrap();
    wait_for_replica_state(&home, &first, "active").unwrap();
    // On a radiator without the mount no folder is created, and the service does not run there.
    wait_for_replica_state(&home, "ballon", "mount the shared file system here").unwrap();
    assert_ne!(first, "ballon");

    home.run_commands_away_from(&[&first]).unwrap();
    let to = format!("{}:7001", home.home.lab.floating());
    let writer = home.writer(&to, "note").unwrap();
    home.wait_for_lines(&to, "note", 50).unwrap();

    home.radiator(&first).unwrap().power_off().unwrap();
    let second = runs_on(&home, &[&first]).unwrap();
    assert_ne!(second, "ballon");
    home.wait_for_lines(&to, "note", 50).unwrap();

    let delivered: DeliveryReport = writer.stop().unwrap();
    let after = delivered.acknowledged.len();
    assert!(after > 50, "{after} lines were acknowledged");
    assert!(delivered.refused.is_empty(), "{:?}", delivered.refused);
    home.audit_at(&to, &delivered.acknowledged).unwrap();

    // A restarted radiator has lost the mount, and reports that until a person mounts it again.
    home.radiator(&first).unwrap().power_on().unwrap();
    wait_for_replica_state(&home, &first, "mount the shared file system here").unwrap();
    mount(&home, &first).unwrap();
    wait_for_replica_state(&home, &first, "following").unwrap();

    home.home.run_here(&["move", "notes", &first]).unwrap();
    assert_eq!(runs_on(&home, &[&second]).unwrap(), first);
    home.audit_at(&to, &delivered.acknowledged).unwrap();

    a_cut_kills_a_service_on_shared_storage(&home, &first).unwrap();
    home.audit_at(&to, &delivered.acknowledged).unwrap();

    home.run_commands_away_from(&["ballon"]).unwrap();
    a_folder_on_one_radiator_has_its_data_after_a_plug_was_pulled_and_is_nowhere_else(&home);
}

#[test]
fn a_volume_on_a_file_server_inherits_the_backups_of_the_home_and_is_restored() -> Result<()> {
    let mut home = Home::new(thermidor_tests::lab("shared-backup", &["salon"], &[record()])?, "salon");
    home.form()?;
    home.lab.add_witness("store")?;
    let salon = home.lab.radiator("salon")?;
    let store = home.lab.radiator("store")?;
    let address = store.address().to_string();
    store.run("sh", &["-ec", SERVE, "serve", &address, &store.dir().display().to_string()])?;
    salon.run("sh", &["-ec", MOUNT, "mount", &address])?;

    home.apply(&format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n  notes:\n{SERVICE}volumes:\n{VOLUME}"
    ))?;
    home.wait(60, "notes to run", |status| status.runs_on("notes").is_some())?;

    let file = "/run/shared/notes/list";
    let read = || shell(salon, "cat /run/shared/notes/list");
    shell(salon, &format!("echo bread >{file}"))?;
    UsbDisk::formatted(&home, "usb", "ext4")?.plug(salon, "/run/usb")?;
    expect(add_backup(salon, &["/run/usb"], "")?, true, "notes at disk: done")?;

    shell(salon, &format!("rm {file}"))?;
    expect(typed(salon, &["restore", "notes", "/data/list"], "")?, true, "1 file is back")?;
    assert_eq!(read()?, "bread");

    shell(salon, &format!("echo milk >{file}"))?;
    expect(typed(salon, &["restore", "notes", "--yes"], "")?, true, "--undo")?;
    assert_eq!(read()?, "bread");
    Ok(())
}
