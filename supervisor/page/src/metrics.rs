//! The home in the text format of Prometheus. What is unknown is absent, never 0.

use std::collections::BTreeMap;
use thermidor_api::page::view::{Health, HomeView};
use thermidor_api::states::{RadiatorState, RadiatorUse, VolumeState};
use thermidor_api::status::RadiatorLine;
use thermidor_api::verdict::{Condition, Verdict, is_unreachable};
use thermidor_model::heat::HeatReport;

/// A sample's labels, and its value if that is known.
type Sample<'s> = (Vec<(&'static str, &'s str)>, Option<f64>);

#[derive(Default)]
struct Exposition(String);

impl Exposition {
    fn add<'s>(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = Sample<'s>>) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let mut head = Some(format!("# HELP thermidor_{name} {help}\n# TYPE thermidor_{name} {kind}\n"));
        for (labels, value) in samples {
            let Some(value) = value.filter(|value| value.is_finite()) else { continue };
            let escaped = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let labels: Vec<_> =
                labels.iter().map(|(key, text)| format!("{key}=\"{}\"", escaped(text))).collect();
            let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };

            // A metric without samples gets no head.
            if let Some(head) = head.take() {
                self.0.push_str(&head);
            }
            self.0.push_str(&format!("thermidor_{name}{labels} {value}\n"));
        }
    }
}

fn flag(is: bool) -> f64 {
    f64::from(u8::from(is))
}

fn seconds(at_ms: Option<u64>) -> Option<f64> {
    at_ms.map(|ms| ms as f64 / 1000.0)
}

pub fn text(view: &HomeView) -> String {
    let home = &view.status;
    let mut out = Exposition::default();
    out.add("quorum", "Whether a majority of the voters answers.", [(vec![], Some(flag(home.quorum)))]);
    let verdict = Verdict::in_status(home, view.now_ms);
    out.add(
        "needs_a_person",
        "Whether a problem needs a person.",
        [(vec![], Some(flag(verdict.needs_a_person())))],
    );

    let mut problems = BTreeMap::<_, f64>::new();
    for problem in &verdict.problems {
        *problems.entry((problem.code.to_string(), problem.severity.to_string())).or_default() += 1.0;
    }
    let counted = problems
        .iter()
        .map(|((code, severity), count)| (vec![("code", &**code), ("severity", &**severity)], Some(*count)));
    out.add("problems", "The number of open problems of a kind.", counted);

    radiators(view, &mut out);
    services(view, &mut out);

    let backups = || {
        view.backups
            .iter()
            .map(|it| (vec![("subject", &*it.line.subject), ("friend", &*it.line.friend)], &it.line))
    };
    let made = backups().map(|(labels, line)| (labels, seconds(line.made_ms.max(line.proved_ms))));
    out.add(
        "backup_last_success_timestamp_seconds",
        "When the last backup was made, or found to be current.",
        made,
    );
    let tested = backups().map(|(labels, line)| (labels, seconds(line.drilled_ms)));
    out.add("restore_test_last_success_timestamp_seconds", "When a test restore last succeeded.", tested);

    let ends = view
        .certificates_end_ms
        .iter()
        .map(|(service, ms)| (vec![("service", &**service)], seconds(Some(*ms))));
    out.add("certificate_expiry_timestamp_seconds", "When the certificate of a mail service expires.", ends);
    out.0
}

