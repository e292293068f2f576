//! Copies that are interrupted and resumed, of volumes that change or are damaged in between.

use super::*;
use futures::FutureExt as _;
use std::process::Command;
use tempfile::TempDir;

const MIB: u64 = 1 << 20;

/// The service runs, and all its files were written long ago.
const RUNNING: SourceState = SourceState { idle_epoch: None, time_s: i64::MAX };
const STOPPED: SourceState = SourceState { idle_epoch: Some(7), ..RUNNING };

/// A folder with `volume`, `copy` and the journal.
struct CopyFixture(TempDir);

struct CopyCounts {
    compared: u64,
    copied: u64,
    done: u64,
    warnings: Vec<String>,
    /// `None` if the copy was interrupted.
    result: Option<anyhow::Result<Vec<Unreadable>>>,
}

impl CopyFixture {
    fn new(script: &str) -> Self {
        let fixture = Self(tempfile::tempdir().unwrap());
        fixture.shell(&format!("mkdir volume; {script}"));
        fixture
    }

    fn shell(&self, script: &str) -> String {
        let ran = Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).output().unwrap();
        assert!(ran.status.success(), "{ran:?}");
        String::from_utf8_lossy(&ran.stdout).into_owned()
    }

    /// Copies until the end, or is interrupted after `steps` chunks and files.
    fn run(
        &self,
        state: SourceState,
        steps: usize,
        ensure_source: impl Fn() -> anyhow::Result<()>,
    ) -> CopyCounts {
        let source = self.0.path().join("volume");
        let target = self.0.path().join("copy");
        let rescued = self.0.path().join("rescued");
        let journal = self.0.path().join("journal");
        self.shell("[ ! -e rescued ] || mv rescued $(mktemp -d rescued-XXXXXX)");

        let mut rejected = RejectedAttributes::default();
        let mut journal = CopyJournal::open(&journal).unwrap();
        let mut progress = ExportProgress::new(0);
        let copy = VolumeCopy {
            source: &source,
            state,
            ensure_source: &ensure_source,
            target: &target,
            rescued: &rescued,
            rejected: &mut rejected,
            journal: &mut journal,
            progress: &mut progress,
        };

        let mut running = Box::pin(copy.run());
        let result = (0..steps).find_map(|_| running.as_mut().now_or_never());
        drop(running);
        journal.commit().unwrap();
        let warnings = rejected.warnings("wiki");
        CopyCounts {
            compared: progress.compared,
            copied: progress.copied,
            done: progress.done,
            warnings,
            result,
        }
    }

    fn interrupt(&self, state: SourceState, steps: usize) -> CopyCounts {
        self.run(state, steps, || Ok(()))
    }

    /// Copies to the end, and requires an exact copy.
    fn finish(&self, state: SourceState) -> CopyCounts {
        let mut counts = self.interrupt(state, usize::MAX);
        assert!(counts.result.take().unwrap().unwrap().is_empty());

        // A name that was moved aside still counts as a link of a file that has stayed.
        self.shell(
            "for it in rescued*; do [ -d $it ] || continue; cp -a $it new; rm -r $it; mv new $it; done",
        );
        let list =
            "find . -printf '%p %y %m %U %G %n %T@ %l\\n' | sort; find . -type f -exec cksum {} + | sort";
        assert_eq!(self.shell(&format!("cd copy; {list}")), self.shell(&format!("cd volume; {list}")));
        counts
    }
}

fn files(count: u64, extension: &str) -> String {
    format!("for n in $(seq {count}); do yes $n | head -c 65536 >volume/$n.{extension}; done")
}

#[test]
fn a_resumed_copy_neither_reads_nor_writes_what_it_has() {
    for (count, state, extension) in [(10, STOPPED, "db"), (100, STOPPED, "db"), (100, RUNNING, "JPG")] {
        let fixture = CopyFixture::new(&files(count, extension));
        // The root takes one step, and each file two.
        let first = fixture.interrupt(state, 1 + 2 * (count as usize - 3));
        assert!(first.result.is_none());
        fixture.shell(&format!("echo edited >volume/1.{extension}; printf torn >>journal"));

        let second = fixture.finish(state);
        assert_eq!((second.compared, second.copied), (0, 3 * 65536 + 7), "{count} {extension}");
        assert_eq!(second.done.to_string(), fixture.shell("du -s -B1 volume | cut -f1").trim());
        let third = fixture.finish(state);
        assert_eq!((third.compared, third.copied), (0, 0));
    }
}

