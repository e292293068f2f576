//! `radiator show`, `service show`, `volume show`: one item with all its details.

use crate::console::output::{celsius, local_time, probe_text, replica_state, watts};
use crate::heat::heat_text;
use thermidor_api::format::bytes;
use thermidor_api::scrub::ScrubStatus;
use thermidor_api::status::{HomeStatus, RadiatorLine, ServiceLine, VolumeLine};
use thermidor_api::verdict::Condition;
use thermidor_model::replica::ResyncMode;
use thermidor_model::telemetry::ResyncProgress;

/// Formats one line for each name and value, aligned.
fn sheet(lines: &[(&str, String)]) -> String {
    let width = lines.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let line = |(name, value): &(&str, String)| {
        let indented = value.replace('\n', &format!("\n{}", " ".repeat(width + 2)));
        format!("{name:<width$}  {indented}").trim_end().to_string()
    };
    lines.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn or_dash(text: Option<&str>) -> String {
    text.filter(|t| !t.is_empty()).unwrap_or("-").to_string()
}

/// Whether a radiator is on, and until when it is off.
pub fn radiator_state(line: &RadiatorLine) -> String {
    match line.off_until_ms {
        Some(until_ms) => format!("{} until {}", line.state.word(), local_time(until_ms)),
        None => line.state.word(),
    }
}

pub fn radiator(line: &RadiatorLine, hosts: &[String]) -> String {
    let last_report = match line.silent_ms {
        Some(ms) => format!("{:.1} s ago", ms as f64 / 1000.0),
        None => "none since the current leader was elected".into(),
    };
    let mut lines = vec![
        ("radiator", line.name.clone()),
        ("address", or_dash(line.address.as_deref())),
        ("heats", line.heats.to_string()),
        ("state", radiator_state(line)),
        ("votes", if line.votes { "yes" } else { "no" }.into()),
        ("last report", last_report),
        ("temperature", celsius(line.temperature_c)),
        ("target", celsius(line.target_c)),
        ("demand", watts(line.demand_w)),
        ("power", watts(line.power_w)),
    ];

    lines.extend(heat_text::facts(line));
    lines.push(("services", or_dash(Some(&hosts.join(" ")))));
    lines.push(("problems", or_dash(Some(&line.troubles.join("\n")))));
    sheet(&lines)
}

pub fn service(home: &HomeStatus, line: &ServiceLine, ports: &[String]) -> String {
    let legs = line.probe.iter().flat_map(|p| &p.legs);
    let legs: Vec<String> = legs.map(|l| format!("{} {} ms", l.name, l.took_ms)).collect();
    let mut lines = vec![
        ("service", line.name.clone()),
        ("active", or_dash(line.active.as_deref())),
        ("state", Condition::of(home, line).word().to_owned()),
        ("epoch", line.epoch.to_string()),
        ("since", local_time(line.since_ms)),
        ("power", watts(line.power_w)),
        ("ready on", or_dash(Some(&line.ready.join(" ")))),
        ("probe", probe_text(line.probe.as_ref())),
        ("probe steps", or_dash(Some(&legs.join(", ")))),
        ("last message", or_dash(Some(&line.detail))),
        ("why here", or_dash(Some(&line.reason))),
    ];

    lines.retain(|(name, _)| home.heats || *name != "power");
    if !ports.is_empty() {
        lines.push(("ports", ports.join(" ")));
    }
    if let Some(app) = &line.app {
        let parts: Vec<String> = app
            .parts
            .iter()
            .map(|part| format!("{} {}", part.name, part.report.text_with_exit_count()))
            .collect();
        lines.push(("parts", or_dash(Some(&parts.join("\n")))));
        lines.extend(app.host_address.map(|ip| ("reached at", ip.to_string())));
    }
    sheet(&lines)
}

/// The progress of a resync, and how long it still takes.
fn resync_text(progress: &ResyncProgress) -> String {
    let method = match progress.grade {
        ResyncMode::Ring => "resync of the missed writes",
        ResyncMode::Map => "resync of the changed extents",
        ResyncMode::Compare => "resync by comparing all extents",
    };
    let time_left = match progress.seconds_left {
        Some(seconds) => format!("{seconds} s left"),
        None => "time left unknown".into(),
    };
    let speed = bytes(progress.bytes_per_s);
    format!(
        "{method}: {} of {} done, {} copied, {speed}/s, {time_left}",
        progress.extents_done, progress.extents_total, progress.extents_copied
    )
}

/// When a volume's replicas were last compared, and the progress of a comparison that runs.
fn scrub_text(check: Option<&ScrubStatus>) -> String {
    let Some(check) = check.filter(|c| c.pass > 0) else { return "not yet".into() };
    let last = match check.ended_ms {
        0 => "not completely yet".into(),
        at => format!("last {}", local_time(at)),
    };
    let now = if check.running { format!("; running: {}", check.progress()) } else { String::new() };
    let without = if check.left_out.is_empty() {
        String::new()
    } else {
        format!("; not compared on {}", check.left_out.join(", "))
    };
    format!("{last}{now}{without}")
}

pub fn volume(line: &VolumeLine, used_bytes: Option<u64>) -> String {
    let replica = |r: &thermidor_api::status::ReplicaLine| {
        let sync = if r.in_sync { "in sync" } else { "NOT in sync" };
        let behind =
            if r.behind_bytes > 0 { format!(", {} behind", bytes(r.behind_bytes)) } else { String::new() };
        let resync = r.resync.as_ref().map(|c| format!(", {}", resync_text(c))).unwrap_or_default();
        let state = replica_state(&r.state);
        format!("{}: {sync}, {state}{behind}{resync}, {} on disk", r.radiator, bytes(r.used_bytes))
    };
    let replicas: Vec<String> = line.replicas.iter().map(replica).collect();

    let size = match line.not_grown_bytes {
        Some(has) if has > 0 => format!("{}, can't grow beyond {} yet", bytes(line.size_bytes), bytes(has)),
        _ => bytes(line.size_bytes),
    };
    sheet(&[
        ("volume", line.name.clone()),
        ("service", line.service.clone()),
        ("state", line.state.word()),
        ("size", size),
        ("used", or_dash(used_bytes.map(bytes).as_deref())),
        ("durability", line.durability.to_string()),
        ("epoch", line.epoch.to_string()),
        ("active", or_dash(line.active.as_deref())),
        ("replicas", or_dash(Some(&replicas.join("\n")))),
        ("compared", scrub_text(line.check.as_ref())),
        ("repaired", or_dash(line.check.as_ref().map(|c| c.repairs.join("\n")).as_deref())),
        ("differs", or_dash(line.check.as_ref().map(|c| c.differences.join("\n")).as_deref())),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_api::status::HomeStatus;

    #[test]
    fn a_resync_shows_how_much_how_fast_and_how_long() {
        let c = ResyncProgress {
            grade: ResyncMode::Map,
            extents_done: 12,
            extents_total: 40,
            extents_copied: 11,
            bytes_per_s: 4 << 20,
            seconds_left: Some(7),
        };
        let text = resync_text(&c);
        assert!(text.starts_with("resync of the changed extents: 12 of 40 done, 11 copied, "), "{text}");
        assert!(text.ends_with("/s, 7 s left"), "{text}");
    }

    #[test]
    fn details_are_aligned_lines() {
        let state = thermidor_model::testing::serving_home(3, 1);
        let home = HomeStatus::of(&state, None);
        let text = volume(&home.volumes[0], None);
        assert!(text.contains("volume      box"), "{text}");
        assert!(text.contains("replicas    salon: in sync, no answer"), "{text}");
        assert!(text.contains("\n            bureau: in sync"), "one line each: {text}");

        let text = service(&home, &home.services[0], &["8081".into(), "53/udp".into()]);
        assert!(text.contains("active        salon") && text.contains("ports         8081 53/udp"), "{text}");
        assert!(radiator(&home.radiators[0], &["mail".into()]).contains("services     mail"));
    }
}