fn radiators(view: &HomeView, out: &mut Exposition) {
    let lines = &view.status.radiators;
    let mut add = |name, help, value: &dyn Fn(&RadiatorLine) -> Option<f64>| {
        out.add(name, help, lines.iter().map(|line| (vec![("radiator", &*line.name)], value(line))));
    };

    add("radiator_up", "Whether a member answers; absent while it has no power on purpose.", &|line| {
        let is_known = view.status.quorum || line.name == view.here || is_unreachable(line);
        let should_be_on = !matches!(line.state, RadiatorState::PoweredOff | RadiatorState::Expected);
        (is_known && should_be_on).then(|| flag(!is_unreachable(line)))
    });
    add("temperature_celsius", "The temperature of a room or tank.", &|line| line.temperature_c);
    add("target_celsius", "The target in force.", &|line| line.target_c);
    add("outdoor_celsius", "The outdoor temperature that a radiator knows.", &|line| {
        line.heat.as_ref()?.outdoor_c
    });
    add("demand_watts", "The heat that is wanted; negative while it is too warm.", &|line| line.demand_w);
    add("energy_joules_total", "All heat that a radiator has given.", &|line| {
        Some(3.6e6 * line.heat.as_ref()?.total_kwh)
    });
    add("disk_free_bytes", "The free space of the disk with the volumes.", &|line| {
        line.disk_free_bytes.map(|it| it as f64)
    });
    add("disk_size_bytes", "The size of that disk.", &|line| line.disk_size_bytes.map(|it| it as f64));

    let by_class = lines.iter().filter(|line| line.heats != RadiatorUse::Witness).flat_map(|line| {
        let of = |class, watts: fn(&HeatReport) -> Option<f64>| {
            (vec![("radiator", &*line.name), ("class", class)], line.heat.as_ref().and_then(watts))
        };
        [
            (
                vec![("radiator", &*line.name), ("class", "services")],
                line.heat.as_ref().map(|it| it.given.services).or(line.power_w),
            ),
            of("useful_work", |heat| Some(heat.given.useful_work)),
            of("plain_load", |heat| Some(heat.given.plain_load)),
            of("element", |heat| Some(heat.given.element)),
        ]
    });
    out.add("power_watts", "The heat that is given, by what makes it.", by_class);
}

fn services(view: &HomeView, out: &mut Exposition) {
    let home = &view.status;
    let up = home.services.iter().map(|line| {
        let health = Health::from(Condition::of(home, line));
        let is_known = !matches!(health, Health::Unknown | Health::Stopped);
        (vec![("service", &*line.name)], is_known.then(|| flag(health == Health::Running)))
    });
    out.add("service_up", "Whether a service answers; absent while it is stopped on purpose.", up);
    let starts = home.services.iter().map(|line| (vec![("service", &*line.name)], Some(line.epoch as f64)));
    out.add(
        "service_placements_total",
        "How often a service got a radiator: by a start, a move or a failover.",
        starts,
    );

    let is_replicated =
        |state: &VolumeState| !matches!(state, VolumeState::Shared | VolumeState::OnOneRadiatorOnly);
    let volumes = || {
        home.volumes
            .iter()
            .filter(|it| home.quorum && is_replicated(&it.state))
            .map(|it| (vec![("volume", &*it.name)], it))
    };

    let is_away = |name: &str| home.radiators.iter().any(|line| line.name == name && is_unreachable(line));
    let in_sync = volumes().map(|(labels, volume)| {
        let count = volume.replicas.iter().filter(|it| it.in_sync && !is_away(&it.radiator)).count();
        (labels, Some(count as f64))
    });
    out.add("volume_replicas_in_sync", "The copies of a volume that are current and within reach.", in_sync);
    let wanted = volumes().map(|(labels, volume)| (labels, Some(f64::from(volume.replicas_wanted))));
    out.add("volume_replicas_wanted", "The copies that home.yaml asks for.", wanted);

    let used = volumes().map(|(labels, volume)| {
        let most_bytes = volume.replicas.iter().map(|it| it.used_bytes).max();
        (labels, most_bytes.filter(|bytes| *bytes > 0).map(|bytes| bytes as f64))
    });
    out.add("volume_used_bytes", "The space that a volume takes on a radiator's disk.", used);
    out.add(
        "volume_size_bytes",
        "The size of a volume.",
        volumes().map(|(labels, it)| (labels, Some(it.size_bytes as f64))),
    );
}