#[test]
fn a_large_file_goes_on_where_it_was_interrupted_and_keeps_its_holes() {
    let fixture = CopyFixture::new(
        "truncate -s 20m volume/disk; yes | head -c 8m >>volume/disk; truncate -s 40m volume/disk",
    );
    assert_eq!(fixture.interrupt(RUNNING, 1 + 5).copied, 5 * MIB);
    let resumed = fixture.finish(RUNNING);
    assert_eq!((resumed.compared, resumed.copied), (5 * MIB, 3 * MIB));
    assert!(fixture.0.path().join("copy/disk").metadata().unwrap().blocks() * BLOCK_BYTES < 9 * MIB);

    fixture.shell("fallocate --punch-hole --offset 21m --length 1m volume/disk");
    fixture.finish(RUNNING);
}

#[test]
fn times_prove_nothing_of_a_file_that_may_be_written() {
    let restarted = SourceState { idle_epoch: Some(8), ..STOPPED };
    let just_written = SourceState { time_s: 0, ..RUNNING };
    for (extension, before, after) in [
        ("db", RUNNING, RUNNING),
        ("db", RUNNING, STOPPED),
        ("db", STOPPED, RUNNING),
        ("db", STOPPED, restarted),
        ("jpg", just_written, RUNNING),
    ] {
        let fixture = CopyFixture::new(&files(2, extension));
        fixture.finish(before);
        let resumed = fixture.finish(after);
        assert_eq!((resumed.compared, resumed.copied), (2 * 65536, 0));
    }
}

#[test]
fn a_copy_that_has_changed_or_lost_its_bytes_is_written_again() {
    let fixture = CopyFixture::new(&files(2, "jpg"));
    fixture.finish(STOPPED);
    fixture.shell("truncate -s 0 copy/1.jpg; truncate -s 65536 copy/1.jpg; touch -r volume/1.jpg copy/1.jpg");
    assert_eq!(fixture.finish(STOPPED).copied, 65536);
}

const BEFORE: &str = "mkdir outside; cd volume; mkdir -p becomes-file/inner gone/inner swapped-a swapped-b
    for name in db db-wal becomes-folder becomes-link joined-a joined-b split-a gone/inner/file swapped-a/1.jpg \
        swapped-b/1.jpg; do echo $name >$name; touch -d 2020-01-01 $name; done
    ln split-a split-b; ln split-a split-c; ln -s ../outside was-link; ln -s db was-file-link; mkfifo pipe
    chown 12:34 db; chmod 2750 db; chown -h 5:6 was-link";

const CHANGES: &str = "cd volume; rm -r db-wal gone becomes-* was-* joined-b split-a
    echo DB >db; touch -d 2020-01-01 db; chmod 600 split-b
    mkdir becomes-folder was-link; echo new | tee was-link/file was-file-link becomes-file split-a
    ln -s nowhere becomes-link; ln joined-a joined-b
    mv swapped-a swapped; mv swapped-b swapped-a; mv swapped swapped-b";

#[test]
fn wherever_it_is_interrupted_the_copy_ends_as_the_later_volume() {
    for steps in 1.. {
        let fixture = CopyFixture::new(BEFORE);
        let first = fixture.interrupt(RUNNING, steps);
        fixture.shell(CHANGES);
        fixture.interrupt(RUNNING, steps / 2);
        fixture.finish(RUNNING);
        assert_eq!(fixture.shell("ls outside"), "");
        if first.result.is_some() {
            break;
        }
    }
}

