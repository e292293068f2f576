//! Creates the stored files of a release: its program founds two homes in a lab, and everything that they stored and
//! printed is copied.

use super::home::{
    CHALET, MAISON, RESTORED, SET_ASIDE, in_notes, json_outputs, lab, maison, notes_run, run_command,
    tag_released_base, tar,
};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_lab::home::Home;

/// Files that a radiator creates again: the reserved disk space and restic's cache.
const LEFT_OUT: [&str; 3] = ["./reserve", "./backup/cache", "./thermidor.sock"];

#[test]
#[ignore = "`scripts/released COMMIT` runs it"]
fn keep_what_a_release_stores() {
    let of = |name| {
        PathBuf::from(
            std::env::var_os(name)
                .expect("run this by scripts/released, which sets the program and the folder"),
        )
    };
    make(&of("THERMIDOR_RELEASED"), &of("THERMIDOR_RELEASED_TO")).unwrap();
}

fn make(binary: &Path, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    let write = |name: &str, text: &str| {
        println!("  {name}: {} bytes", text.len());
        fs::write(folder.join(name), text).with_context(|| name.to_owned())
    };
    write("help.txt", &help(binary, &[])?)?;
    write("schema.json", &printed(Command::new(binary).arg("schema"))?)?;

    let (home, kit) = run_script("released-make", binary)?;
    write("home.yaml", &maison(&home.lab.floating().to_string()))?;
    write("kit.txt", &kit)?;
    let answers = json_outputs(&home)?;
    write("answers.json", &(serde_json::to_string_pretty(&answers)? + "\n"))?;
    in_notes(&home, &notes_run(&home, &MAISON)?, "sync -f /data")?;

    for machine in MAISON.into_iter().chain([CHALET]) {
        home.lab.radiator(machine)?.power_off()?;
    }
    for machine in MAISON.into_iter().chain([CHALET]) {
        disk(&home, machine, &folder.join(format!("{machine}.tar.xz")))?;
    }
    Ok(())
}

/// Founds and fills both homes with this program, without a terminal. Returns maison and its printed kit.
pub fn run_script(name: &str, binary: &Path) -> Result<(Home, String)> {
    let mut home = Home::new(lab(name, &MAISON, binary.to_owned())?, MAISON[0]);
    home.form()?;
    home.set_secret("notes/token", "thym-et-romarin")?;
    home.set_secret("mail/marie", "lavande-et-thym-7")?;
    home.apply(&maison(&home.lab.floating().to_string()))?;
    notes_run(&home, &MAISON)?;
    found_alpes(&mut home)?;
    fill(&home)?;
    let kit = home.run_here(&["kit", "print"])?;
    home.run_here(&["backup", "run", "home-itself"])?;
    Ok((home, kit))
}

fn found_alpes(home: &mut Home) -> Result<()> {
    home.lab.add(CHALET)?.engine_ready()?;
    tag_released_base(&home.lab, CHALET)?;
    let address = home.lab.radiator(CHALET)?.address();
    let yaml = format!(
        "home: alpes\nradiators: {{ chalet: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    recipe: vault\n    \
         settings: {{ addresses: [\"{address}\"], lend: 32m }}\n    volumes: [ \"vault:/srv/vault\" ]\n\
         volumes: {{ vault: {{ size: 96m }} }}\n"
    );
    home.create_and_apply("alpes", CHALET, &yaml, "vault")?;
    home.befriend(CHALET, MAISON[0], "maison")?;
    home.switch_to(MAISON[0]);
    home.wait_for_only_friend(60, MAISON[0])
}

/// Gives the home accounts, an override, a backup, and a restore whose earlier files are kept.
fn fill(home: &Home) -> Result<()> {
    let added = run_command(home, MAISON[0], "mail account add paul --alias info", "romarin-et-sauge-8\n")?;
    ensure!(added.status.success(), "{added:?}");
    home.run_here(&["target", "salon", "21"])?;
    let active = notes_run(home, &MAISON)?;
    in_notes(
        home,
        &active,
        &format!("echo {RESTORED} > /data/letter; seq 5000 > /data/numbers; sync -f /data"),
    )?;
    home.run_here(&["backup", "run"])?;
    in_notes(home, &active, &format!("echo {SET_ASIDE} > /data/letter; sync -f /data"))?;
    home.run_here(&["restore", "notes", "--from", "alpes"])?;
    let active = notes_run(home, &MAISON)?;
    let letter = in_notes(home, &active, "cat /data/letter")?;
    ensure!(letter == RESTORED, "{letter}");
    Ok(())
}

/// Packs a machine's disk.
fn disk(home: &Home, machine: &str, to: &Path) -> Result<()> {
    let data = home.lab.radiator(machine)?.dir().join("data");
    let (from, packed) = (data.to_string_lossy(), to.to_string_lossy());
    let mut args = vec!["--sparse", "--sort=name", "--numeric-owner", "-C", &from];
    let left_out = LEFT_OUT.map(|name| format!("--exclude={name}"));
    args.extend(left_out.iter().map(String::as_str));
    args.extend(["-cJf", &packed, "."]);
    tar(&args)?;
    println!("  {packed}: {} bytes", fs::metadata(to)?.len());
    Ok(())
}

fn printed(command: &mut Command) -> Result<String> {
    let said = command.env_remove("THERMIDOR_DATA").env_remove("THERMIDOR_DOCKER").output()?;
    ensure!(said.status.success(), "{command:?}: {said:?}");
    Ok(String::from_utf8(said.stdout)?)
}

/// The help of a command and all its subcommands.
fn help(binary: &Path, command: &[&str]) -> Result<String> {
    let text = printed(Command::new(binary).args(command).arg("--help"))?;
    let words: String = command.iter().map(|word| format!(" {word}")).collect();
    let mut all = format!("$ thermidor{words} --help\n{}\n\n", text.trim_end());
    // The commands may stand in several groups.
    let lists_commands = |part: &&str| {
        let title = part.lines().next().unwrap_or_default();
        title.ends_with(':')
            && !title.starts_with(' ')
            && !["Arguments:", "Options:", "Examples:"].contains(&title)
    };
    for line in text.split("\n\n").filter(lists_commands).flat_map(str::lines) {
        // Continued lines are indented more.
        let name = line.strip_prefix("  ").filter(|rest| !rest.starts_with(' '));
        let Some(name) = name.and_then(|rest| rest.split(' ').next()).filter(|name| *name != "help") else {
            continue;
        };
        all += &help(binary, &[command, &[name][..]].concat())?;
    }
    Ok(all)
}
