//! Combines the shares of a split recovery kit, from files or from the terminal.

use super::read_paper;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_backup::recovery_kit::{EnteredKit, EnteredShares, SplitError};
use thermidor_model::Problem;

/// Returns the kit, and the friends that the shares' pages name. `prompt_for_share` prompts for a share and returns
/// the text, and whether the user can be asked again.
pub(super) fn read_kit(
    files: &[PathBuf],
    mut prompt_for_share: impl FnMut(&str) -> Result<(String, bool), CommandError>,
) -> Result<EnteredKit, CommandError> {
    let mut pages = EnteredShares::default();
    for file in files.iter().filter(|file| *file != Path::new("-")) {
        let read = pages.add(&read_paper(file)?);
        read.map_err(|error| {
            let problem = error.problem();
            Problem { text: format!("{}: {}", file.display(), problem.text), ..problem }
        })?;
    }

    if files.iter().any(|file| file == Path::new("-")) {
        read_typed_shares(&mut pages, &mut prompt_for_share)?;
    }
    let kit = pages.kit().map_err(|error| error.problem())?;
    Ok(EnteredKit { kit, friends: pages.friends })
}

/// Asks for shares until there are enough. After a typing error it asks for that share again.
fn read_typed_shares(
    pages: &mut EnteredShares,
    prompt_for_share: &mut impl FnMut(&str) -> Result<(String, bool), CommandError>,
) -> Result<(), CommandError> {
    let mut prompt = "Type the 32 words of a share, then an empty line:".to_owned();
    loop {
        let (text, can_ask_again) = prompt_for_share(&prompt)?;
        let known = pages.clone();
        let error = match pages.add(&text) {
            Err(error) => error.problem(),
            Ok(_) => match pages.kit() {
                Ok(_) => return Ok(()),
                Err(error @ SplitError::TooFew { .. }) if can_ask_again => {
                    prompt = format!("{error}. Type its 32 words, then an empty line:");
                    continue;
                }
                Err(error) => error.problem(),
            },
        };

        if !can_ask_again {
            return Err(error.into());
        }
        *pages = known;
        prompt = format!(
            "{error}\nThis share was not accepted. Type it again, or another one, then an empty line:"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;
    use thermidor_backup::recovery_kit::{Friend, Kit, SplitTerms};
    use thermidor_model::name::HomeName;

    struct Split {
        dir: tempfile::TempDir,
        kit: Kit,
        words: Vec<String>,
        files: Vec<PathBuf>,
    }

    fn alice() -> Friend {
        Friend { home: HomeName::new("alice").unwrap(), addresses: vec!["alice.example:7746".into()] }
    }

    /// Splits a new kit into three shares of which two are needed, and writes them to files.
    fn split() -> Split {
        let dir = tempfile::tempdir().unwrap();
        let kit = Kit::generate().unwrap();
        let mut words = Vec::new();
        let mut files = Vec::new();
        for share in kit.split(SplitTerms::new(2, 3).unwrap()).unwrap() {
            let home = HomeName::new("maison").unwrap();
            let page = share.page("carol", &home, "2026-11-27", &[alice()]).unwrap();
            let file = dir.path().join(format!("{}.txt", share.number));
            std::fs::write(&file, page).unwrap();
            words.push(share.words().join(" "));
            files.push(file);
        }
        Split { dir, kit, words, files }
    }

    fn nobody(_: &str) -> Result<(String, bool), CommandError> {
        panic!("nobody is asked")
    }

    #[test]
    fn shares_out_of_files_give_the_kit_and_its_friends() {
        let split = split();
        let paper = read_kit(&[split.files[2].clone(), split.files[0].clone()], nobody).unwrap();
        assert_eq!(paper, EnteredKit { kit: split.kit, friends: vec![alice()] });
    }

    #[test]
    fn an_error_names_the_file_that_causes_it() {
        let one = split();
        let other = split();
        let refuse = |files: &[&PathBuf], words: &[&str]| {
            let files: Vec<PathBuf> = files.iter().map(|file| (*file).clone()).collect();
            let error = read_kit(&files, nobody).unwrap_err().to_string();
            for word in words {
                assert!(error.contains(word), "`{word}` is not in: {error}");
            }
        };

        refuse(&[&one.files[1]], &["one more share of the split", "is needed, any of 1, 3"]);
        refuse(&[&one.files[1], &one.files[1]], &["share 2", "twice"]);
        refuse(&[&one.files[0], &other.files[1]], &["two splits", "the same two words"]);

        let away = one.dir.path().join("away.txt");
        refuse(&[&away], &["away.txt", "No such file"]);

        let whole = one.dir.path().join("whole.txt");
        std::fs::write(&whole, one.kit.words().unwrap().join(" ")).unwrap();
        refuse(&[&one.files[0], &whole], &["whole.txt", "--kit"]);

        let worn = one.dir.path().join("worn.txt");
        let wrong = one.words[0].replacen(' ', "qq ", 1);
        std::fs::write(&worn, &wrong).unwrap();
        let first = one.words[0].split(' ').next().unwrap();
        refuse(&[&worn, &one.files[1]], &["worn.txt", "word 1", &format!("perhaps `{first}`")]);
    }

    #[test]
    fn shares_are_typed_one_after_another_and_again_after_a_typing_error() {
        let split = split();
        let mut answers: VecDeque<String> = [
            split.words[0].replacen(' ', "qq ", 1),
            split.words[0].clone(),
            split.words[0].clone(),
            split.words[2].clone(),
        ]
        .into();

        let mut prompts = Vec::new();
        let paper = read_kit(&["-".into()], |prompt| {
            prompts.push(prompt.to_owned());
            Ok((answers.pop_front().unwrap(), true))
        });

        assert_eq!(paper.unwrap().kit, split.kit);
        let expected = ["Type the 32 words", "word 1", "one more share", "given twice"];
        assert_eq!(prompts.len(), expected.len());
        for (prompt, expected) in prompts.iter().zip(expected) {
            assert!(prompt.contains(expected), "{prompts:?}");
        }
    }

    #[test]
    fn a_kit_or_shares_are_given_and_not_both() {
        use clap::Parser;
        let parsed = |more: &[&str]| {
            let head = ["thermidor", "recover", "--radiator", "salon"];
            crate::Cli::try_parse_from(head.iter().chain(more)).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(parsed(&["--kit", "page"]), Ok(()));
        assert_eq!(parsed(&["--share", "one", "--share", "other"]), Ok(()));
        assert!(parsed(&[]).unwrap_err().contains("--kit"));
        assert!(parsed(&["--kit", "page", "--share", "one"]).unwrap_err().contains("cannot be used"));
    }

    #[test]
    fn no_further_share_is_asked_for_when_standard_input_is_a_pipe() {
        let split = split();
        let piped = |text: String| read_kit(&["-".into()], move |_| Ok((text.clone(), false)));
        let both = format!("{}\n\n{}\n", split.words[0], split.words[1]);
        assert_eq!(piped(both).unwrap().kit, split.kit);
        assert!(piped(split.words[0].clone()).unwrap_err().to_string().contains("one more share"));
        assert!(piped(String::new()).unwrap_err().to_string().contains("but 0 were given"));

        let files = [split.files[1].clone(), "-".into()];
        let mixed = read_kit(&files, |_| Ok((split.words[0].clone(), false)));
        assert_eq!(mixed.unwrap().kit, split.kit, "one out of a file, one piped in");
    }
}
