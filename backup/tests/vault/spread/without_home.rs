//! The way out without a home: `join`, and the manual's program on zfec, each followed by the stock restic.

use super::circle::{Circle, FIVE, FOLDER, files_below, triples};
use super::{flip_last_byte, forged};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use thermidor_backup::spread::coding::interpolate;
use thermidor_backup::spread::{JoinError, join};
use thermidor_backup::vault::{BlobName, Folder};
use thermidor_model::name::HomeName;

/// Debian's Python, which has `python3-zfec` and `python3-mnemonic`.
fn python(program: &str) -> Command {
    let mut python = Command::new("/usr/bin/python3");
    python.args(["-c", program]);
    python
}

fn output(command: &mut Command) -> Vec<u8> {
    let done = command.output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    done.stdout
}

fn program_of_the_manual(number: usize) -> &'static str {
    let manual = include_str!("../../../../docs/reference/spread-backups.md");
    manual.split("```python\n").nth(number).unwrap().split("```").next().unwrap()
}

fn folders(bob: &Circle, friends: &[&str]) -> Vec<PathBuf> {
    friends.iter().map(|friend| bob.folder(friend)).collect()
}

#[test]
fn every_share_of_every_count_is_that_of_zfec() {
    let program = "import sys, zfec\n\
        for k in range(2, 15):\n \
          blocks = [bytes((7 * at * at + 31 * block * at + block) % 256 for at in range(300)) for block in range(k)]\n \
          sys.stdout.buffer.write(b''.join(zfec.Encoder(k, 256).encode(blocks)))";

    let mut ours = Vec::new();
    for k in 2..15_usize {
        let block = |block: usize| {
            (0..300).map(|at| (7 * at * at + 31 * block * at + block) as u8).collect::<Vec<_>>()
        };
        let blocks: Vec<_> = (0..k).map(|number| (number as u8, block(number))).collect();
        ours.extend((0..=255).flat_map(|number| interpolate(&blocks, number)));
    }

    assert!(ours == output(&mut python(program)));
}

#[tokio::test(flavor = "multi_thread")]
async fn any_three_folders_give_the_same_repository_with_join_and_with_zfec() {
    let mut bob = Circle::new().await;
    bob.back_up().await;

    let out = |name: String| bob.dir.path().join(name);
    let all = join(&out("all".into()), &folders(&bob, &FIVE)).unwrap();
    assert_eq!((all.snapshots, all.left_out, all.lost.len(), all.damaged.len()), (1, 0, 0, 0));
    let whole = files_below(&out("all".into()));

    for friends in triples() {
        let ours = out(friends.concat());
        let theirs = out(friends.join("-"));
        join(&ours, &folders(&bob, &friends)).unwrap();
        output(python(program_of_the_manual(1)).arg(&theirs).args(folders(&bob, &friends)));
        assert!(files_below(&ours) == whole && files_below(&theirs) == whole, "{friends:?}");
    }

    let by_zfec = out("lac-port-colline".into());
    let restored = out("restored".into());
    bob.stock_restic(&by_zfec, &["check", "--read-data"]);
    bob.stock_restic(&by_zfec, &["restore", "latest", "--target", restored.to_str().unwrap()]);
    assert!(files_below(&restored) == files_below(&bob.photos()));

    fs::write(out("words".into()), bob.kit.words().unwrap().join(" ")).unwrap();
    let spread = bob.kit.password(&HomeName::spread(), &Folder::new(FOLDER).unwrap());
    for (name, password) in [(FOLDER, spread), ("lac", bob.kit.repository(&HomeName::new("lac").unwrap()))] {
        let words = fs::File::open(out("words".into())).unwrap();
        let printed = output(python(program_of_the_manual(2)).arg(name).stdin(words));
        assert_eq!(String::from_utf8(printed).unwrap().trim(), password.unwrap().expose());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn join_goes_around_damage_and_refuses_what_cannot_work() {
    let mut bob = Circle::new().await;
    bob.back_up().await;
    let out = |name: &str| bob.dir.path().join(name);
    let refusal = |folders: &[PathBuf]| join(&out("refused"), folders).unwrap_err();

    let twice = refusal(&folders(&bob, &["lac", "port", "lac"]));
    assert!(matches!(twice, JoinError::TooFew { needed: 3, given: 2 }), "{twice}");
    assert!(matches!(refusal(&[bob.photos()]), JoinError::NoShares(_)));
    assert!(matches!(refusal(&[out("absent")]), JoinError::Io(..)));
    assert!(!out("refused").exists());
    assert!(matches!(join(&bob.photos(), &folders(&bob, &FIVE)), Err(JoinError::NotEmpty(_))));
    join(&out("intact"), &folders(&bob, &FIVE)).unwrap();

    let large = bob.stored("alpes", "data").pop().unwrap();
    fs::write(&large, forged(&fs::read(&large).unwrap())).unwrap();
    flip_last_byte(&bob.stored("alpes", "index")[0]);
    let key = br#"{"kdf":"scrypt"}"#;
    let planted = bob.folder("alpes").join("keys").join(BlobName::of(key).to_string());
    fs::write(&planted, key).unwrap();

    let four = join(&out("four"), &folders(&bob, &FIVE[..4])).unwrap();
    assert_eq!(four.notably_left_out, [planted]);
    assert_eq!((four.damaged, four.left_out, four.lost.len()), ([(bob.folder("alpes"), 2)].into(), 1, 0));
    assert!(files_below(&out("four")) == files_below(&out("intact")));

    let three = join(&out("three"), &folders(&bob, &FIVE[..3])).unwrap();
    assert_eq!(three.lost, [format!("data/{}", super::name_of(&large))]);

    flip_last_byte(&bob.folder("alpes").join("config"));
    assert!(matches!(refusal(&folders(&bob, &FIVE[..3])), JoinError::Mixed(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_folder_with_the_key_is_enough_and_a_missing_share_is_reported() {
    let mut bob = Circle::new().await;
    bob.back_up().await;
    let out = |name: &str| bob.dir.path().join(name);
    let three = folders(&bob, &FIVE[..3]);
    let remove = |friend, kind| fs::remove_file(&bob.stored(friend, kind)[0]).unwrap();
    let by_zfec = |name| python(program_of_the_manual(1)).arg(out(name)).args(&three).output().unwrap();

    FIVE[..2].iter().for_each(|friend| remove(*friend, "keys"));
    assert_eq!(join(&out("ours"), &three).unwrap().left_out, 0);
    bob.stock_restic(&out("ours"), &["check"]);
    assert!(by_zfec("theirs").status.success() && files_below(&out("ours")) == files_below(&out("theirs")));

    remove(FIVE[0], "data");
    assert_eq!(join(&out("short"), &three).unwrap().left_out, 1);
    assert!(!by_zfec("short too").status.success());

    remove(FIVE[2], "keys");
    assert!(matches!(join(&out("closed"), &three), Err(JoinError::NoKey)));
}
