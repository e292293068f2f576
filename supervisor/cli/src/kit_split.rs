//! `kit split`: prints the recovery kit's shares, or writes one file for each person.

use crate::output::print_line;
use crate::standard_streams::write_output;
use clap::Args;
use std::path::{Path, PathBuf};
use thermidor_api::recovery::{KitShares, SharePage};
use thermidor_api::{CommandError, client, request};
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;

#[derive(Debug, Args)]
pub struct SplitArgs {
    /// Names of the people who get a share, separated by commas; they need not be friends of this home.
    #[arg(long, required = true, value_delimiter = ',', value_name = "PERSON,...")]
    among: Vec<String>,
    /// How many of them together can recover the home: 2 or more.
    #[arg(long, value_name = "NUMBER")]
    needed: usize,
    /// Write one file for each person into this folder instead of printing all pages.
    #[arg(short = 'o', long, value_name = "DIR")]
    to: Option<PathBuf>,
}

pub fn main(paths: &Paths, args: &SplitArgs) -> Result<(), CommandError> {
    if let Some(dir) = &args.to {
        prepare(dir)?;
    }
    let request = request::SplitKit { among: args.among.clone(), needed: args.needed };
    let shares: KitShares = client::ask(paths, request)?;
    let pages = &shares.pages;
    match &args.to {
        None => {
            write_output(pages.iter().map(|p| p.page.as_str()).collect::<Vec<_>>().join("\n\n").as_bytes())
        }
        Some(dir) => {
            for page in pages {
                print_line(&write(dir, page, pages.len())?.display().to_string());
            }
        }
    }
    eprintln!(
        "Split {}: any {} of these {} pages together are the recovery kit. Give each page to its person, keep none, \
         and leave no copy on a disk or in a printer. Shares of an earlier split of the same kit still work, but only \
         with each other.",
        shares.split,
        shares.needed,
        pages.len()
    );
    Ok(())
}

/// Creates the folder before the kit is split, so that nothing is split in vain.
fn prepare(dir: &Path) -> Result<(), CommandError> {
    durable_file::make_dir(dir)
        .map_err(|e| CommandError::new(format!("can't create the folder {}: {e}", dir.display())))
}

/// Writes one person's page; only this user may read the file.
fn write(dir: &Path, page: &SharePage, of: usize) -> Result<PathBuf, CommandError> {
    let letter = |c: char| if c.is_alphanumeric() { c } else { '-' };
    let person: String = page.person.chars().map(letter).collect();
    let path = dir.join(format!("share-{}-of-{of}-{person}.txt", page.number));
    let failed = |e: std::io::Error| {
        CommandError::new(format!("can't write {}: {e}", path.display())).with_hint(format!(
            "run the command again with an empty folder; of the shares in {}, delete only those that this command \
             has just written",
            dir.display()
        ))
    };
    durable_file::create(&path, page.page.as_bytes()).map_err(failed)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_persons_file_is_private_and_replaces_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("shares");
        prepare(&dir).unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&dir), 0o700);
        let page = SharePage { person: "../La Plaine".into(), number: 2, page: "KIT SHARE".into() };
        let path = write(&dir, &page, 3).unwrap();
        assert_eq!(path, dir.join("share-2-of-3----La-Plaine.txt"));
        assert_eq!(mode(&path), 0o600);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "KIT SHARE");
        let other = SharePage { page: "another".into(), ..page };
        let why = write(&dir, &other, 3).unwrap_err();
        assert!(why.text.contains("share-2-of-3"), "{why}");
        assert!(why.hint.as_ref().unwrap().contains("empty folder"), "{why:?}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "KIT SHARE");
        assert!(prepare(&path).is_err(), "a file is no folder");
    }
}
