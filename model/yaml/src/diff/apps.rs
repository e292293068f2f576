//! Changes of apps. Values are shown only for images, ports, mounts and devices: a Compose file may put a password
//! from its `.env` anywhere else.

use super::value_text::listed;
use super::{Difference, Kind, compare_common_keys, compare_sets, optional_text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::app_data::is_within;
use thermidor_model::spec::sharing::FOLDER_CONTENT;
use thermidor_model::spec::{
    AppPort, AppSpec, Arrival, DeviceMapping, HomeSpec, MountSource, Origin, PartMount, PartSpec, ServiceSpec,
};
use thermidor_model::{ServiceName, State};

const APP_RESTARTS: &str = "the app restarts";
const PART_RESTARTS: &str = "the part restarts";

/// The keys of a part, besides its variables, whose change concerns no other part.
const OWN_KEYS: [&str; 5] = ["command", "entrypoint", "healthcheck", "labels", "logging"];

/// Compose's keys for the fields that have other names.
const COMPOSE_KEYS: [(&str, &str); 12] = [
    ("build_target", "build.target"),
    ("cpus_max", "cpus"),
    ("device_requests", "gpus"),
    ("inner_ports", "expose"),
    ("memory_and_swap_bytes", "memswap_limit"),
    ("memory_max_bytes", "mem_limit"),
    ("memory_reserved_bytes", "mem_reservation"),
    ("mounts", "volumes"),
    ("network", "networks"),
    ("shm_size_bytes", "shm_size"),
    ("stop_grace_s", "stop_grace_period"),
    ("options", ""),
];

/// Adds the changes of all apps, including services that become apps and apps that become services.
pub(super) fn compare_apps(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let none = BTreeMap::new();
    let before = old.map_or(&none, |old| &old.services);
    let removed: Vec<(&ServiceName, &AppSpec)> = before
        .iter()
        .filter(|(name, _)| new.services.get(*name).is_none_or(|now| now.app.is_none()))
        .filter_map(|(name, was)| Some((name, was.app.as_deref()?)))
        .collect();

    for (name, now) in &new.services {
        let Some(app) = now.app.as_deref() else { continue };
        if let Some((was, former)) = before.get(name).and_then(|was| Some((was, was.app.as_deref()?))) {
            compare_entry(name, was, now, out);
            compare_app(name, former, app, state, out);
            continue;
        }

        let has_data = state.volumes.get(name.as_str()).is_some_and(|volume| volume.epoch > 0);
        let consequence =
            match removed.iter().find(|(_, gone)| gone.folder == app.folder || gone.project == app.project) {
                Some((gone, _)) => {
                    format!("it does not get the data of {gone}: an app's volume has the app's name")
                }
                None if has_data && state.settled_contents(name).is_empty() => {
                    format!("it does not see the files that a service has left in volume {name}")
                }
                None => String::new(),
            };
        out.add(format!("apps.{name}"), format!("from {}", app.folder), consequence);
        if now.internet {
            out.add(format!("apps.{name}.internet"), "true", "its ports answer all IPv6 clients");
        }
        for (part, spec) in &app.parts {
            out.add(format!("apps.{name}.{part}"), part_text(spec), "");
            add_host_resources(&format!("apps.{name}.{part}"), app, spec, out);
        }
    }

    for (name, app) in removed {
        let mut consequence = "it stops; its volume is kept".to_owned();
        if state.settled_contents(name).values().any(|arrival| arrival.is_copied_once()) {
            consequence += &format!(
                ". Its old folder and Docker volumes are out of date: `thermidor export {name} FOLDER` writes \
                 the current data"
            );
        }
        out.remove(format!("apps.{name}"), format!("from {}", app.folder), consequence);
    }
}

/// Compares the keys of an app's entry in home.yaml.
fn compare_entry(name: &ServiceName, was: &ServiceSpec, now: &ServiceSpec, out: &mut Difference) {
    let lan = |s: &ServiceSpec| optional_text(&s.lan, bool::to_string);
    out.compare_field(format!("apps.{name}.lan"), lan(was), lan(now), APP_RESTARTS);
    compare_common_keys(&format!("apps.{name}"), was, now, out);
}

fn compare_app(name: &ServiceName, was: &AppSpec, now: &AppSpec, state: &State, out: &mut Difference) {
    let what = |key: &str| format!("apps.{name}.{key}");
    for (part, spec) in &now.parts {
        let Some(before) = was.parts.get(part) else {
            out.add(what(part), part_text(spec), APP_RESTARTS);
            add_host_resources(&what(part), now, spec, out);
            continue;
        };
        let is_shared = now.parts.values().any(|other| other.owners().any(|owner| owner == part));
        compare_part(&what(part), before, spec, if is_shared { APP_RESTARTS } else { PART_RESTARTS }, out);
        compare_mounts(
            &what(&format!("{part}.volumes")),
            (was, before),
            (now, spec),
            state.settled_contents(name),
            out,
        );
    }

    for (part, spec) in was.parts.iter().filter(|(part, _)| !now.parts.contains_key(*part)) {
        out.remove(what(part), part_text(spec), format!("{APP_RESTARTS}; its data stays in the volume"));
    }

    out.compare_field(what("host.shared"), listed(&was.shared_paths), listed(&now.shared_paths), "");
    out.compare_field(
        what("sync_writes"),
        was.sync_writes.to_string(),
        now.sync_writes.to_string(),
        APP_RESTARTS,
    );
    out.compare_field(what("auto_update"), was.auto_update.to_string(), now.auto_update.to_string(), "");
    let loopback = |app: &AppSpec| {
        listed(
            app.loopback_ports
                .iter()
                .map(|(part, port)| format!("{} to {part}:{}", port.published, port.target)),
        )
    };
    out.compare_field(what("ports on 127.0.0.1"), loopback(was), loopback(now), "");
    let accepted = |app: &AppSpec| listed(app.accepted.iter().map(|caveat| caveat.as_str()));
    out.compare_field(what("accept"), accepted(was), accepted(now), "");
    for ended in was.caveats.difference(&now.caveats).filter(|caveat| !now.accepted.contains(*caveat)) {
        out.push(Kind::Changed, what(ended.as_str()), "", "", "it is no longer a to-do");
    }
    out.compare_field(what("once"), listed(&was.once), listed(&now.once), "");

    compare_by_name(&what("networks"), &was.networks, &now.networks, |_| APP_RESTARTS, out);
    compare_by_name(&what("inactive"), &was.on_demand, &now.on_demand, |_| "only for `thermidor run`", out);

    let both = now.contents.iter().filter_map(|(at, content)| Some((at, was.contents.get(at)?, content)));
    for (at, before, content) in both {
        let is_text = [before, content].iter().any(|content| matches!(content.origin, Origin::Text(_)));
        if (is_text && before.origin != content.origin) || before.arrival != content.arrival {
            out.push(Kind::Changed, what(&at.replace('/', ".")), "", "", APP_RESTARTS);
        }
    }
    if was.files_hash != now.files_hash {
        out.push(Kind::Changed, what("files"), "", "", APP_RESTARTS);
    }
}

/// Lists the paths and devices of the radiator that a new part gets.
fn add_host_resources(what: &str, app: &AppSpec, part: &PartSpec, out: &mut Difference) {
    for mount in &part.mounts {
        if !matches!(mount.source, MountSource::Volume { .. } | MountSource::Remote { .. }) {
            out.add(format!("{what}.volumes"), mount_text(app, mount), "");
        }
    }
    for device in &part.options.devices {
        out.add(format!("{what}.devices"), device_text(device), "");
    }
}

fn device_text(device: &DeviceMapping) -> String {
    format!("{} of the radiator at {}, {}", device.host, device.path, device.permissions)
}

fn part_text(part: &PartSpec) -> String {
    match (&part.build, &part.image) {
        (Some(build), _) => format!("built from {}", build.context),
        (None, image) => image.clone().unwrap_or_default(),
    }
}

/// Returns every field of a part by its key in Compose. They are serialised, so that a new field is compared too.
fn fields(part: &PartSpec) -> BTreeMap<String, Value> {
    let objects = [serde_json::to_value(part), serde_json::to_value(&part.options)];
    let all = objects.into_iter().flatten().filter_map(|value| value.as_object().cloned()).flatten();
    let key = |field: String| {
        COMPOSE_KEYS.iter().find(|(of, _)| *of == field).map_or(field, |(_, key)| (*key).into())
    };
    all.map(|(field, value)| (key(field), value)).collect()
}

/// Compares two versions of a part. `own_consequence` is shown for a change that concerns no other part.
fn compare_part(
    what: &str,
    was: &PartSpec,
    now: &PartSpec,
    own_consequence: &'static str,
    out: &mut Difference,
) {
    let image = |part: &PartSpec| part.image.clone().unwrap_or_default();
    out.compare_field(format!("{what}.image"), image(was), image(now), APP_RESTARTS);
    compare_by_name(
        &format!("{what}.environment"),
        &was.environment,
        &now.environment,
        |_| own_consequence,
        out,
    );
    compare_sets(format!("{what}.ports"), &was.ports, &now.ports, port_text, "", out);

    let had = &was.options.devices;
    let has = &now.options.devices;
    for gone in had.iter().filter(|device| !has.contains(device)) {
        out.remove(format!("{what}.devices"), device_text(gone), APP_RESTARTS);
    }
    for device in has.iter().filter(|device| !had.contains(device)) {
        out.add(format!("{what}.devices"), device_text(device), APP_RESTARTS);
    }

    let others = |part: &PartSpec| {
        let mut all = fields(part);
        all.retain(|key, _| {
            !["", "image", "environment", "ports", "volumes", "devices"].contains(&key.as_str())
        });
        all
    };
    let consequence = |key: &str| match key {
        "container_name" => "its container is renamed at its next start",
        _ if OWN_KEYS.contains(&key) => own_consequence,
        _ => APP_RESTARTS,
    };
    compare_by_name(what, &others(was), &others(now), consequence, out);
}

/// Compares two maps, and shows only the names that differ, since the values may be secret.
pub(super) fn compare_by_name<T: PartialEq>(
    what: &str,
    was: &BTreeMap<String, T>,
    now: &BTreeMap<String, T>,
    consequence: impl Fn(&str) -> &'static str,
    out: &mut Difference,
) {
    for name in was.keys().chain(now.keys()).collect::<BTreeSet<_>>() {
        let kind = match (was.get(name), now.get(name)) {
            (None, _) => Kind::Added,
            (_, None) => Kind::Removed,
            (a, b) if a == b => continue,
            _ => Kind::Changed,
        };
        out.push(kind, format!("{what}.{name}"), "", "", consequence(name));
    }
}

fn port_text(port: &AppPort) -> String {
    format!("{}:{}{}", port.published, port.target, if port.udp { "/udp" } else { "" })
}

fn source_text(app: &AppSpec, mount: &PartMount) -> String {
    match &mount.source {
        MountSource::Volume { at, .. } => {
            app.contents.get(at).map_or_else(|| at.clone(), |c| c.source_text(at))
        }
        MountSource::Host { path, .. } | MountSource::HostIfThere(path) => format!("{path} of the radiator"),
        MountSource::Shared { folder, at } => {
            format!("the shared folder {folder}{}", at.strip_prefix(FOLDER_CONTENT).unwrap_or(at))
        }
        MountSource::EngineSocket => "the socket of the radiator's engine".into(),
        MountSource::Remote { name, .. } => format!("the remote volume {name}"),
    }
}

fn mount_text(app: &AppSpec, mount: &PartMount) -> String {
    format!(
        "{} at {}{}",
        source_text(app, mount),
        mount.path,
        if mount.read_only { ", read-only" } else { "" }
    )
}

/// The path in the volume of a mount that may hold data which the app itself has written.
fn data_path<'a>(
    app: &AppSpec,
    mount: &'a PartMount,
    settled: &BTreeMap<String, Arrival>,
) -> Option<&'a String> {
    let MountSource::Volume { at, .. } = &mount.source else { return None };
    let content = app.contents.get(at)?;
    let is_data = !content.read_only || content.arrival.is_copied_once();
    (is_data && settled.keys().any(|folder| is_within(at, folder))).then_some(at)
}

