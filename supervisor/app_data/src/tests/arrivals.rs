//! How contents arrive, at the first `apply` and at later ones.

use super::fixture::{TwoEnds, put, text};
use crate::archive::FileArchive;
use crate::arrivals::{AppSurroundings, Arrangement, arrange, mount_folders};
use crate::live::followed::FolderBeginning;
use crate::origins::AppOrigins;
use crate::placing::never_copied;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::time::SystemTime;
use thermidor_model::app_data::UNNAMED;
use thermidor_model::spec::{AppSpec, Arrival, Caveat, Origin};
use thermidor_model::testing::app_with_contents;
use thermidor_services::docker::compose_project::ComposeProject;

/// What a home remembers from one `apply` to the next.
#[derive(Default)]
pub struct AppliedApp {
    pub app: Option<AppSpec>,
    pub archive: FileArchive,
    pub settled: BTreeMap<String, Arrival>,
    pub project: ComposeProject,
}

/// Returns an app as it is read from a Compose file with these mounts.
pub fn mounting(mounts: &[&str]) -> AppSpec {
    let at = |mount: &str| format!("folder{}", mount.trim_start_matches('.').trim_end_matches(":ro"));
    let paths: Vec<String> = mounts.iter().map(|mount| at(mount)).collect();
    let mut app =
        app_with_contents(&paths.iter().map(|at| (at.as_str(), Arrival::Empty)).collect::<Vec<_>>());
    for mount in mounts.iter().filter(|mount| mount.ends_with(":ro")) {
        app.contents.get_mut(&at(mount)).unwrap().read_only = true;
    }
    app
}

impl AppliedApp {
    pub fn origins<'a>(&'a self, ends: &'a TwoEnds) -> AppOrigins<'a> {
        AppOrigins { settled: &self.settled, project: &self.project, base: &ends.here }
    }

    pub fn apply(&mut self, ends: &TwoEnds, mut app: AppSpec) -> anyhow::Result<Arrangement> {
        let around = AppSurroundings {
            origins: self.origins(ends),
            home_file: &ends.here.join("home.yaml"),
            data: &ends.volume,
            former: self.app.as_ref(),
            former_archive: &self.archive,
            is_under_sudo: true,
            mount_folders: &[ends.here.join("mnt").display().to_string()],
        };
        let arranged = arrange(&mut app, &around)?;
        self.archive = arranged.archive.as_deref().map(FileArchive::unpack).transpose()?.unwrap_or_default();
        self.app = Some(app);
        Ok(arranged)
    }

    pub fn declared(&self) -> &AppSpec {
        self.app.as_ref().unwrap()
    }

    fn run(&mut self) {
        self.settled =
            self.declared().contents.iter().map(|(at, content)| (at.clone(), content.arrival)).collect();
        self.settled.insert(UNNAMED.into(), Arrival::Empty);
    }

    fn arrivals(&self) -> Vec<Arrival> {
        self.declared().contents.values().map(|content| content.arrival).collect()
    }
}

const MOUNTS: [&str; 7] =
    ["./a.conf", "./big.db", "./conf:ro", "./data", "./empty", "./films:ro", "./nginx.conf"];

fn usual() -> (TwoEnds, AppliedApp, Arrangement) {
    let ends = TwoEnds::new();
    let mut home = AppliedApp::default();
    for small in ["a.conf", "conf/site", "data/page"] {
        put(&ends.here, small, "1");
    }
    for large in ["big.db", "films/one"] {
        put(&ends.here, large, vec![1; 2 << 20]);
    }
    fs::create_dir(ends.here.join("empty")).unwrap();

    let arranged = home.apply(&ends, mounting(&MOUNTS)).unwrap();
    (ends, home, arranged)
}

#[test]
fn small_settings_travel_and_data_is_copied_once() {
    use Arrival::{CopiedOnce, Empty, FileCopiedOnce, SettingsFolder};
    let (ends, home, arranged) = usual();
    assert_eq!(
        home.arrivals(),
        [Arrival::File, FileCopiedOnce, SettingsFolder, CopiedOnce, Empty, CopiedOnce, Empty]
    );
    let packed: Vec<_> = home.archive.0.keys().map(|path| path.to_str().unwrap()).collect();
    assert_eq!(packed, ["folder/a.conf", "folder/conf", "folder/conf/site", "folder/empty"]);
    assert_eq!(arranged.missing, ["./nginx.conf"]);
    assert!(matches!(&arranged.warnings[..], [only] if only.starts_with("./nginx.conf does not exist")));

    let mut copy = home.origins(&ends).for_apply(home.declared()).unwrap().unwrap();
    copy.at_rest(&mut ends.line(&["folder/big.db", "folder/data", "folder/films"])).unwrap();
    assert_eq!(text(&ends.volume, "folder/data/page"), "1");
    assert_eq!(ends.volume.join("folder/big.db").metadata().unwrap().len(), 2 << 20);
}

