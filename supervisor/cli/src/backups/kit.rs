//! `kit print`, `kit split`, `kit replace` and `kit show`.

use crate::console::output::{Format, Output, print_line};
use crate::console::question::ensure_confirmed;
use crate::standard_streams::write_output;
use clap::{Args, Subcommand, ValueEnum};
use std::path::{Path, PathBuf};
use thermidor_api::recovery::{KitLine, KitPrint, KitReplaced, KitShares, SharePage, unconfirmed_kit_text};
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;

#[derive(Debug, Subcommand)]
pub enum KitCommand {
    /// Print the recovery kit, and create it if there is none yet.
    ///
    /// Anybody who has its words can recover the home and read its backups: keep them secret.
    Print {
        /// What to print.
        #[arg(short = 'o', long = "output", value_enum, default_value = "page")]
        form: KitFormat,
    },
    /// Split the recovery kit among several people, of whom some together can recover the home.
    Split(SplitArgs),
    /// Show when the kit was created, printed, split and last tested, and which friends must still confirm it.
    Show(Output),
    /// Replace a recovery kit that was lost, seen or stolen; every friend must confirm the new one.
    Replace {
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
}

/// What `kit print` prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum KitFormat {
    /// A page to keep: the words, a QR code, the friends' addresses, and what to do with them.
    Page,
    /// Only the words, in one line.
    Words,
}

pub fn main(paths: &Paths, verb: &KitCommand) -> Result<(), CommandError> {
    match verb {
        KitCommand::Print { form } => {
            let kit: KitPrint = client::call(paths, request::PrintKit)?;
            match form {
                KitFormat::Page => write_output(kit.page.as_bytes()),
                KitFormat::Words => print_line(&kit.words.join(" ")),
            }
            eprintln!(
                "Keep it outside the house, and secret: anybody who has these words can recover this home and read \
                 its backups."
            );
            Ok(())
        }
        KitCommand::Split(args) => split(paths, args),
        KitCommand::Show(output) => {
            let home: HomeStatus = client::call(paths, request::Status)?;
            let Some(kit) = home.kit else {
                return Err(CommandError::new("there is no recovery kit yet")
                    .with_hint("`thermidor kit print` creates one"));
            };
            match output.format {
                Format::Table => {
                    print_line(&status_text(&kit));
                    kit.waits.iter().for_each(|line| print_line(&unconfirmed_kit_text(line)));
                }
                format => crate::console::output::print(&kit, format)?,
            }
            Ok(())
        }
        KitCommand::Replace { yes } => replace(paths, *yes),
    }
}

fn replace(paths: &Paths, yes: bool) -> Result<(), CommandError> {
    let home: HomeStatus = client::call(paths, request::Status)?;
    let Some(kit) = home.kit else {
        return Err(CommandError::new("there is no recovery kit to replace")
            .with_hint("`thermidor kit print` creates one"));
    };

    eprintln!("{}", status_text(&kit));
    if !kit.waits.is_empty() {
        kit.waits.iter().for_each(|line| eprintln!("{}", unconfirmed_kit_text(line)));
        return Err(CommandError::new(
            "the recovery kit was replaced already, and not every friend has confirmed it yet",
        ));
    }

    eprintln!(
        "This creates a new recovery kit; print it at once. Each friend must confirm it, after you have read its \
         words to them by voice. Until a friend confirms, only the old kit opens the backups there; afterwards, only \
         the new one. Keep both until `thermidor kit show` waits for nobody, and a backup has succeeded after that."
    );
    if !yes {
        let hint = "`thermidor kit replace --yes` replaces it without asking";
        ensure_confirmed("Replace the recovery kit?", Some(hint))?;
    }

    let done: KitReplaced = client::call(paths, request::ReplaceKit)?;
    eprintln!("The recovery kit was replaced. Print it now with `thermidor kit print`.");
    done.waits.iter().for_each(|line| eprintln!("{}", unconfirmed_kit_text(line)));
    Ok(())
}

