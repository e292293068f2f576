//! `edit`, `add`, `apply` and the page take turns on two radiators, each with files that the other can't see.

use super::household::*;
use crate::long::app_store::write_entry;
use anyhow::{Context, Result, ensure};
use thermidor_lab::Radiator;
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{eventually, in_projects};
use thermidor_tests::homes::page::{PageClient, link_path, page_command};

fn typed(machine: &Radiator, line: &str, answers: &str) -> Result<String> {
    terminal(machine, &format!("mkdir -p /run/mine; cd /run/mine; {line}"), answers)
}

fn add_on_page(home: &Home, radiator: &Radiator) -> Result<()> {
    let link = link_path(&page_command(home, &[])?, "https")?;
    let admin = eventually("a login", || PageClient::secure(home, radiator.address())?.logged_in(&link))?;
    let send = |apply: &str| {
        admin.form("/add/greeter", &[("name", "paged"), ("answer.TITLE", "a"), ("apply", apply)])
    };
    let plan = send("")?.body;
    send(&plan.split_once(r#"name="apply" value=""#).with_context(|| plan.clone())?.1[..64])?;
    home.wait(300, "the page's app", |it| it.runs_on("paged").is_some()).map(drop)
}

#[test]
fn no_way_of_changing_the_home_undoes_another() -> Result<()> {
    let home = &new_home("remedies-yaml", &["salon", "bureau"], None)?;
    let salon = home.lab.radiator("salon")?;
    let bureau = home.lab.radiator("bureau")?;
    write_entry(home, "greeter", false)?;
    let head = format!(
        "stores: [ {} ]\nradiators:\n  bureau: {{ heats: room, power: 20 }}",
        in_projects(home, "store")?.display()
    );
    std::fs::write(salon.dir().join("home.yaml"), YAML.replace("radiators:", &head))?;
    typed(salon, "cp -r $OLDPWD/home.yaml $OLDPWD/apps .; thermidor apply", "y\n")?;

    let ensure_yaml_has = |all: &[&str]| {
        let text = home.run_here(&["home-yaml"])?;
        ensure!(all.iter().all(|expected| text.contains(expected)), "{text}");
        Ok(())
    };

    add_on_page(home, bureau)?;
    let change = "sed -i s/hello/salut/ apps/notes/compose.yaml; sed -i 's/power: 20/power: 21/' home.yaml";
    ensure!(typed(salon, &format!("{change}; thermidor apply"), "y\ny\n")?.contains("Do that first?"));
    ensure_yaml_has(&["paged:", "power: 21"])?;
    greets(home, salon.address(), 8080, "salut")?;

    home.run_here(&["target", "salon", "23"])?;
    let printed = typed(bureau, "thermidor add greeter --set TITLE=b --yes; ls -A | xargs", "")?;
    ensure!(
        printed.contains("The project of notes is not on this machine")
            && printed.ends_with("\ngreeter home.yaml\n")
    );
    edit_with(salon, "thermidor edit", "power: 21", "power: 22")?;
    ensure!(home.run_here(&["status"])?.contains("23.0 °C"));

    let printed = typed(salon, "thermidor home-yaml >home.yaml; thermidor apply; test ! -e greeter", "")?;
    ensure!(printed.contains("The project of greeter is not on this machine") && !printed.contains("Apply?"));

    let change = "sed -i s/salut/hallo/ apps/notes/compose.yaml";
    typed(bureau, &format!("thermidor home-yaml --update; {change}; thermidor apply"), "y\n")?;
    ensure!(
        typed(salon, "thermidor apply --dry-run", "")?
            .contains("newer version of /run/mine/apps/notes/compose.yaml")
    );
    ensure!(
        !typed(salon, "thermidor add greeter --name third --set TITLE=c --yes", "")?.contains("apps.notes")
    );
    ensure_yaml_has(&["paged:", "greeter:", "third:", "power: 22"])?;
    greets(home, salon.address(), 8080, "hallo")?;

    let extra = "apps/notes/compose.override.yaml";
    let add = format!("echo 'services: {{ app: {{ environment: [ GREETING=hej ] }} }}' >{extra}");
    for (change, name, greeting) in [(add, "fourth", "hej"), (format!("rm {extra}"), "fifth", "hallo")] {
        typed(bureau, &format!("thermidor home-yaml --update; {change}; thermidor apply"), "y\n")?;
        let line =
            format!("thermidor add greeter --name {name} --set TITLE=d --yes; thermidor apply --dry-run");
        ensure!(!typed(salon, &line, "")?.contains("apps.notes"));
        greets(home, salon.address(), 8080, greeting)?;
    }

    let printed = edit_with(salon, "cd /run/mine; rm -r third; thermidor edit", "power: 22", "power: 23")?;
    ensure!(printed.contains("The project of third is not on this machine"));
    typed(
        bureau,
        "sed -i 's/power: 22/power: 99/' home.yaml; thermidor add greeter --name sixth --set TITLE=e --yes",
        "",
    )?;
    ensure_yaml_has(&["fifth:", "sixth:", "power: 23"])?;
    typed(bureau, "grep 'power: 99' replaced-*/home.yaml; thermidor home-yaml | cmp - home.yaml", "")?;

    // A project with an absolute path is read in its place, also by an `edit` in a scratch folder.
    edit_with(
        salon,
        "cd /run/mine; thermidor home-yaml --update; thermidor edit",
        "./apps/notes",
        "/run/mine/apps/notes",
    )?;
    typed(
        bureau,
        "thermidor home-yaml --update; sed -i s/hallo/ciao/ apps/notes/compose.yaml; thermidor apply",
        "y\n",
    )?;
    typed(salon, "sed -i s/hallo/mine/ apps/notes/compose.yaml", "")?;
    let printed = typed(salon, "! thermidor edit; grep mine apps/notes/compose.yaml", "n\n")?;
    ensure!(printed.contains("Set them aside"));
    let printed = edit_with(salon, "thermidor edit --yes </dev/null", "power: 23", "power: 24")?;
    ensure!(!printed.contains("apps.notes"));
    let aside = printed.lines().find_map(|it| it.split_once("your version is now ")).context("no warning")?.1;
    typed(salon, &format!("grep mine {aside}; grep ciao apps/notes/compose.yaml"), "")?;

    // A fresh clone of old files has a new date, and no record.
    let clone = "mkdir clone; cd clone; thermidor home-yaml | sed 's/power: 24/power: 98/' >home.yaml";
    let add = "thermidor add greeter --name seventh --set TITLE=f --web none";
    let printed = typed(bureau, &format!("{clone}; ! {add}; grep 'power: 98' home.yaml"), "n\n")?;
    ensure!(printed.contains("Set them aside"));
    ensure_yaml_has(&["power: 24"])?;
    let printed = typed(bureau, &format!("cd clone; ! {add} </dev/null; grep 'power: 98' home.yaml"), "")?;
    ensure!(printed.contains("nothing was changed"));
    ensure_yaml_has(&["power: 24"])?;

    let printed = typed(bureau, "! VISUAL='sed -i /^stores/d' thermidor edit", "n\nn\n")?;
    ensure!(printed.contains("~ stores: ") && printed.matches("error:").count() == 1);
    let printed =
        typed(bureau, "echo 'hom: a' >bad.yaml; ! TERM=xterm NO_COLOR=1 thermidor apply bad.yaml", "")?;
    ensure!(printed.contains("unknown key") && !printed.contains('\x1b'));

    // The own file is saved while the editor is open. Both texts stay.
    let editor = "VISUAL=\"echo '# saved' >>home.yaml; echo '# typed' >>\"";
    let line = format!(
        "mkdir twice; cd twice; thermidor home-yaml --update; ! {editor} thermidor edit --yes; grep '# saved' home.yaml"
    );
    let printed = typed(bureau, &line, "")?;
    let kept = printed
        .split_once("your text is in")
        .and_then(|it| it.1.split_whitespace().next())
        .context("no hint")?;
    typed(bureau, &format!("grep '# typed' {kept}"), "")?;

    // The home changes while `add` waits for its answers.
    let add = "! thermidor add greeter --name late --answers slow --yes";
    let edit = "VISUAL=\"sed -i '1i # meanwhile'\" thermidor edit --yes";
    let line =
        format!("mkdir racing; cd racing; mkfifo slow; (exec 3>slow; {edit}; echo TITLE=h >&3) & {add}");
    ensure!(typed(bureau, &line, "")?.contains("changed from elsewhere meanwhile"));
    ensure_yaml_has(&["# meanwhile"])?;

    // `add` waits for its answers, with the projects borrowed, until it is interrupted. Only an empty folder can be
    // removed.
    let interrupt =
        "(exec 3>../answers; test -d greeter && kill -INT $$; while kill -0 $$; do sleep 1; done)";
    let add = "exec thermidor add greeter --name eighth --answers ../answers";
    let line =
        format!("mkfifo answers; mkdir empty; cd empty; ! sh -c '{interrupt} & {add}'; rmdir ../empty");
    typed(bureau, &line, "none\n").map(drop)
}
