//! `backup join`: a plain restic repository from the friends' folders of a spread backup. It needs no home.

use clap::Args;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_backup::recovery_kit::EnteredKit;
use thermidor_backup::restic::Secret;
use thermidor_backup::spread::{JoinError, join};
use thermidor_backup::vault::Folder;
use thermidor_model::name::HomeName;

const MORE_FOLDERS_HINT: &str = "join again into another folder, with the folders of more friends";

#[derive(Debug, Args)]
pub struct JoinFoldersArgs {
    /// Folder for the repository; it must be empty or absent.
    out: PathBuf,
    /// A friend's folder `SERVICE.spread`, or a copy of it; one for each friend.
    #[arg(required = true, value_name = "FOLDER")]
    folders: Vec<PathBuf>,
    /// File with the recovery kit's page or words, or `-`: also write the repository's password to OUT.password.
    #[arg(long, value_name = "FILE")]
    kit: Option<PathBuf>,
}

pub(super) fn main(args: &JoinFoldersArgs) -> Result<(), CommandError> {
    let out: PathBuf = args.out.components().collect();
    let password_file = PathBuf::from(format!("{}.password", out.display()));
    let password = args.kit.as_deref().map(|kit| password(kit, &args.folders)).transpose()?;
    if password.is_some() && password_file.symlink_metadata().is_ok() {
        return Err(CommandError::new(format!("{} exists already", password_file.display()))
            .with_hint("delete it, or choose another folder for the repository"));
    }

    let joined = join(&out, &args.folders).map_err(join_error)?;
    for (folder, count) in &joined.damaged {
        eprintln!("warning: damaged files in {}: {count}", folder.display());
    }
    for file in &joined.notably_left_out {
        eprintln!("warning: {} is left out, because too few of the folders have it", file.display());
    }
    println!(
        "{} is a restic repository; snapshots: {}, packs: {}.",
        out.display(),
        joined.snapshots,
        joined.packs
    );

    let mut is_checked = false;
    match password {
        Some(password) => {
            let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&password_file);
            file.and_then(|mut file| file.write_all(password.expose().as_bytes()))
                .map_err(|e| CommandError::new(format!("can't write {}: {e}", password_file.display())))?;
            is_checked = joined.lost.is_empty() && check(&out, &password_file)?;
            eprintln!(
                "Next: `restic -r {} -p {} restore latest --target FOLDER`",
                out.display(),
                password_file.display()
            );
        }
        None => eprintln!(
            "Its password comes from the recovery kit; `--kit FILE` writes it beside the repository."
        ),
    }

    if is_checked {
        eprintln!("restic has checked the repository: its snapshots are complete.");
        return Ok(());
    }
    eprintln!("`restic check` tells whether its snapshots lack a file.");
    let reason = match (joined.lost.first(), joined.left_out) {
        (None, 0) => return Ok(()),
        (None, count) => format!(
            "snapshots may be missing or incomplete: files that too few of the folders have were left out: {count}"
        ),
        (Some(first), _) => format!(
            "files that are damaged in too many of the folders are missing: {}, such as {first}",
            joined.lost.len()
        ),
    };
    Err(CommandError::new(reason).with_hint(MORE_FOLDERS_HINT))
}

/// Runs `restic check`, because only restic can tell a leftover from a file that a snapshot needs. Returns `false`
/// if restic is not installed.
fn check(repository: &Path, password_file: &Path) -> Result<bool, CommandError> {
    let mut restic = std::process::Command::new("restic");
    restic.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    restic.args(["check", "--quiet", "--no-cache", "--no-lock", "-r"]).arg(Path::new(".").join(repository));
    match restic.arg("-p").arg(password_file).stdout(std::io::stderr()).status() {
        Ok(status) if status.success() => Ok(true),
        Ok(_) => Err(CommandError::new(format!("`restic check` has failed for {}", repository.display()))
            .with_hint(format!(
                "if the password is wrong, give the home's newest kit; otherwise {MORE_FOLDERS_HINT}"
            ))),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(CommandError::new(format!("can't start restic: {e}"))),
    }
}

fn password(kit: &Path, folders: &[PathBuf]) -> Result<Secret, CommandError> {
    let named = |path: &PathBuf| Folder::new(path.file_name()?.to_str()?).filter(Folder::is_spread);
    let folder = folders.iter().find_map(named).ok_or_else(|| {
        CommandError::new(
            "the password depends on the folder's name in the vaults, and no FOLDER has such a name",
        )
        .with_hint("give one of them its name back, such as `photos.spread`. A full copy needs no joining: see `thermidor backup password --help`")
    })?;

    let paper = EnteredKit::read(&crate::emergencies::recover::read_paper(kit)?)
        .map_err(|reason| reason.problem())?;
    paper.kit.password(&HomeName::spread(), &folder).map_err(|e| CommandError::new(e.to_string()))
}

fn join_error(error: JoinError) -> CommandError {
    let hint = match error {
        JoinError::Io(..) => return CommandError::new(error.to_string()),
        JoinError::NoShares(_) => "in a vault's volume that folder is `friends/HOME/repo/SERVICE.spread`",
        JoinError::TooFew { .. } | JoinError::NoKey => "add the folders of more friends",
        JoinError::Mixed(_) => "name the folder of the same service at each friend",
        JoinError::NotEmpty(_) => "name a new folder for the repository first, then the friends' folders",
    };
    CommandError::new(error.to_string()).with_hint(hint)
}
