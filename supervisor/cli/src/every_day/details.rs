//! `radiator show`, `service show`, `volume show`: one item with all its details.

use crate::console::output::{celsius, local_time, probe_text, replica_state, watts};
use crate::heat::heat_text;
use thermidor_api::format::bytes;
use thermidor_api::scrub::ScrubStatus;
use thermidor_api::status::{HomeStatus, RadiatorLine, ServiceLine, VolumeLine};
use thermidor_api::verdict::Condition;
use thermidor_model::replica::ResyncMode;
use thermidor_model::telemetry::ResyncProgress;

/// One line for each name and value, aligned.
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
pub fn radiator_state(r: &RadiatorLine) -> String {
    match r.off_until_ms {
        Some(until_ms) => format!("{} until {}", r.state.word(), local_time(until_ms)),
        None => r.state.word(),
    }
}

pub fn radiator(r: &RadiatorLine, hosts: &[String]) -> String {
    let heard = match r.silent_ms {
        Some(ms) => format!("{:.1} s ago", ms as f64 / 1000.0),
        None => "none since the current leader was elected".into(),
    };
    let mut lines = vec![
        ("radiator", r.name.clone()),
        ("address", or_dash(r.address.as_deref())),
        ("heats", r.heats.to_string()),
        ("state", radiator_state(r)),
        ("votes", if r.votes { "yes" } else { "no" }.into()),
        ("last report", heard),
        ("temperature", celsius(r.temperature_c)),
        ("target", celsius(r.target_c)),
        ("demand", watts(r.demand_w)),
        ("power", watts(r.power_w)),
    ];
    lines.extend(heat_text::facts(r));
    lines.push(("services", or_dash(Some(&hosts.join(" ")))));
    lines.push(("problems", or_dash(Some(&r.troubles.join("\n")))));
    sheet(&lines)
}

pub fn service(home: &HomeStatus, s: &ServiceLine, ports: &[String]) -> String {
    let legs = s.probe.iter().flat_map(|p| &p.legs);
    let legs: Vec<String> = legs.map(|l| format!("{} {} ms", l.name, l.took_ms)).collect();
    let mut lines = vec![
        ("service", s.name.clone()),
        ("active", or_dash(s.active.as_deref())),
        ("state", Condition::of(home, s).word().to_owned()),
        ("epoch", s.epoch.to_string()),
        ("since", local_time(s.since_ms)),
        ("power", watts(s.power_w)),
        ("ready on", or_dash(Some(&s.ready.join(" ")))),
        ("probe", probe_text(s.probe.as_ref())),
        ("probe steps", or_dash(Some(&legs.join(", ")))),
        ("last message", or_dash(Some(&s.detail))),
        ("why here", or_dash(Some(&s.reason))),
    ];
    lines.retain(|(name, _)| home.heats || *name != "power");
    lines.extend((!ports.is_empty()).then(|| ("ports", ports.join(" "))));
    if let Some(app) = &s.app {
        let parts: Vec<String> =
            app.parts.iter().map(|part| format!("{} {}", part.name, part.report.with_ends())).collect();
        lines.push(("parts", or_dash(Some(&parts.join("\n")))));
        lines.extend(app.host_address.map(|ip| ("reached at", ip.to_string())));
    }
    sheet(&lines)
}

/// The progress of a resync, and how long it still takes.
fn resync_text(c: &ResyncProgress) -> String {
    let by = match c.grade {
        ResyncMode::Ring => "resync of the missed writes",
        ResyncMode::Map => "resync of the changed extents",
        ResyncMode::Compare => "resync by comparing all extents",
    };
    let left = match c.seconds_left {
        Some(seconds) => format!("{seconds} s left"),
        None => "time left unknown".into(),
    };
    let speed = bytes(c.bytes_per_s);
    format!(
        "{by}: {} of {} done, {} copied, {speed}/s, {left}",
        c.extents_done, c.extents_total, c.extents_copied
    )
}

/// When a volume's replicas were last compared, and the progress of a comparison that runs.
fn compared(check: Option<&ScrubStatus>) -> String {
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

pub fn volume(v: &VolumeLine, used_bytes: Option<u64>) -> String {
    let replica = |r: &thermidor_api::status::ReplicaLine| {
        let sync = if r.in_sync { "in sync" } else { "NOT in sync" };
        let behind =
            if r.behind_bytes > 0 { format!(", {} behind", bytes(r.behind_bytes)) } else { String::new() };
        let resync = r.resync.as_ref().map(|c| format!(", {}", resync_text(c))).unwrap_or_default();
        let state = replica_state(&r.state);
        format!("{}: {sync}, {state}{behind}{resync}, {} on disk", r.radiator, bytes(r.used_bytes))
    };
    let replicas: Vec<String> = v.replicas.iter().map(replica).collect();
    let size = match v.not_grown_bytes {
        Some(has) if has > 0 => format!("{}, can't grow beyond {} yet", bytes(v.size_bytes), bytes(has)),
        _ => bytes(v.size_bytes),
    };
    sheet(&[
        ("volume", v.name.clone()),
        ("service", v.service.clone()),
        ("state", v.state.word()),
        ("size", size),
        ("used", or_dash(used_bytes.map(bytes).as_deref())),
        ("durability", v.durability.to_string()),
        ("epoch", v.epoch.to_string()),
        ("active", or_dash(v.active.as_deref())),
        ("replicas", or_dash(Some(&replicas.join("\n")))),
        ("compared", compared(v.check.as_ref())),
        ("repaired", or_dash(v.check.as_ref().map(|c| c.repairs.join("\n")).as_deref())),
        ("differs", or_dash(v.check.as_ref().map(|c| c.differences.join("\n")).as_deref())),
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
        let words = resync_text(&c);
        assert!(words.starts_with("resync of the changed extents: 12 of 40 done, 11 copied, "), "{words}");
        assert!(words.ends_with("/s, 7 s left"), "{words}");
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
