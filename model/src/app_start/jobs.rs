//! Decides which parts are skipped at later starts once they have completed. Running a seed job again would overwrite
//! real data. But a server may exit with code 0 too, and some jobs prepare what a move leaves behind.

use crate::spec::system_paths::{PathKind, kind_of};
use crate::spec::{
    AppSpec, Condition, MountSource, PartMount, PartName, PartNetwork, PartSpec, Restart, ServiceSpec,
    WebSite,
};
use std::collections::BTreeSet;
use std::path::Path;

/// The folders where a hardened server has a tmpfs in which no job leaves anything.
const TEMPORARY_FOLDERS: [&str; 5] = ["/run", "/tmp", "/var/cache", "/var/run", "/var/tmp"];

impl AppSpec {
    /// Whether another part waits for the part `name` to complete, or `once:` lists it. Only then is it certain to be
    /// no server.
    pub fn is_awaited_job(&self, name: &str) -> bool {
        let mut dependencies = self.parts.values().filter_map(|part| part.depends_on.get(name));
        self.once.contains(name)
            || dependencies.any(|dependency| dependency.condition == Condition::Completed)
    }

    /// Whether the ports that a part's image exposes would show that the part is a server. A job often has a server's
    /// image, but then it has a command of its own.
    pub fn is_server_if_exposed(&self, name: &str) -> bool {
        let runs_image =
            self.parts.get(name).is_some_and(|it| it.command.is_none() && it.entrypoint.is_none());
        let is_needed = self.parts.values().any(|other| other.depends_on.contains_key(name));
        !self.is_awaited_job(name) && (runs_image || is_needed)
    }

