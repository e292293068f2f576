//! The import of a project that runs.

use super::arrivals::{AppliedApp, mounting};
use super::fixture::{TwoEnds, put, text};
use crate::takeover::{OldContainers, lost_connections, stop_order, take_over};
use std::cell::RefCell;
use std::path::PathBuf;
use thermidor_model::app_data::{UNNAMED, needs_import};
use thermidor_model::spec::{
    AppSpec, Arrival, Attachment, Condition, Content, Dependency, MountSource, Origin, PartNetwork, PartSpec,
};
use thermidor_services::docker::compose_project::{ProjectContainer, ProjectMount};

const AWAITED: [&str; 3] = ["folder/data", UNNAMED, "volumes/db"];

/// Returns an app whose part `web` depends on `db`.
fn wiki() -> AppSpec {
    let mut app = mounting(&["./data", "./wiki.db"]);
    let origin = Origin::DockerVolume("wiki_db".into());
    app.contents.insert("volumes/db".into(), Content { origin, read_only: false, arrival: Arrival::Empty });
    let needs = Dependency { condition: Condition::Started, is_optional: false, restarts: false };
    app.parts.get_mut("web").unwrap().depends_on.insert("db".into(), needs);
    app.parts.insert("db".into(), PartSpec::default());
    app
}

/// The app is declared while its project runs.
fn held() -> (TwoEnds, AppliedApp) {
    let ends = TwoEnds::new();
    let mut home = AppliedApp::default();
    for name in ["data/page", "data/draft", "wiki.db", "docker/wiki_db/table", "docker/3f9a/cache"] {
        put(&ends.here, name, "early");
    }
    for name in ["wiki_db", "3f9a"] {
        home.project.volumes.insert(name.into(), Ok(ends.here.join("docker").join(name)));
    }

    for part in ["db", "web"] {
        let name = part.to_owned();
        let part = Some(part.to_owned());
        home.project.containers.push(ProjectContainer {
            name,
            part,
            is_running: true,
            restarts: true,
            ..Default::default()
        });
    }
    home.project.containers[0].mounts.insert("/var/cache".into(), ProjectMount::Volume("3f9a".into()));
    home.project.containers[0].image_volumes.insert("/var/cache".into());

    home.apply(&ends, wiki()).unwrap();
    (ends, home)
}

/// A project whose containers write and delete something as they stop.
struct TestProject {
    folder: PathBuf,
    done: RefCell<Vec<String>>,
}

impl OldContainers for TestProject {
    fn containers(&self) -> anyhow::Result<Vec<ProjectContainer>> {
        Ok(Vec::new())
    }

    fn stop(&self, container: &ProjectContainer) -> anyhow::Result<()> {
        put(&self.folder, "wiki.db", "at the stop");
        put(&self.folder, "docker/wiki_db/table", "at the stop");
        thermidor_backup::volume_files::remove(&self.folder.join("data/draft"))?;
        self.done.borrow_mut().push(format!("stop {}", container.name));
        Ok(())
    }

    fn start(&self, container: &ProjectContainer) -> anyhow::Result<()> {
        self.done.borrow_mut().push(format!("start {}", container.name));
        Ok(())
    }

    fn keep_stopped(&self, container: &ProjectContainer) {
        self.done.borrow_mut().push(format!("keep {}", container.name));
    }
}

/// Returns how many requests followed the stop, and what was done to the containers.
fn import(ends: &TwoEnds, home: &AppliedApp, breaks: Option<usize>) -> (usize, String) {
    let mut copy = home.origins(ends).for_import(home.declared()).unwrap();
    let mut line = ends.line(&AWAITED);
    copy.in_use(&mut line).unwrap();
    line.asked = 0;
    line.breaks = breaks.map(|number| (number, true));
    let old = TestProject { folder: ends.here.clone(), done: RefCell::default() };
    let containers = stop_order(home.declared(), home.project.containers.clone());
    assert_eq!(take_over(&mut copy, &mut line, &old, &containers).is_ok(), breaks.is_none());
    (line.asked, old.done.into_inner().join(", "))
}

#[test]
fn an_app_waits_for_its_project_also_after_an_apply_on_another_machine() {
    let (_ends, mut home) = held();
    let first = home.declared().contents.clone();
    let awaited = home.declared().awaited(&home.settled);
    assert!(needs_import(&awaited) && awaited.keys().eq(&AWAITED), "{awaited:?}");

    home.project = Default::default();
    let elsewhere = TwoEnds::new();
    home.apply(&elsewhere, wiki()).unwrap();
    assert_eq!(home.declared().contents, first);
    let refused = home.origins(&elsewhere).for_import(home.declared()).unwrap_err();
    assert!(refused.to_string().starts_with("the volume wiki_db is no folder on this machine"), "{refused}");
}

#[test]
fn the_app_gets_everything_as_it_was_at_the_stop() {
    let (ends, home) = held();
    assert_eq!(import(&ends, &home, None).1, "stop web, stop db, keep web, keep db");
    let paths = ["folder/data/page", "folder/wiki.db", "volumes/db/table", "unnamed/db/var/cache/cache"];
    assert_eq!(paths.map(|path| text(&ends.volume, path)), ["early", "at the stop", "at the stop", "early"]);
    assert!(!ends.volume.join("folder/data/draft").exists());
}

#[test]
fn the_project_runs_again_after_a_failure_unless_the_app_may_have_its_data() {
    let (ends, home) = held();
    let requests = import(&ends, &home, None).0;
    for number in 0..requests {
        let (ends, home) = held();
        let is_last = number + 1 == requests;
        let then = if is_last { "keep web, keep db" } else { "start db, start web" };
        assert_eq!(import(&ends, &home, Some(number)).1, format!("stop web, stop db, {then}"));
        assert_eq!(ends.volume.join("volumes/db").exists(), is_last);
    }
}

