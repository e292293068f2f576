//! The sentences for events about what a radiator observes on its own machine.

use super::Wording;
use crate::format::{listed, timestamp};
use crate::repair::checked_text;
use crate::repair_losses::{lost_files_text, restore_text};
use std::collections::BTreeSet;
use thermidor_model::event::{CheckOutcome, CrashSeries, RadiatorEvent, RestartCause, Stall};
use thermidor_model::name::UnixMs;
use thermidor_model::scrub::repair_text;
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::{ServiceName, VolumeName};
use thermidor_volume::health::Checked;

/// More services than this are counted, not named.
const NAMED_MAX: usize = 3;

pub(super) fn wording(event: &RadiatorEvent) -> Wording {
    use RadiatorEvent::*;
    match event {
        Crashed { series, radiator, exit_code, noticed_ms } => {
            crash(series, radiator, *exit_code, *noticed_ms)
        }
        CrashedAgain { series, radiator, count, exit_codes, last_ms } => {
            further_crashes(series, radiator, *count, exit_codes, *last_ms)
        }
        Restarted { service, radiator, cause } => {
            let reason = match cause {
                RestartCause::Silent { silent_ms } => {
                    format!("has not answered for {}", rounded_duration(*silent_ms))
                }
                RestartCause::StaleMount { path } => format!("still has an earlier mount of {path}"),
            };
            Wording::new(format!("{service} {reason}, so {radiator} restarts it"))
        }
        NetworkHolderStopped { service, radiator } => Wording::new(format!(
            "{service} restarts on {radiator}, because the container that holds its network was stopped"
        )),
        Paused { radiator, services, lasted_ms } => pause(services, radiator, *lasted_ms),
        StopCutShort { service, grace_s } => {
            Wording::new(format!("{service} has not finished saving its index and queue in {grace_s} s"))
                .advise("raise its `stop_grace_period`")
        }

        ImageRolledBack { service, radiator, error } => Wording::new(format!(
            "{radiator}: {service} is back on its previous image, because the new one failed ({error})"
        ))
        .advise(format!("`thermidor update {service}` builds the new one again and tries it")),
        ImageRollbackUndone { service, radiator } => Wording::new(format!(
            "{radiator}: {service} fails with its previous image too, so it takes the new one again"
        )),
        PreviousImageMissing { service, radiator } => Wording::new(format!(
            "{radiator}: {service} can't return to its previous image, which was removed"
        )),

        VolumeStalled { volume, service, radiator, stall } => {
            let how = match stall {
                Stall::Process => "its process does not answer",
                Stall::Request => "a read or a write has not been answered",
                Stall::FileSystem => "its file system accepts no writes",
            };
            Wording::new(format!(
                "volume {volume} has stalled on {radiator}, so {service} starts again: {how}"
            ))
        }
        ExtentRepaired { volume, extent, radiators, .. } => {
            Wording::new(format!("{volume}: {}", repair_text(*extent, radiators)))
        }
        FileSystemChecked { volume, outcome } => Wording::new(check_text(volume, outcome)),
        FilesLost { volume, radiator, lost, restore } => Wording {
            text: format!("{volume}: {}", lost_files_text(lost.as_ref(), radiator)),
            advice: restore.as_deref().map(restore_text),
        },
        ForeignImagesKept { volume, radiator, paths } => {
            let paths = Vec::from_iter(paths.iter().map(|path| path.display().to_string())).join(" ");
            Wording::new(format!(
                "{radiator} still has other data under the name {volume}, from before it joined or from another disk"
            ))
            .advise(format!("if nobody needs them, run there: rm {paths}"))
        }

        RootCertificateCreated => {
            Wording::new("the home has a new root certificate for the names of its LAN")
                .advise("see `thermidor web`")
        }
        RootCertificateExtended => {
            Wording::new("devices need the home's root certificate again for its new names")
                .advise("see `thermidor web`")
        }
    }
}

fn crash(series: &CrashSeries, radiator: &str, exit_code: i64, noticed_ms: Option<UnixMs>) -> Wording {
    let name = container_name(series);
    let noticed = noticed_ms.map(|at_ms| format!(" (noticed at {})", clock_time(at_ms))).unwrap_or_default();
    if series.is_out_of_memory {
        Wording::new(format!(
            "{name} has run out of memory on {radiator}, and was killed with exit code {exit_code}{noticed}"
        ))
        .advise("raise its `mem_limit`")
    } else {
        Wording::new(format!("{name} has crashed on {radiator} with exit code {exit_code}{noticed}"))
    }
}