/// The line of `status` about the kit.
pub fn status_text(kit: &KitLine) -> String {
    let day = |at: u64| crate::console::output::local_time(at).chars().take(10).collect::<String>();
    let printed = match kit.printed_ms {
        Some(at) => format!("printed {}", day(at)),
        None => "never printed: `thermidor kit print`".to_owned(),
    };
    let tested = match kit.rehearsed_ms {
        Some(at) => format!("tested {}", day(at)),
        None => "never tested".to_owned(),
    };
    let unconfirmed = match kit.waits.iter().filter(|it| !it.place).count() {
        0 if kit.waits.is_empty() => String::new(),
        0 => "; a place still has the old one: `thermidor kit show`".to_owned(),
        1 => "; 1 friend must still confirm it: `thermidor kit show`".to_owned(),
        count => format!("; {count} friends must still confirm it: `thermidor kit show`"),
    };
    let split = match &kit.split {
        Some(split) => format!(", split {} of {} on {}", split.needed, split.of, day(split.at_ms)),
        None => String::new(),
    };

    format!("recovery kit of {}, {printed}{split}, {tested}{unconfirmed}", day(kit.made_ms))
}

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

/// `kit split`: prints the recovery kit's shares, or writes one file for each person.
fn split(paths: &Paths, args: &SplitArgs) -> Result<(), CommandError> {
    if let Some(dir) = &args.to {
        prepare_folder(dir)?;
    }
    let request = request::SplitKit { among: args.among.clone(), needed: args.needed };
    let shares: KitShares = client::call(paths, request)?;
    let pages = &shares.pages;

    match &args.to {
        None => {
            write_output(pages.iter().map(|p| p.page.as_str()).collect::<Vec<_>>().join("\n\n").as_bytes())
        }
        Some(dir) => {
            for page in pages {
                print_line(&write_share(dir, page, pages.len())?.display().to_string());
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
fn prepare_folder(dir: &Path) -> Result<(), CommandError> {
    durable_file::make_dir(dir)
        .map_err(|e| CommandError::new(format!("can't create the folder {}: {e}", dir.display())))
}

/// Writes one person's page; only this user may read the file.
fn write_share(dir: &Path, page: &SharePage, of: usize) -> Result<PathBuf, CommandError> {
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
    use thermidor_model::friends::KitSplit;

    #[test]
    fn one_line_shows_what_was_done_with_the_kit() {
        let at = |day: i64| jiff::civil::date(2026, 11, day as i8).at(12, 0, 0, 0);
        let ms = |day| {
            at(day).to_zoned_datetime(thermidor_host::time_zone::get()).unwrap().timestamp().as_millisecond()
                as u64
        };
        let mut kit =
            KitLine { made_ms: ms(1), printed_ms: None, rehearsed_ms: None, split: None, waits: vec![] };
        assert_eq!(
            status_text(&kit),
            "recovery kit of 2026-11-01, never printed: `thermidor kit print`, never tested"
        );
        kit.printed_ms = Some(ms(2));
        kit.split = Some(KitSplit { at_ms: ms(3), needed: 2, of: 3 });
        assert_eq!(
            status_text(&kit),
            "recovery kit of 2026-11-01, printed 2026-11-02, split 2 of 3 on 2026-11-03, never tested"
        );
    }

    #[test]
    fn a_persons_file_is_private_and_replaces_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("shares");
        prepare_folder(&dir).unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&dir), 0o700);
        let page = SharePage { person: "../La Plaine".into(), number: 2, page: "KIT SHARE".into() };
        let path = write_share(&dir, &page, 3).unwrap();
        assert_eq!(path, dir.join("share-2-of-3----La-Plaine.txt"));
        assert_eq!(mode(&path), 0o600);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "KIT SHARE");

        let other = SharePage { page: "another".into(), ..page };
        let error = write_share(&dir, &other, 3).unwrap_err();
        assert!(error.to_string().contains("share-2-of-3"), "{error}");
        assert!(error.hint.as_ref().unwrap().contains("empty folder"), "{error:?}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "KIT SHARE");
        assert!(prepare_folder(&path).is_err(), "a file is no folder");
    }
}