#[test]
fn a_mount_that_only_the_running_project_has_is_named() {
    let (ends, mut home) = held();
    for (path, origin) in [("/mnt/0", "/srv/data"), ("/photos", "/srv/photos")] {
        home.project.containers[1].mounts.insert(path.into(), ProjectMount::Bind(origin.into()));
    }
    assert_eq!(home.origins(&ends).undeclared_mounts(home.declared()), ["/srv/photos at /photos in web"]);
}

#[test]
fn every_mount_that_would_stay_behind_is_named_and_none_is_copied_to_where_nothing_mounts_it() {
    let (ends, mut home) = held();
    put(&ends.here, "docker/wiki_uploads/photo", "early");
    home.project.volumes.insert("wiki_uploads".into(), Ok(ends.here.join("docker/wiki_uploads")));
    let volume = |name: &str| ProjectMount::Volume(name.into());
    let stopped = |name: &str, part: &str, path: &str, mount| ProjectContainer {
        name: name.into(),
        part: Some(part.into()),
        mounts: [(path.into(), mount)].into(),
        image_volumes: ["/var/cache".into()].into(),
        ..Default::default()
    };

    let containers = &mut home.project.containers;
    containers[1].mounts.insert("/uploads".into(), volume("wiki_uploads"));
    containers[1].mounts.insert("/var/cache".into(), volume("3f9a"));
    containers.extend([
        stopped("db-2", "db", "/var/cache", volume("77b0")),
        stopped("web-2", "web", "/photos", ProjectMount::Bind("/srv/photos".into())),
        stopped("search", "search", "/var/cache", volume("c0de")),
        stopped("dump", "dump", "/source", volume("3f9a")),
    ]);

    let mut app = home.declared().clone();
    app.parts.get_mut("web").unwrap().volumes_from.push(("db".into(), false));
    let named = [
        "the volume wiki_uploads at /uploads in web",
        "the volume 77b0 at /var/cache in db-2",
        "/srv/photos at /photos in web-2",
        "the volume c0de at /var/cache in search",
    ];
    assert_eq!(home.origins(&ends).undeclared_mounts(&app), named);

    let copy = home.origins(&ends).for_import(&app).unwrap();
    let unnamed = copy.sources.iter().map(|source| source.at.as_str()).filter(|at| at.starts_with(UNNAMED));
    assert_eq!(unnamed.collect::<Vec<_>>(), ["unnamed/db/var/cache"]);
}

#[test]
fn a_path_of_the_radiator_stands_only_for_the_same_folder() {
    let (ends, mut home) = held();
    let mut app = home.declared().clone();
    app.parts.get_mut("web").unwrap().mounts[0].source =
        MountSource::Host { path: "/srv/data".into(), propagation: None };
    for (mount, named) in [
        (ProjectMount::Bind("/srv/data".into()), 0),
        (ProjectMount::Bind("/srv/other".into()), 1),
        (ProjectMount::Volume("wiki_db".into()), 1),
    ] {
        home.project.containers[1].mounts.insert("/mnt/0".into(), mount);
        assert_eq!(home.origins(&ends).undeclared_mounts(&app).len(), named);
    }
}

#[test]
fn each_instance_gets_its_own_unnamed_volume() {
    let (ends, mut home) = held();
    put(&ends.here, "docker/77aa/cache", "second");
    home.project.volumes.insert("77aa".into(), Ok(ends.here.join("docker/77aa")));
    let mut second = ProjectContainer { name: "db-2".into(), ..home.project.containers[0].clone() };
    second.mounts.insert("/var/cache".into(), ProjectMount::Volume("77aa".into()));
    home.project.containers.push(second);

    let mut app = home.declared().clone();
    assert_eq!(home.origins(&ends).undeclared_mounts(&app), ["the volume 77aa at /var/cache in db-2"]);
    app.parts.insert("db-2".into(), PartSpec::default());
    assert!(home.origins(&ends).undeclared_mounts(&app).is_empty());

    let copy = home.origins(&ends).for_import(&app).unwrap();
    for (at, volume) in [("unnamed/db/var/cache", "3f9a"), ("unnamed/db-2/var/cache", "77aa")] {
        assert!(copy.sources.iter().any(|it| it.at == at && it.origin.ends_with(volume)), "{at}");
    }
}

#[test]
fn neighbours_and_names_that_would_be_lost_are_named() {
    let mut app = AppSpec { project: "wiki".into(), ..wiki() };
    let mut project = held().1.project;
    for (name, part) in &mut app.parts {
        let attachment = Attachment { names: [name.clone()].into(), ..Attachment::default() };
        part.network = PartNetwork::Joined([("default".to_owned(), attachment)].into());
    }
    project.containers[0].name = "wiki-db-1".into();
    project.containers[1].name = "other-web-1".into();
    project.networks.insert("wiki_default".into(), Default::default());
    project.networks.insert("proxy".into(), ["caddy".to_owned()].into());

    let lost = lost_connections(&app, &project);
    assert_eq!(lost.len(), 2, "{lost:?}");
    assert!(lost[0].contains("caddy on the network proxy") && lost[1].contains("other-web-1"), "{lost:?}");

    project.containers[1].project = Some("other".into());
    let applied = AppSpec { started_as: project.started_as(&app, None), ..app.clone() };
    assert_eq!(lost_connections(&applied, &project).len(), 1);
    project.containers.clear();
    assert_eq!(project.started_as(&app, Some(&applied)).as_deref(), Some("other"));
}
