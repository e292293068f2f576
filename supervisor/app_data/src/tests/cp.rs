//! `thermidor cp`, for a part that has [`DATA`] at /mnt/0 and a file at /mnt/1.

use super::fixture::{DATA, TestLine, TwoEnds, put, text};
use crate::live::container_paths::{ContainerPathError, PartView};
use crate::live::copy_in::{CopyEnds, CopyTally, Outgoing};
use crate::live::copy_out::fetch;
use crate::live_orders::{ImageVolumes, LiveOrder};
use crate::protocol::CopyOrder;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use thermidor_model::ServiceName;
use thermidor_model::spec::{AppSpec, Arrival, MountSource};
use thermidor_model::testing::app_with_contents;

fn app() -> (AppSpec, ImageVolumes) {
    let images = [("web".into(), [("/mnt/0/cache".into(), "unnamed/web/cache".into())].into())].into();
    (app_with_contents(&[(DATA, Arrival::Empty), ("folder/a.conf", Arrival::File)]), images)
}

pub(super) fn view() -> PartView {
    PartView::containing(&app().0, &app().1, None, Path::new("/mnt/0")).unwrap()
}

pub(super) fn send(
    line: &mut TestLine,
    from: &Path,
    to: &str,
    quiet_since: Option<i64>,
) -> anyhow::Result<CopyTally> {
    Outgoing::of(from, quiet_since)?.send(
        line,
        &view(),
        &CopyEnds { from, to: Path::new(to), keeps_owners: false },
    )
}

pub(super) fn copy_in(ends: &TwoEnds, from: &str, to: &str) -> anyhow::Result<CopyTally> {
    send(&mut ends.line(&[]), &ends.here.join(from), to, None)
}

pub(super) fn copy_out(ends: &TwoEnds, from: &str, to: &str) -> anyhow::Result<CopyTally> {
    let both = CopyEnds { from: Path::new(from), to: &ends.here.join(to), keeps_owners: true };
    fetch(&mut ends.line(&[]), &view(), &both, (0, 0))
}

#[test]
fn the_destination_is_chosen_as_docker_does() {
    for (from, to, lands) in [
        ("d/f", "old", Some("old/f")),
        ("d/f", "new", Some("new")),
        ("d/f", "old/file", Some("old/file")),
        ("d", "old", Some("old/d/f")),
        ("d/.", "old", Some("old/f")),
        ("d", "new", Some("new/f")),
        ("d/f", "new/", None),
        ("d", "new/deeper", None),
        ("d", "old/file", None),
        ("missing", "old", None),
    ] {
        let ends = TwoEnds::new();
        let there = ends.volume.join(DATA);
        for side in [&ends.here, &there] {
            put(side, "d/f", "copied");
            put(side, "old/file", "old");
        }

        let done =
            [copy_in(&ends, from, &format!("/mnt/0/{to}")), copy_out(&ends, &format!("/mnt/0/{from}"), to)];
        assert!(done.iter().all(|it| it.is_ok() == lands.is_some()), "{from} {to}: {done:?}");
        if let Some(path) = lands {
            assert_eq!([text(&there, path), text(&ends.here, path)], ["copied"; 2]);
        }
    }
}

#[test]
fn the_batches_of_a_long_copy_grow() {
    let ends = TwoEnds::new();
    (0..5200).for_each(|n| put(&ends.here, &format!("in/{n}"), ""));
    let mut line = ends.line(&[]);
    let (sender, batches) = std::sync::mpsc::channel::<usize>();
    line.before = Box::new(move |order| {
        if let CopyOrder::Live(LiveOrder::Place { entries, .. }) = order {
            sender.send(entries.len()).unwrap();
        }
    });

    send(&mut line, &ends.here.join("in"), "/mnt/0", None).unwrap();
    assert_eq!(Vec::from_iter(batches.try_iter())[8..], [512, 576, 17]);
    assert_eq!(ends.volume.join(DATA).join("in").read_dir().unwrap().count(), 5200);
}

#[test]
fn a_tree_comes_back_whole_across_batches_and_mounts() {
    let ends = TwoEnds::new();
    let mut files: Vec<_> = (0..1100).map(|n| (format!("many/{n}"), n.to_string())).collect();
    files.extend(
        [("large", "abc".repeat(3 << 20)), ("zeros", "\0".repeat(9)), ("cache/empty", String::new())]
            .map(|(name, body)| (name.into(), body)),
    );
    files.iter().for_each(|(name, body)| put(&ends.here.join("in"), name, body));

    assert_eq!(copy_in(&ends, "in/.", "/mnt/0").unwrap().files, 1103);
    assert!(ends.volume.join("unnamed/web/cache/empty").exists());
    assert_eq!(copy_out(&ends, "/mnt/0", "out").unwrap().files, 1103);
    assert!(files.iter().all(|(name, body)| text(&ends.here.join("out"), name) == *body));
}

#[test]
fn a_mounted_file_is_written_in_place() {
    let ends = TwoEnds::new();
    put(&ends.volume, "folder/a.conf", "old and long");
    put(&ends.here, "a", "new");
    let mounted = File::open(ends.volume.join("folder/a.conf")).unwrap();
    copy_in(&ends, "a", "/mnt/1").unwrap();
    assert_eq!(std::io::read_to_string(mounted).unwrap(), "new");
}

