//! Thermidor reads a Compose project as Docker Compose does: both get the same files, and what they make of them is
//! compared field by field.

mod facts;
mod ours;
mod project;
mod theirs;

use anyhow::{Context, Result, ensure};
use project::{Project, Verdict};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use thermidor_tests::homes::friends::files;
use thermidor_tests::programs::pinned_program;

/// Writes the projects of `projects.txt` into a folder.
fn unpack(into: &Path) -> Result<Vec<Project>> {
    let mut projects = Vec::new();
    for text in include_str!("projects.txt").split("\n== ").skip(1) {
        let mut sections = text.split("\n-- ");
        let mut project = Project::of(&into.join(sections.next().context("a name")?).join("compose.yaml"))?;
        for section in sections {
            let (name, content) = section.split_once('\n').context("an empty file")?;
            if name == "options" {
                content.lines().try_for_each(|line| project.set(line))?;
                continue;
            }

            let path = project.folder.join(name);
            fs::create_dir_all(path.parent().context("its folder")?)?;
            fs::write(path, format!("{}\n", content.trim_end()))?;
        }
        projects.push(project);
    }
    Ok(projects)
}

#[test]
fn projects_are_read_and_refused_as_by_docker_compose() -> Result<()> {
    let oracle = pinned_program("docker-compose")?;
    let folder = tempfile::tempdir()?;
    let projects = unpack(&fs::canonicalize(folder.path())?)?;
    assert!(projects.len() > 20);

    let mut wrong = Vec::new();
    for project in projects {
        let verdict = project.compare(&oracle)?;
        let is_right = if project.name().starts_with("refused-") {
            matches!(verdict, Verdict::OracleRefuses { is_accepted: false, .. })
        } else {
            verdict == Verdict::Equal
        };
        if !is_right {
            wrong.push(format!("{}: {verdict}", project.name()));
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

#[test]
fn the_examples_are_read_as_by_docker_compose() -> Result<()> {
    let oracle = pinned_program("docker-compose")?;
    let examples = compose_files(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/apps")))?;
    assert!(!examples.is_empty());

    for file in examples {
        let mut project = Project::of(&file)?;
        for (name, value) in [("DB_PASSWORD", "warm"), ("STICK", "/dev/ttyUSB0")] {
            project.variables.insert(name.to_owned(), value.to_owned());
        }
        assert_eq!(project.compare(&oracle)?, Verdict::Equal, "{}", file.display());
    }
    Ok(())
}

/// Prints a verdict for every Compose file below `CORPUS`, then the counts.
#[test]
#[ignore = "needs CORPUS=FOLDER"]
fn corpus() -> Result<()> {
    let folder = std::env::var("CORPUS").context("set CORPUS to a folder of Compose projects")?;
    let oracle = pinned_program("docker-compose")?;
    let all = compose_files(Path::new(&folder))?;

    let mut counts = BTreeMap::new();
    let mut valid = 0_u32;
    let mut equal = 0_u32;
    let mut with_socket = 0_u32;
    for file in &all {
        let project = Project::of(file)?;
        let verdict = project.compare(&oracle).with_context(|| file.display().to_string())?;
        println!("{}: {verdict}", file.display());
        *counts.entry(verdict.summary()).or_insert(0) += 1;
        valid += u32::from(!matches!(verdict, Verdict::OracleRefuses { .. }));
        if verdict == Verdict::Equal {
            equal += 1;
            with_socket += u32::from(project.names_the_socket());
        }
    }

    ensure!(valid > 0, "Docker Compose reads none of the {} files below {folder}", all.len());
    println!();
    counts.iter().for_each(|(summary, count)| println!("{count:6} {summary}"));
    println!(
        "accepted and equal: {equal} of the {valid} that Docker Compose reads, {:.1} %; {with_socket} of them need \
         `docker_socket:`",
        f64::from(equal) * 100.0 / f64::from(valid)
    );
    Ok(())
}

/// Returns the YAML files with `services:` or `include:` at their top level, except override files.
fn compose_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for (path, _) in files(&fs::canonicalize(folder).with_context(|| folder.display().to_string())?)? {
        let is_yaml = path.extension().is_some_and(|end| end == "yaml" || end == "yml");
        if is_yaml && !path.to_string_lossy().contains(".override.") {
            let bytes = fs::read(&path)?;
            let is_top = |line: &str| {
                ["services:", "include:"]
                    .iter()
                    .any(|key| line.trim_start_matches('\u{feff}').starts_with(key))
            };
            if String::from_utf8_lossy(&bytes).lines().any(is_top) {
                paths.push(path);
            }
        }
    }

    paths.sort();
    Ok(paths)
}