    /// Returns the parts whose completion is recorded, unless [`Self::is_server_if_exposed`] rules them out.
    pub fn recorded_jobs(&self, sites: &[WebSite]) -> BTreeSet<PartName> {
        let serves = |name: &PartName, part: &PartSpec| {
            !part.ports.is_empty()
                || !part.inner_ports.is_empty()
                || part.healthcheck.as_ref().is_some_and(|health| !health.is_off())
                || sites.iter().any(|site| site.part.as_ref() == Some(name))
                || self.parts.values().any(|other| other.network == PartNetwork::OfPart(name.clone()))
        };

        let jobs = self.parts.iter().filter(|(name, part)| {
            let may_be_job =
                part.restart != Restart::Always && (self.is_awaited_job(name) || !serves(name, part));
            self.once.contains(*name) || (may_be_job && !self.has_transient_effect(name, part))
        });
        jobs.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the servers for which a job may wait by itself, because Compose waits only for their start. If the job
    /// is skipped, the parts that wait for its completion must wait for these servers instead.
    pub fn servers_awaited_through(&self, job: &str) -> BTreeSet<PartName> {
        let mut dependencies_on_job = self.parts.values().filter_map(|part| part.depends_on.get(job));
        if !dependencies_on_job.any(|dependency| dependency.condition == Condition::Completed) {
            return BTreeSet::new();
        }

        let needed = self.parts.get(job).into_iter().flat_map(|part| &part.depends_on);
        let started = needed.filter(|(_, it)| it.condition == Condition::Started).map(|(name, _)| name);
        started.filter(|name| self.parts.contains_key(*name)).cloned().collect()
    }

    /// Whether a job's work is lost with a move or a reboot.
    fn has_transient_effect(&self, name: &str, job: &PartSpec) -> bool {
        let options = &job.options;
        let shares_network = matches!(job.network, PartNetwork::Host | PartNetwork::OfPart(_));
        let may_configure_network = !options.cap_add.is_empty() || !options.sysctls.is_empty();
        let shares_pid_or_ipc =
            [&options.pid, &options.ipc].iter().any(|mode| mode.as_deref() == Some("host"));
        let shares_namespace = (shares_network && may_configure_network) || shares_pid_or_ipc;
        let touches_machine = options.privileged || !options.devices.is_empty() || shares_namespace;

        // Through the network, the job may fill a database that is in memory.
        let needed = self.needed_by(name);
        let fills_memory = needed.iter().filter_map(|other| self.parts.get(other)).any(|other| {
            let in_memory = other.mounts.iter().filter(|mount| is_tmpfs(mount)).map(|mount| &mount.path);
            let is_temporary =
                |path: &String| TEMPORARY_FOLDERS.iter().any(|it| Path::new(path).starts_with(it));
            !in_memory.chain(other.options.tmpfs.keys()).all(is_temporary)
        });

        // It may also fill the memory or the layer of a server without a volume. A cache beside a database is no
        // reason to repeat a seed.
        let servers = needed.iter().filter(|other| !self.is_awaited_job(other));
        let servers: Vec<&PartSpec> = servers.filter_map(|other| self.parts.get(other)).collect();
        let fills_layer = !servers.is_empty() && !servers.iter().flat_map(|it| &it.mounts).any(keeps_writes);

        touches_machine
            || fills_memory
            || fills_layer
            || !options.tmpfs.is_empty()
            || job.mounts.iter().any(|mount| is_tmpfs(mount) || self.mounts_machine_resource(mount))
    }

    fn mounts_machine_resource(&self, mount: &PartMount) -> bool {
        match &mount.source {
            MountSource::EngineSocket => true,
            // A socket or a device takes orders even if it is mounted read-only.
            MountSource::Host { path, .. } => {
                kind_of(path) == PathKind::System || !(mount.read_only || self.is_shared(path))
            }
            _ => false,
        }
    }
}

fn is_tmpfs(mount: &PartMount) -> bool {
    let MountSource::Remote { options, .. } = &mount.source else { return false };
    options.get("type").is_some_and(|kind| kind == "tmpfs")
}

fn keeps_writes(mount: &PartMount) -> bool {
    let is_storage = match &mount.source {
        MountSource::Volume { .. } | MountSource::Shared { .. } | MountSource::Remote { .. } => {
            !is_tmpfs(mount)
        }
        MountSource::Host { path, .. } => kind_of(path) != PathKind::System,
        MountSource::HostIfThere(_) | MountSource::EngineSocket => false,
    };
    is_storage && !mount.read_only
}

impl ServiceSpec {
    /// Returns [`AppSpec::recorded_jobs`], or an empty set if the service is not an app.
    pub fn recorded_jobs(&self) -> BTreeSet<PartName> {
        self.app.as_ref().map(|app| app.recorded_jobs(&self.web)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{AppPort, Dependency};

    fn job(app: &mut AppSpec) -> &mut PartSpec {
        app.parts.get_mut("job").unwrap()
    }

    fn mount(app: &mut AppSpec, source: MountSource, read_only: bool) {
        job(app).mounts.push(PartMount { source, path: "/data".into(), read_only });
    }

    fn host(path: &str) -> MountSource {
        MountSource::Host { path: path.into(), propagation: None }
    }

    fn depend(app: &mut AppSpec, part: &str, on: &str, condition: Condition) {
        let dependency = Dependency { condition, is_optional: false, restarts: false };
        app.parts.get_mut(part).unwrap().depends_on.insert(on.into(), dependency);
    }

    fn db_with_volume(app: &mut AppSpec, read_only: bool) {
        let source = MountSource::Volume { at: "volumes/db".into(), seed: true };
        app.parts.get_mut("db").unwrap().mounts.push(PartMount { source, path: "/db".into(), read_only });
        depend(app, "job", "db", Condition::Started);
    }

    fn db_with_tmpfs(app: &mut AppSpec, path: &str) {
        app.parts.get_mut("db").unwrap().options.tmpfs.insert(path.into(), String::new());
        db_with_volume(app, false);
    }

    fn app() -> AppSpec {
        let parts = ["db", "job"].map(|name| (name.to_owned(), PartSpec::default())).into();
        AppSpec { parts, ..AppSpec::default() }
    }

    #[test]
    fn a_job_is_recorded_unless_it_may_serve_or_its_work_stays_behind() {
        const PORT: AppPort = AppPort { published: 80, target: 80, udp: false };
        type Case = (&'static str, fn(&mut AppSpec), bool);
        let cases: [Case; 21] = [
            ("no `restart:`", |_| {}, true),
            ("restart: no", |app| job(app).restart = Restart::No, true),
            ("restart: always", |app| job(app).restart = Restart::Always, false),
            ("a port", |app| job(app).ports.push(PORT), false),
            (
                "a port, but it is awaited",
                |app| {
                    job(app).ports.push(PORT);
                    depend(app, "db", "job", Condition::Completed);
                },
                true,
            ),
            (
                "a volume",
                |app| mount(app, MountSource::Volume { at: "volumes/a".into(), seed: true }, false),
                true,
            ),
            ("it writes to the machine", |app| mount(app, host("/srv/photos"), false), false),
            ("it reads from the machine", |app| mount(app, host("/srv/photos"), true), true),
            (
                "it writes to a NAS",
                |app| {
                    mount(app, host("/mnt/nas/photos"), false);
                    app.shared_paths.insert("/mnt/nas".into());
                },
                true,
            ),
            ("a socket", |app| mount(app, host("/run/dbus/bus.sock"), true), false),
            ("Docker's socket", |app| mount(app, MountSource::EngineSocket, true), false),
            ("privileged", |app| job(app).options.privileged = true, false),
            (
                "it sets up another part's network",
                |app| {
                    job(app).network = PartNetwork::OfPart("db".into());
                    job(app).options.cap_add.push("NET_ADMIN".into());
                },
                false,
            ),
            ("a tmpfs", |app| job(app).options.tmpfs = [("/work".into(), String::new())].into(), false),
            (
                "a volume in memory",
                |app| {
                    let options = [("type".to_owned(), "tmpfs".to_owned())].into();
                    mount(app, MountSource::Remote { name: "shared".into(), options }, false);
                },
                false,
            ),
            ("its database is in memory", |app| db_with_tmpfs(app, "/var/lib/mysql"), false),
            ("its server has no volume", |app| depend(app, "job", "db", Condition::Started), false),
            ("its server only reads a volume", |app| db_with_volume(app, true), false),
            (
                "it needs a cache beside its database",
                |app| {
                    db_with_volume(app, false);
                    app.parts.insert("cache".into(), PartSpec::default());
                    depend(app, "job", "cache", Condition::Started);
                },
                true,
            ),
            ("its database is hardened", |app| db_with_tmpfs(app, "/tmp"), true),
            (
                "`once:` decides",
                |app| {
                    job(app).options.privileged = true;
                    app.once.insert("job".into());
                },
                true,
            ),
        ];

        for (what, change, is_recorded) in cases {
            let mut app = app();
            change(&mut app);
            let service = ServiceSpec { app: Some(Box::new(app)), ..ServiceSpec::bare() };
            assert_eq!(service.recorded_jobs().contains("job"), is_recorded, "{what}");
        }
    }

    #[test]
    fn an_exposed_port_marks_a_server_unless_the_file_shows_a_job() {
        let mut app = app();
        assert!(app.is_server_if_exposed("job"), "it runs what its image is for");
        job(&mut app).command = Some(vec!["seed".into()]);
        assert!(!app.is_server_if_exposed("job"));
        depend(&mut app, "db", "job", Condition::Started);
        assert!(app.is_server_if_exposed("job"), "the command may be a server's options");
        depend(&mut app, "db", "job", Condition::Completed);
        assert!(!app.is_server_if_exposed("job"));
    }
}
