//! Gives a problem its title, its meaning and its remedy.

use super::table::texts;
use thermidor_model::problem::ProblemId;
use thermidor_model::{Problem, ProblemCode};

const TITLE_MAX_CHARS: usize = 60;

/// Returns a problem's title in English, French and German. A name that is too long is cut.
pub fn titles(code: &ProblemCode, name: Option<&str>) -> [String; 3] {
    texts(code).titles.map(|title| {
        let Some(name) = name else {
            return title.trim_end_matches(": {}").trim_end().replace("{}", "the home");
        };

        let room = TITLE_MAX_CHARS + "{}".len() - title.chars().count();
        if name.chars().count() <= room {
            title.replace("{}", name)
        } else {
            title.replace("{}", &String::from_iter(name.chars().take(room - 1).chain(['…'])))
        }
    })
}

/// The English title of a problem.
pub fn title(id: &ProblemId) -> String {
    let [english, ..] = titles(&id.code, id.subject.name());
    english
}

/// Adds the table's remedy, with the name of the problem's subject in it.
pub fn with_usual_remedy(problem: Problem) -> Problem {
    let remedy = texts(&problem.code).remedy.replace("{}", problem.subject.name().unwrap_or("NAME"));
    problem.with_hint(remedy)
}

/// Fills in the title, the meaning and the remedy where the feature that has found the problem gave none.
pub(super) fn fill_in_defaults(problem: &mut Problem) {
    let [title, ..] = titles(&problem.code, problem.subject.name());
    problem.title.get_or_insert(title);
    problem.meaning.get_or_insert_with(|| texts(&problem.code).meaning.to_owned());

    let is_in_progress = problem.severity > problem.code.severity();
    // A lost quorum that came without a hint has a cause that is reported as a problem of its own.
    if problem.hint.is_none() && !is_in_progress && problem.code != ProblemCode::NoQuorum {
        *problem = with_usual_remedy(problem.clone()).without_command();
    }
}

/// Builds a problem from its id alone, with the table's texts.
pub fn usual_problem(id: &ProblemId) -> Problem {
    let mut problem = Problem::new(id.code.clone(), title(id)).about(id.subject.clone());
    fill_in_defaults(&mut problem);
    problem
}

#[cfg(test)]
mod tests {
    use super::super::table::CODES;
    use super::*;
    use std::fmt::Write;

    #[test]
    fn every_title_is_short_and_plain_and_every_meaning_is_one_sentence() {
        for code in CODES {
            let texts = texts(code);
            assert!(titles(code, Some(&"é".repeat(63))).iter().all(|it| it.chars().count() <= 60), "{code}");
            let has_name = titles(code, Some("living-room-north")).map(|it| it.contains("living-room-north"));
            assert_eq!(has_name, [texts.titles[0].contains("{}"); 3], "{code}");
            let jargon = ["quorum", "replica", "ingress", "guard", "volume", "container", "image", "`"];
            assert!(!jargon.iter().any(|word| texts.titles[0].contains(word)), "{code}");
            assert!(!texts.remedy.starts_with("fix "), "{code}: a remedy names a step");
            assert!(texts.meaning.ends_with('.') && !texts.meaning.contains(". "), "{code}");
        }
        assert_eq!(titles(&ProblemCode::BackupAtRisk, None)[1], "Sauvegardes à vérifier");
    }

    #[test]
    fn the_reference_has_every_problem() {
        let mut page = "# Problems\n\n\
            <!-- Generated from supervisor/api/src/verdict/table.rs by `UPDATE_EXPECT=1 make t CRATE=api`. -->\n\n\
            This page lists all that `thermidor status` and the web page can report, with the usual remedy. They often\n\
            give a more exact one; follow that. [Troubleshooting](../guides/troubleshooting.md) has the longer procedures.\n\n\
            | title and code | what it means | what to do |\n|---|---|---|\n"
            .to_owned();
        for code in CODES {
            let texts = texts(code);
            let [title, ..] = titles(code, Some("NAME"));
            let remedy = with_usual_remedy(Problem::new(code.clone(), "")).remedy();
            writeln!(page, "| **{title}** `{code}` | {} | {} |", texts.meaning, remedy.unwrap()).unwrap();
        }

        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/problems.md");
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(file, &page).unwrap();
        }
        assert!(
            std::fs::read_to_string(file).unwrap() == page,
            "If the table has changed, run this test with UPDATE_EXPECT=1."
        );
    }
}