#[test]
fn a_resumed_copy_destroys_nothing_that_it_had() {
    let contents = |fixture: &CopyFixture, folders: &str| {
        let listed =
            fixture.shell(&format!("find {folders} -type f -exec cat {{}} + -o -type l -printf 'to %l\\n'"));
        BTreeSet::from_iter(listed.lines().map(String::from))
    };
    for changes in [CHANGES, "rm -r volume/*; touch volume/db; ln -s elsewhere volume/was-link"] {
        let fixture = CopyFixture::new(BEFORE);
        fixture.finish(RUNNING);
        fixture.finish(RUNNING);
        assert!(!fixture.0.path().join("rescued").exists());

        let before = contents(&fixture, "copy");
        fixture.shell(changes);
        fixture.finish(RUNNING);
        assert_eq!(&before - &contents(&fixture, "copy rescued"), BTreeSet::new());
    }
}

#[test]
fn zeros_that_are_not_reported_as_a_hole_take_no_room() {
    let fixture = CopyFixture::new(
        "mount -t tmpfs none volume; (head -c 2m /dev/zero; echo data; head -c 2m /dev/zero) >volume/disk",
    );
    fixture.interrupt(RUNNING, usize::MAX);
    assert_eq!(fixture.shell("cmp volume/disk copy/disk 2>&1 || true; umount volume"), "");
    assert!(fixture.0.path().join("copy/disk").metadata().unwrap().blocks() * BLOCK_BYTES < 2 * MIB);
}

#[test]
fn each_run_reports_the_attributes_that_are_rejected_and_goes_on() {
    // Version 2, and then tag, permissions and id for the owner, user 7, the group, the mask and the others.
    let entries =
        [(1_u8, 6_u8), (2, 6), (4, 0), (16, 6), (32, 0)].map(|(tag, bits)| [tag, 0, bits, 0, 7, 0, 0, 0]);
    let acl = [&[2, 0, 0, 0], entries.as_flattened()].concat();
    let large = vec![1; 8000];

    for (mount, name, value) in [
        ("mount -t ramfs none copy", "system.posix_acl_access", acl),
        (
            "mkfs.ext4 -q -b 1024 image 4m; mount -o loop image copy; rmdir copy/lost+found",
            "trusted.large",
            large,
        ),
    ] {
        let fixture = CopyFixture::new(&format!(
            "mkdir copy; {mount}; mount -t tmpfs none volume; echo a >volume/a; ln volume/a volume/b"
        ));
        rustix::fs::setxattr(fixture.0.path().join("volume/a"), name, &value, XattrFlags::empty()).unwrap();
        let runs = [(); 2].map(|()| fixture.interrupt(STOPPED, usize::MAX));
        assert_eq!(fixture.shell("stat -c %h copy/b || true; umount copy volume"), "2\n");

        for CopyCounts { warnings, result, .. } in runs {
            assert!(result.unwrap().unwrap().is_empty());
            let expected = format!("{name} on files of wiki (1), such as ./a");
            assert!(warnings.len() == 1 && warnings[0].contains(&expected), "{warnings:?}");
        }
    }
}

#[test]
fn extended_attributes_follow_the_volume() {
    let fixture = CopyFixture::new("touch volume/1.jpg");
    let original = fixture.0.path().join("volume/1.jpg");
    let copy = fixture.0.path().join("copy/1.jpg");
    rustix::fs::setxattr(&original, "user.tag", b"summer", rustix::fs::XattrFlags::empty()).unwrap();
    fixture.finish(RUNNING);
    assert_eq!(rustix::fs::getxattr(&copy, "user.tag", &mut [0_u8; 16]), Ok(6));

    rustix::fs::removexattr(&original, "user.tag").unwrap();
    fixture.finish(RUNNING);
    assert_eq!(rustix::fs::getxattr(&copy, "user.tag", &mut [0_u8; 16]), Err(Errno::NODATA));
}

#[test]
fn a_snapshot_that_was_given_up_does_not_empty_the_copy() {
    let fixture = CopyFixture::new(&files(2, "db"));
    fixture.finish(RUNNING);
    fixture.shell("rm volume/*");
    assert!(fixture.run(RUNNING, usize::MAX, || anyhow::bail!("it is gone")).result.unwrap().is_err());
    assert_eq!(fixture.shell("ls copy"), "1.db\n2.db\n");
}