fn further_crashes(
    series: &CrashSeries,
    radiator: &str,
    count: u32,
    exit_codes: &BTreeSet<i64>,
    last_ms: UnixMs,
) -> Wording {
    let what = if series.is_out_of_memory { "run out of memory" } else { "crashed" };
    let often = if count == 1 { "once more".into() } else { format!("{count} more times") };
    let plural = if exit_codes.len() > 1 { "s" } else { "" };
    let codes = listed(&Vec::from_iter(exit_codes.iter().map(i64::to_string)));

    Wording::new(format!(
        "{} has {what} {often} on {radiator} with exit code{plural} {codes}, last at {}",
        container_name(series),
        clock_time(last_ms)
    ))
}

fn container_name(series: &CrashSeries) -> String {
    match &series.part {
        Some(part) => format!("{}/{part}", series.service),
        None => series.service.to_string(),
    }
}

fn clock_time(at_ms: UnixMs) -> String {
    let Some(time) = timestamp(at_ms) else { return "an unknown time".into() };
    time.to_zoned_datetime(thermidor_host::time_zone::get()).strftime("%H:%M:%S").to_string()
}

fn pause(services: &[ServiceName], radiator: &str, lasted_ms: u64) -> Wording {
    let names = Vec::from_iter(services.iter().map(ServiceName::as_str));
    let subject = match names.len() {
        1 => format!("{} was", names[0]),
        ..=NAMED_MAX => format!("{} were", listed(&names)),
        many => format!("{many} services were"),
    };

    let lasted = rounded_duration(lasted_ms.max(1000));
    Wording::new(format!(
        "{subject} paused on {radiator} for {lasted} while no leader answered, and went on without a restart"
    ))
}

fn check_text(volume: &VolumeName, outcome: &CheckOutcome) -> String {
    match outcome {
        CheckOutcome::NoDamage => checked_text(volume, Checked::NoDamage),
        CheckOutcome::Repaired => checked_text(volume, Checked::Repaired),
        CheckOutcome::RepairFailed { error } => {
            format!("the file system of {volume} is damaged, and {error}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use RadiatorEvent::*;
    use thermidor_model::testing::{box_volume, mail};

    #[test]
    fn each_event_is_one_line_whose_text_names_no_command() {
        let radiator = || "salon".to_owned();
        let series =
            |is_out_of_memory| CrashSeries { service: mail(), part: Some("db".into()), is_out_of_memory };
        let paused = |names: &[&str], lasted_ms| Paused {
            radiator: radiator(),
            services: names.iter().map(|name| name.parse().unwrap()).collect(),
            lasted_ms,
        };

        let events = [
            Crashed { series: series(false), radiator: radiator(), exit_code: 3, noticed_ms: Some(0) },
            Crashed { series: series(true), radiator: radiator(), exit_code: 137, noticed_ms: None },
            CrashedAgain {
                series: series(false),
                radiator: radiator(),
                count: 2,
                exit_codes: [139, 3].into(),
                last_ms: 0,
            },
            Restarted {
                service: mail(),
                radiator: radiator(),
                cause: RestartCause::Silent { silent_ms: 180_000 },
            },
            paused(&["mail"], 40_000),
            paused(&["mail", "wiki"], 200),
            paused(&["a", "b", "c", "d"], 180_000),
            StopCutShort { service: mail(), grace_s: 60 },
            VolumeStalled {
                volume: box_volume(),
                service: mail(),
                radiator: radiator(),
                stall: Stall::Process,
            },
            ExtentRepaired { volume: box_volume(), extent: 4, radiators: vec![radiator()], repaired_ms: 0 },
            FileSystemChecked { volume: box_volume(), outcome: CheckOutcome::Repaired },
            FilesLost { volume: box_volume(), radiator: radiator(), lost: None, restore: None },
            ForeignImagesKept { volume: box_volume(), radiator: radiator(), paths: vec!["/a/image".into()] },
            RootCertificateExtended,
        ];

        let expected = "\
mail/db has crashed on salon with exit code 3 (noticed at TIME)
mail/db has run out of memory on salon, and was killed with exit code 137; raise its `mem_limit`
mail/db has crashed 2 more times on salon with exit codes 3 and 139, last at TIME
mail has not answered for 3 min, so salon restarts it
mail was paused on salon for 40 s while no leader answered, and went on without a restart
mail and wiki were paused on salon for 1 s while no leader answered, and went on without a restart
4 services were paused on salon for 3 min while no leader answered, and went on without a restart
mail has not finished saving its index and queue in 60 s; raise its `stop_grace_period`
volume box has stalled on salon, so mail starts again: its process does not answer
box: MiB 4 was wrong on salon and was repaired from another replica
box: its file system was damaged, and is repaired now
box: It can't be told which files the repair has lost
salon still has other data under the name box, from before it joined or from another disk; if nobody needs them, run there: rm /a/image
devices need the home's root certificate again for its new names; see `thermidor web`";

        let wordings = events.map(|event| wording(&event));
        assert!(wordings.iter().all(|it| !it.text.contains('`')));
        assert_eq!(wordings.map(|it| it.to_string()).join("\n"), expected.replace("TIME", &clock_time(0)));
    }
}