/// Whether a writable mount moves into the volume from elsewhere, so that its present data stays behind.
fn leaves_data_outside(was: &PartMount, now: &PartMount) -> bool {
    !was.read_only
        && matches!(was.source, MountSource::Host { .. } | MountSource::Remote { .. })
        && matches!(now.source, MountSource::Volume { .. } | MountSource::Shared { .. })
}

fn compare_mounts(
    what: &str,
    (old, was): (&AppSpec, &PartSpec),
    (new, now): (&AppSpec, &PartSpec),
    settled: &BTreeMap<String, Arrival>,
    out: &mut Difference,
) {
    for gone in was.mounts.iter().filter(|gone| now.mounts.iter().all(|mount| mount.path != gone.path)) {
        let consequence = match data_path(old, gone, settled) {
            Some(at) => format!(
                "{APP_RESTARTS} without the data that it has there now: that stays at {at} in its volume"
            ),
            None => APP_RESTARTS.to_owned(),
        };
        out.remove(what, mount_text(old, gone), consequence);
    }

    for mount in now.mounts.iter().filter(|mount| !was.mounts.contains(mount)) {
        let to = mount_text(new, mount);
        let Some(before) = was.mounts.iter().find(|before| before.path == mount.path) else {
            out.add(what, to, APP_RESTARTS);
            continue;
        };

        let is_same_place =
            |at: &String| matches!(&mount.source, MountSource::Volume { at: now, .. } if now == at);
        match data_path(old, before, settled).filter(|at| !is_same_place(at)) {
            Some(at) if matches!(mount.source, MountSource::Shared { .. }) => {
                let consequence = format!(
                    "{APP_RESTARTS} without its own copy, which stays at {at} in its volume. To share what it has \
                     written, copy that out first"
                );
                out.push_loss(what, mount_text(old, before), to, consequence);
            }
            None if matches!(before.source, MountSource::Shared { .. }) && before.source != mount.source => {
                let consequence = format!(
                    "{APP_RESTARTS} without the files that it has there now: they stay in the shared folder's volume"
                );
                out.push_loss(what, mount_text(old, before), to, consequence);
            }
            Some(at) => {
                let consequence = format!(
                    "{APP_RESTARTS} without the data that it has there now: that stays at {at} in its volume, and is \
                     back with the former name"
                );
                out.push_loss(what, mount_text(old, before), to, consequence);
            }
            None if leaves_data_outside(before, mount) => {
                let consequence = format!(
                    "{APP_RESTARTS} with what its volume has or gets for that path, which may be older than what it has \
                     there now"
                );
                out.push_loss(what, mount_text(old, before), to, consequence);
            }
            None => out.push(Kind::Changed, what, mount_text(old, before), to, APP_RESTARTS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::difference;
    use super::*;
    use thermidor_model::spec::EnvValue;
    use thermidor_model::testing::{app_with_contents, declare, done, home_spec, home_with_app, joined};

    fn wiki() -> AppSpec {
        app_with_contents(&[("folder/data", Arrival::Empty)])
    }

    /// What `apply` shows in a home that has [`wiki`].
    fn after(new: &HomeSpec) -> Difference {
        let mut state = joined(1);
        let command = declare(&state, home_with_app("wiki", wiki()));
        done(&mut state, command);
        difference(state.spec(), new, &state)
    }

    #[test]
    fn removing_an_imported_app_warns_of_its_old_folder() {
        let mut state = joined(1);
        let command = declare(&state, home_with_app("wiki", wiki()));
        done(&mut state, command);
        state.volumes.get_mut("wiki").unwrap().settled.insert("unnamed".into(), Arrival::CopiedOnce);

        let shown = difference(state.spec(), &home_spec(1), &state).to_string();
        assert!(shown.contains("are out of date: `thermidor export wiki FOLDER`"), "{shown}");
    }

    #[test]
    fn an_app_is_shown_with_its_parts_and_keeps_its_volume_when_it_goes() {
        let new = home_with_app("wiki", wiki());
        let shown = difference(Some(&home_spec(1)), &new, &joined(1)).to_string();
        assert!(
            shown.starts_with("+ apps.wiki: from wiki\n+ apps.wiki.web: example/web:1\n+ volumes.wiki"),
            "{shown}"
        );
        assert!(after(&new).is_empty());

        let shown = after(&home_spec(1)).to_string();
        assert!(
            shown.starts_with("- apps.wiki: from wiki  (it stops; its volume is kept)\n- volumes.wiki"),
            "{shown}"
        );

        let shown = after(&home_with_app("pages", wiki())).to_string();
        assert!(shown.starts_with("+ apps.pages: from wiki  (it does not get the data of wiki"), "{shown}");
    }

    #[test]
    fn every_change_of_a_part_is_shown_and_no_value_that_may_be_secret() {
        let mut app = wiki();
        let part = app.parts.get_mut("web").unwrap();
        part.image = Some("example/web:2".into());
        part.environment.insert("PASSWORD".into(), EnvValue::Plain("hunter2".into()));
        part.command = Some(vec!["--password=hunter2".into()]);
        part.options.memory_max_bytes = Some(1 << 30);
        part.ports.push(AppPort { published: 53, target: 53, udp: true });
        app.files_hash = Some("another".into());

        let lines = [
            "~ apps.wiki.web.image: example/web:1 -> example/web:2  (the app restarts)",
            "+ apps.wiki.web.environment.PASSWORD  (the part restarts)",
            "+ apps.wiki.web.ports: 53:53/udp",
            "~ apps.wiki.web.command  (the part restarts)",
            "~ apps.wiki.web.mem_limit  (the app restarts)",
            "~ apps.wiki.files  (the app restarts)",
        ];
        assert_eq!(after(&home_with_app("wiki", app)).to_string().lines().collect::<Vec<_>>(), lines);
    }

    #[test]
    fn paths_and_devices_of_the_radiator_are_listed() {
        let mut app = wiki();
        let part = app.parts.get_mut("web").unwrap();
        let source = MountSource::Host { path: "/".into(), propagation: None };
        part.mounts.push(PartMount { source, path: "/media".into(), read_only: true });
        let stick = DeviceMapping {
            host: "/dev/ttyUSB0".into(),
            path: "/dev/stick".into(),
            permissions: "rw".into(),
        };
        part.options.devices.push(stick);
        let new = home_with_app("wiki", app);

        for changes in [difference(Some(&home_spec(1)), &new, &joined(1)), after(&new)] {
            let shown = changes.to_string();
            for line in [
                "+ apps.wiki.web.volumes: / of the radiator at /media, read-only",
                "+ apps.wiki.web.devices: /dev/ttyUSB0 of the radiator at /dev/stick, rw",
            ] {
                assert!(shown.contains(line), "{shown}");
            }
        }
    }

    #[test]
    fn a_renamed_folder_needs_consent_because_its_data_would_seem_gone() {
        let changes = after(&home_with_app("wiki", app_with_contents(&[("folder/pages", Arrival::Empty)])));
        let line = "~ apps.wiki.web.volumes: ./data at /mnt/0 -> ./pages at /mnt/0  (the app restarts without the data";
        assert!(changes.to_string().starts_with(line) && changes.removes_or_loses(), "{changes}");
    }

    #[test]
    fn a_folder_that_is_no_longer_the_radiators_needs_consent() {
        let mut app = wiki();
        app.parts.get_mut("web").unwrap().mounts[0].source =
            MountSource::Host { path: "/srv/data".into(), propagation: None };
        let changes =
            difference(Some(&home_with_app("wiki", app)), &home_with_app("wiki", wiki()), &joined(1));
        assert!(changes.to_string().contains("may be older") && changes.removes_or_loses(), "{changes}");
    }
}