#[test]
fn a_full_disk_is_an_error_and_no_damage() {
    let fixture =
        CopyFixture::new(&format!("{}; mkdir copy; mount -t tmpfs -o size=100k none copy", files(2, "db")));
    let full = fixture.interrupt(STOPPED, usize::MAX);
    fixture.shell("mount -o remount,size=1m copy");
    let resumed = fixture.interrupt(STOPPED, usize::MAX);
    let difference = fixture.shell("diff -r volume copy || true; umount copy");

    assert_eq!(full.result.unwrap().unwrap_err().to_string(), "can't copy 2.db");
    assert!(resumed.result.unwrap().unwrap().is_empty());
    assert_eq!(difference, "");
}

/// An ext4 with a large folder of which one block is destroyed, a destroyed inode, and a file with a destroyed list of
/// extents. `in-block` has the number of names that were in that block.
const DAMAGED_EXT4: &str = r#"
    mkdir -p files/cur
    for n in $(seq 600); do echo "letter $n" >files/cur/a-letter-with-a-long-name-$n; done
    echo gone >files/note
    for n in $(seq 0 19); do echo piece | dd of=files/film bs=64k seek=$n conv=notrunc status=none; done
    mkfs.ext4 -q -b 1024 -d files image 16m
    e2fsck -fyD image >/dev/null || [ $? = 1 ]
    ask() { debugfs -R "$1" image 2>/dev/null; }
    destroy() { head -c $2 /dev/urandom | dd of=image bs=1 seek=$1 conv=notrunc status=none; }
    block=$(ask "bmap /cur 5")
    dd if=image bs=1024 skip=$block count=1 status=none | grep -ao 'a-letter-with-a-long-name' | wc -l >in-block
    destroy $((block * 1024)) 1024
    set -- $(ask "imap /note" | sed -n 's/.*block \([0-9]*\), offset \(.*\)/\1 \2/p')
    destroy $(($1 * 1024 + $2)) 128
    destroy $(($(ask "stat /film" | sed -n 's/.*(ETB0):\([0-9]*\).*/\1/p') * 1024)) 1024
    mount -o loop,ro image volume"#;

#[test]
fn everything_readable_of_a_damaged_file_system_is_saved_and_the_rest_is_named() {
    for is_resumed in [false, true] {
        let fixture = CopyFixture::new(DAMAGED_EXT4);
        if is_resumed {
            fixture.shell("cp -a files copy");
        }
        let result = fixture.interrupt(RUNNING, usize::MAX).result;
        fixture.shell("umount volume");

        let unreadable = result.unwrap().unwrap();
        let named = Vec::from_iter(unreadable.iter().map(|it| it.path.to_str().unwrap()));
        assert_eq!(named, ["cur", "film", "note"]);
        assert_eq!(fixture.shell("ls copy"), "cur\nfilm.damaged\nlost+found\n");
        let number = |script: &str| fixture.shell(script).trim().parse::<usize>().unwrap();
        let lost = number("cat in-block");
        assert_eq!(number("cat copy/cur/* | sort -u | grep -c '^letter [0-9]*$'"), 600 - lost);

        if is_resumed {
            fixture.shell("cmp rescued/film files/film; cmp rescued/note files/note");
            assert_eq!(number("ls rescued/cur | wc -l"), lost);
        } else {
            assert!(!fixture.0.path().join("rescued").exists());
        }
    }
}

/// On a disk that ignores case, `photos` exists as soon as `Photos` does, without being listed. Here it appears
/// after the listing.
#[test]
fn a_name_that_the_target_takes_for_another_ends_the_copy_and_moves_nothing_aside() {
    let fixture =
        CopyFixture::new("mkdir volume/Photos volume/photos copy; touch volume/Photos/1 copy/surplus");
    let add_alias = || {
        fixture.shell("mkdir copy/photos; touch copy/photos/1");
        Ok(())
    };

    let error = fixture.run(STOPPED, usize::MAX, add_alias).result.unwrap().err().unwrap();

    assert!(error.to_string().starts_with("can't copy photos: the target folder takes it for"), "{error:#}");
    assert_eq!(fixture.shell("ls rescued"), "surplus\n");
}