#[test]
fn a_later_apply_changes_nothing_whatever_has_become_of_the_folder() {
    let (ends, mut home, _) = usual();
    home.run();
    let first = home.declared().clone();

    File::open(ends.here.join("a.conf")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    fs::remove_dir_all(ends.here.join("films")).unwrap();
    put(&ends.here, "films/small", "1");
    assert!(home.apply(&ends, mounting(&MOUNTS)).unwrap().warnings.is_empty());
    assert_eq!(*home.declared(), first);
    assert!(home.origins(&ends).for_apply(&first).unwrap().is_none());

    let elsewhere = TwoEnds::new();
    fs::create_dir(elsewhere.here.join("a.conf")).unwrap();
    assert_eq!(home.apply(&elsewhere, mounting(&MOUNTS)).unwrap().warnings.len(), 2);
    assert_eq!(*home.declared(), first);

    put(&ends.here, "conf/site", "22");
    put(&ends.here, "nginx.conf", "forgotten");
    assert_eq!(home.apply(&ends, mounting(&MOUNTS)).unwrap().changed, ["./conf", "./nginx.conf"]);
    assert_eq!(home.arrivals()[6], Arrival::File);
}

#[test]
fn an_interrupted_copy_is_not_completed_from_a_machine_without_the_data() {
    let (_, mut home, _) = usual();
    let first = home.arrivals();
    let elsewhere = TwoEnds::new();
    fs::create_dir(elsewhere.here.join("data")).unwrap();
    home.apply(&elsewhere, mounting(&MOUNTS)).unwrap();
    assert_eq!(home.arrivals(), first);
    assert!(home.origins(&elsewhere).for_apply(home.declared()).unwrap().is_none());
}

#[test]
fn a_missing_secret_is_refused_until_the_home_has_it() {
    let ends = TwoEnds::new();
    let mut home = AppliedApp::default();
    let secret = || app_with_contents(&[("folder/password", Arrival::File)]);
    assert!(home.apply(&ends, secret()).unwrap_err().to_string().starts_with("./password is missing"));

    put(&ends.here, "password", "hunter2");
    home.apply(&ends, secret()).unwrap();

    fs::remove_file(ends.here.join("password")).unwrap();
    home.apply(&ends, secret()).unwrap();
    assert_eq!(home.archive.0.len(), 1);
}

#[test]
fn home_yaml_and_git_do_not_restart_an_app_that_reads_their_folder() {
    let ends = TwoEnds::new();
    let mut home = AppliedApp::default();
    for name in ["home.yaml", ".git/HEAD", "index.html"] {
        put(&ends.here, name, "1");
    }
    home.apply(&ends, mounting(&[".:ro"])).unwrap();
    let packed: Vec<_> = home.archive.0.keys().map(|path| path.to_str().unwrap()).collect();
    assert_eq!(packed, ["folder", "folder/index.html"]);

    let warnings = AppliedApp::default().apply(&ends, mounting(&["."])).unwrap().warnings;
    assert!(warnings[0].contains("contains home.yaml"), "{warnings:?}");
}

#[test]
fn a_folder_in_another_comes_with_it_unless_a_link_leads_to_it() {
    let ends = TwoEnds::new();
    let disk = TwoEnds::new();
    let mut home = AppliedApp::default();
    put(&ends.here, "data/db/table", "1");
    put(&disk.here, "one", "2");
    std::os::unix::fs::symlink(&disk.here, ends.here.join("data/photos")).unwrap();
    home.apply(&ends, mounting(&["./data", "./data/db", "./data/photos"])).unwrap();

    let mut copy = home.origins(&ends).for_apply(home.declared()).unwrap().unwrap();
    assert_eq!(copy.sources.len(), 2);
    copy.at_rest(&mut ends.line(&["folder/data"])).unwrap();
    assert!(ends.volume.join("folder/data/photos").symlink_metadata().unwrap().is_dir());
    assert_eq!(
        [text(&ends.volume, "folder/data/db/table"), text(&ends.volume, "folder/data/photos/one")],
        ["1", "2"]
    );
}

#[test]
fn data_that_comes_after_an_empty_start_arrives_as_edits() {
    let ends = TwoEnds::new();
    let mut home = AppliedApp::default();
    home.apply(&ends, mounting(&["./data"])).unwrap();
    home.run();
    put(&ends.here, "data/page", "1");
    let beginning =
        |home: &mut AppliedApp| home.apply(&ends, mounting(&["./data"])).unwrap().followed[0].beginning;
    assert_eq!(beginning(&mut home), FolderBeginning::Empty);
    assert_eq!(home.arrivals(), [Arrival::Empty]);
    assert!(home.origins(&ends).for_apply(home.declared()).unwrap().is_none());

    home.settled.insert(UNNAMED.into(), Arrival::CopiedOnce);
    assert_eq!(beginning(&mut home), FolderBeginning::Copied, "it was imported");
}

#[test]
fn a_machine_with_neither_a_source_nor_the_former_archive_is_refused() {
    let (ends, mut home, _) = usual();
    home.run();
    home.archive = FileArchive::default();
    fs::remove_file(ends.here.join("conf/site")).unwrap();

    let refused = home.apply(&ends, mounting(&MOUNTS)).unwrap_err().to_string();
    assert!(refused.starts_with("./conf is an empty folder, and this machine lacks"), "{refused}");

    put(&ends.here, "conf/site", "1");
    home.apply(&ends, mounting(&MOUNTS)).unwrap();
}

#[test]
fn a_volume_from_before_a_copy_shows_what_it_lacks() {
    let ends = TwoEnds::new();
    let mut home = AppliedApp::default();
    let lacking = || never_copied(&ends.root(), &["folder/data", "folder/later"]).unwrap();
    assert!(lacking().is_empty(), "it may not be mounted");

    put(&ends.here, "data/page", "1");
    home.apply(&ends, mounting(&["./data"])).unwrap();
    let mut copy = home.origins(&ends).for_apply(home.declared()).unwrap().unwrap();
    copy.at_rest(&mut ends.line(&["folder/data"])).unwrap();
    assert_eq!(lacking(), [("folder/later", true)]);

    put(&ends.volume, "folder/later/page", "the app's");
    assert_eq!(lacking(), [("folder/later", false)]);
}

#[test]
fn a_new_mount_is_refused_if_its_disk_is_absent_or_sudo_has_changed_its_meaning() {
    let ends = TwoEnds::new();
    fs::create_dir_all(ends.here.join("mnt/disk")).unwrap();
    fs::create_dir_all(ends.here.join("srv/nas")).unwrap();
    put(&ends.here, "mnt/full/film", "1");

    for (path, is_refused) in [
        ("./mnt/disk", true),
        ("./mnt/disk/films", true),
        ("~/thermidor-has-no-such-folder", true),
        ("./srv/nas", true),
        ("./mnt/full", false),
        ("./srv/new", false),
    ] {
        let mut app = app_with_contents(&[("outside/data", Arrival::Empty)]);
        app.contents.get_mut("outside/data").unwrap().origin = Origin::Path(path.into());
        let mut home = AppliedApp::default();
        assert_eq!(!home.apply(&ends, app.clone()).unwrap().refusals.is_empty(), is_refused, "{path}");
        assert!(home.apply(&ends, app).unwrap().refusals.is_empty(), "{path} is declared already");
    }
}

#[test]
fn an_empty_folder_may_be_accepted_or_shared_unless_its_disk_is_known_to_be_absent() {
    let ends = TwoEnds::new();
    for (folder, is_refused) in [("srv/new", false), ("mnt/disk", true)] {
        let path = ends.here.join(folder);
        fs::create_dir_all(&path).unwrap();
        let with_content = |at: &str| {
            let mut app = app_with_contents(&[(at, Arrival::Empty)]);
            app.contents.get_mut(at).unwrap().origin = Origin::Path(path.display().to_string());
            app
        };
        let accepting = AppSpec { accepted: [Caveat::EmptyFolders].into(), ..with_content("outside/data") };
        let shared = AppSpec { is_folder: true, ..with_content("folder") };
        for app in [accepting, shared] {
            let refusals = AppliedApp::default().apply(&ends, app).unwrap().refusals;
            assert_eq!(!refusals.is_empty(), is_refused, "{folder}: {refusals:?}");
        }
    }
}

#[test]
fn the_mount_points_of_fstab_count_like_mnt() {
    let fstab = "# /dev/sdc1 /old ext4 defaults
UUID=1 / ext4 defaults 0 1
UUID=2 none swap sw 0 0
nas:/films /srv/my\\040films nfs nofail 0 0
/srv/a /srv/b none ro,bind
";
    assert_eq!(mount_folders(fstab), ["/media", "/mnt", "/run/media", "/srv/my films"]);
}