#[test]
fn links_and_modes_of_the_app_lead_nowhere_outside() {
    let ends = TwoEnds::new();
    let there = ends.volume.join(DATA);
    put(&ends.here, "private/key", "secret");
    put(&ends.here, "key", "new");
    put(&there, "sub/program", "1");
    fs::set_permissions(there.join("sub/program"), Permissions::from_mode(0o6755)).unwrap();
    symlink(ends.here.join("private"), there.join("door")).unwrap();
    symlink(ends.here.join("private/key"), there.join("key")).unwrap();
    for (target, name) in [("..", "sub/up"), ("sub/up/..", "chained"), ("..", "above")] {
        symlink(target, there.join(name)).unwrap();
    }

    for path in ["/mnt/0/door", "/mnt/0/door/key", "/mnt/0/key", "/mnt/0/../../.thermidor"] {
        assert!(copy_in(&ends, "key", path).is_err() && copy_out(&ends, path, "out").is_err(), "{path}");
    }
    assert_eq!(copy_out(&ends, "/mnt/0", "out").unwrap().skipped.count, 4);
    assert_eq!(ends.here.join("out/sub/up/sub/program").metadata().unwrap().mode() & 0o7777, 0o755);

    copy_in(&ends, "key", "/mnt/0").unwrap();
    assert_eq!([text(&ends.here, "private/key"), text(&there, "key")], ["secret", "new"]);
}

#[test]
fn an_inbox_gives_up_only_complete_files_and_replaces_none() {
    let ends = TwoEnds::new();
    let all = ["sub/done", "open", "a.part", ".hidden", "taken"];
    all.iter().for_each(|name| put(&ends.here, name, "scan"));
    put(&ends.volume.join(DATA), "taken", "earlier");
    let _scanner = File::options().append(true).open(ends.here.join("open")).unwrap();

    let moved = |since| send(&mut ends.line(&[]), &ends.here.join("."), "/mnt/0", Some(since)).unwrap().files;
    assert_eq!([moved(0), moved(i64::MAX)], [0, 1]);
    assert_eq!(all.map(|name| ends.here.join(name).exists()), [false, true, true, true, true]);
    assert_eq!(["sub/done", "taken"].map(|name| text(&ends.volume.join(DATA), name)), ["scan", "earlier"]);
}

#[test]
fn a_scan_is_consumed_once_and_whole_wherever_the_line_breaks() {
    for breaks in (0..7).flat_map(|number| [(number, false), (number, true)]) {
        let ends = TwoEnds::new();
        let (consume, consumed) = std::sync::mpsc::channel();
        put(&ends.here, "scan", vec![1; 5 << 20]);
        let mut line = ends.line(&[]);
        let scan = ends.volume.join(DATA).join("scan");
        line.breaks = Some(breaks);
        line.is_patient = true;
        line.before = Box::new(move |_| {
            if let Ok(about) = scan.metadata() {
                consume.send(about.len()).unwrap();
                fs::remove_file(&scan).unwrap();
            }
        });

        send(&mut line, &ends.here.join("."), "/mnt/0", Some(i64::MAX)).unwrap();
        assert_eq!(Vec::from_iter(consumed.try_iter()), [5 << 20], "{breaks:?}");
    }
}

#[test]
fn a_scan_stays_here_if_the_volume_goes_back_meanwhile() {
    let ends = TwoEnds::new();
    put(&ends.here, "scan", "1");
    let mut line = ends.line(&[]);
    let records = ends.volume.join(".thermidor");
    line.before = Box::new(move |order| {
        if matches!(order, CopyOrder::Live(LiveOrder::Place { .. })) {
            fs::remove_dir_all(&records).unwrap();
        }
    });

    assert!(send(&mut line, &ends.here.join("."), "/mnt/0", Some(i64::MAX)).is_err());
    assert_eq!(text(&ends.here, "scan"), "1");
}

#[test]
fn a_part_must_be_named_only_where_parts_disagree() {
    let (mut app, images) = app();
    app.parts.insert("db".into(), app.parts["web"].clone());
    let place =
        |part, path: &str| PartView::containing(&app, &images, part, Path::new(path))?.place(Path::new(path));
    assert_eq!(place(None, "/mnt/0/a"), Ok("folder/data/a".into()));
    assert_eq!(place(Some("web"), "/mnt/0/cache/a"), Ok("unnamed/web/cache/a".into()));
    assert!(matches!(place(None, "/mnt/0/cache/a"), Err(ContainerPathError::Ambiguous { .. })));
    assert!(matches!(place(None, "/mnt"), Err(ContainerPathError::Outside { .. })));
    assert!(matches!(place(Some("php"), "/mnt/0"), Err(ContainerPathError::UnknownPart { .. })));
}

#[test]
fn a_path_in_a_shared_folder_leads_to_that_folders_volume() {
    let (mut app, images) = app();
    let media = ServiceName::new("media").unwrap();
    app.parts.insert("db".into(), app.parts["web"].clone());
    app.parts.get_mut("web").unwrap().mounts[0].source =
        MountSource::Shared { folder: media.clone(), at: DATA.into() };
    let film = Path::new("/mnt/0/film");
    let cache = Path::new("/mnt/0/cache");

    let shared = PartView::containing(&app, &images, Some("web"), film).unwrap();
    assert_eq!(shared.shared_folder, Some(media));
    assert_eq!(shared.place(film), Ok("folder/data/film".into()));
    assert!(shared.place(cache).is_err(), "that is in the app's own volume");
    assert_eq!(PartView::containing(&app, &images, Some("web"), cache).unwrap().shared_folder, None);
    assert!(matches!(
        PartView::containing(&app, &images, None, film),
        Err(ContainerPathError::Ambiguous { .. })
    ));

    let folder = AppSpec { is_folder: true, ..AppSpec::default() };
    let path = Path::new("/data/film");
    assert_eq!(PartView::containing(&folder, &images, None, path).unwrap().place(path), shared.place(film));
}
