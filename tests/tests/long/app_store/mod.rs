//! Two apps come from a store, by the command and by the page. Then they share a host name, and one calls the other.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::fs;
use std::path::Path;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options};
use thermidor_tests::homes::apps::{
    eventually, in_part, move_app, options_with_stand_ins, write_project_file,
};
use thermidor_tests::homes::page::{PageClient, link_path, page_command};

/// A command that counts the roots that Python trusts, and fetches a page with them.
const CALL: &str = "python3 -c \"import os, ssl, urllib.request as r; os.environ['SSL_CERT_DIR'] = '/none'; \
    print(len(ssl.create_default_context().get_ca_certs()) > 50, \
    r.build_opener(r.ProxyHandler({})).open('https://greeter.lan/two/x', timeout=20).read().decode())\"";

pub(super) fn write_entry(home: &Home, id: &str, is_privileged: bool) -> Result<()> {
    let config = json!({ "name": id, "short_desc": "<b>Greets</b>", "version": "1", "form_fields": [
        { "type": "text", "label": "Title", "env_variable": "TITLE", "required": true },
        { "type": "password", "label": "Password", "env_variable": "PASSWORD" },
        { "type": "random", "env_variable": "KEY" },
    ] });
    let compose = json!({ "x-runtipi": {}, "services": { "main": {
        "image": "python:3.11-slim", "command": "python3 /app/greeter.py", "init": true, "user": "1234",
        "read_only": true, "privileged": is_privileged,
        "environment": ["LOGIN=marie:${PASSWORD}", "KEY"],
        "volumes": ["${APP_DATA_DIR}/data/app:/app", "${APP_DATA_DIR}/data/state:/state"],
        "extra_hosts": [format!("greeter.lan:{}", home.lab.floating())],
        "x-runtipi": { "is_main": true, "internal_port": 8000 },
    } } });

    let files = [
        ("config.json", config.to_string()),
        ("docker-compose.yml", compose.to_string()),
        ("data/app/greeter.py", include_str!("greeter.py").to_owned()),
        ("data/app/title.template", "{{TITLE}}".to_owned()),
    ];
    files
        .iter()
        .try_for_each(|(path, text)| write_project_file(home, &format!("store/apps/{id}/{path}"), text))
}

fn wait_for_site(home: &Home, host: &str, path: &str, wanted: &str) -> Result<()> {
    eventually(&format!("{wanted:?} at {host}{path}"), || {
        let mut curl = home.lab.client("curl");
        curl.args([
            "-sSk",
            "--noproxy",
            "*",
            "-m",
            "20",
            "--resolve",
            &format!("{host}:443:{}", home.lab.floating()),
        ]);
        let page = output(curl.arg(format!("https://{host}{path}")))?;
        ensure!(page.trim() == wanted, "it is {page:?}");
        Ok(())
    })
}

fn add_by_command(home: &Home, file: &Path) -> Result<()> {
    let before = fs::read_to_string(file)?;
    let path = file.to_string_lossy();
    let add = |more: &[&'static str]| [&["add", "--file", &path, "--yes"], more].concat();

    ensure!(home.run_here(&add(&["--list", "greets"]))?.contains("rooted"));
    ensure!(home.expect_refusal_on("salon", &add(&["greeter"]))?.contains("TITLE (Title)"));
    ensure!(home.expect_refusal_on("salon", &add(&["rooted", "--set", "TITLE=a"]))?.contains("--allow-root"));
    home.run_here(&add(&["greeter", "--set", "TITLE=a", "--dry-run"]))?;
    ensure!(fs::read_to_string(file)? == before && !home.run_here(&["secret", "ls"])?.contains("apps/"));
    ensure!(!file.with_file_name("rooted").exists() && !file.with_file_name("greeter").exists());

    home.run_here(&add(&["greeter", "--set", "TITLE=Un $é", "--set", "PASSWORD=sesame1"]))?;
    wait_for_site(home, "greeter.lan", "/", "Un $é marie:sesame1 /")?;
    ensure!(in_part(home, "greeter", "main", "printenv KEY")?.len() == 32);
    for written in [file, &file.with_file_name("greeter/compose.yaml")] {
        ensure!(!fs::read_to_string(written)?.contains("sesame"));
    }
    ensure!(home.expect_refusal_on("salon", &add(&["greeter"]))?.contains("has greeter already"));
    Ok(())
}

fn add_on_page(home: &Home) -> Result<()> {
    let link = |arguments: &[&str]| link_path(&page_command(home, arguments)?, "https");
    let of_admin = link(&[])?;
    let of_family = link(&["invite", "paul"])?;
    let at = home.lab.radiator("salon")?.address();
    let admin = eventually("a login", || PageClient::secure(home, at)?.logged_in(&of_admin))?;
    let family = PageClient::secure(home, at)?.logged_in(&of_family)?;
    ensure!(family.get("/add")?.status == 403 && family.form("/add/greeter", &[])?.status == 403);

    let list = admin.get("/add?search=greeter")?.body;
    ensure!(
        list.contains("/add/greeter") && list.contains("&lt;b&gt;Greets") && !list.contains("rooted"),
        "{list}"
    );
    ensure!(admin.get("/add/greeter")?.body.contains(r#"type="password" name="answer.PASSWORD""#));

    let send = |id: &str, title: &str, apply: &str| {
        let fields =
            [("name", "second"), ("answer.TITLE", title), ("answer.PASSWORD", "sesame2"), ("apply", apply)];
        admin.form(&format!("/add/{id}"), &fields).map(|response| response.body)
    };

    ensure!(send("rooted", "Deux", "")?.contains("may not add this app"));
    let plan = send("greeter", "Deux", "")?;
    let button = &plan.split_once(r#"name="apply" value=""#).with_context(|| plan.clone())?.1[..64];
    ensure!(send("greeter", "Other", button)?.contains("The plan"), "other answers get their own plan");
    println!("{}", send("greeter", "Deux", button)?);
    wait_for_site(home, "second.local", "/", "Deux marie:sesame2 /")?;
    ensure!(!home.run_here(&["events", "-n", "200"])?.contains("sesame"));
    Ok(())
}

#[test]
fn apps_of_a_store_run_share_a_name_by_paths_and_trust_the_home() -> Result<()> {
    // Only with a router do the lab's containers reach another radiator, as they do with Docker's own rules.
    let options = Options { routed: true, ..options_with_stand_ins()? };
    let home = Home::new(
        Lab::new(&format!("store-{}", std::process::id()), &["salon", "bureau"], options)?,
        "salon",
    );
    home.form()?;

    write_entry(&home, "greeter", false)?;
    write_entry(&home, "rooted", true)?;
    let radiators = "{ salon: { heats: room, power: 250 }, bureau: { heats: room, power: 250 } }";
    home.apply(&format!(
        "home: maison\naddress: {}/24\nradiators: {radiators}\nstores: apps/store\n",
        home.lab.floating()
    ))?;

    let file = home.lab.radiator("salon")?.dir().join("home.yaml");
    add_by_command(&home, &file)?;
    add_on_page(&home)?;
    ensure!(home.run_here(&["apply", &file.to_string_lossy(), "--dry-run"])?.contains("nothing changes"));

    let paths = "[ { name: greeter.lan, path: /two, strip_path: true, port: 8000 }, \
        { name: greeter.lan, path: /two/whole, port: 8000 }, { name: second.local, path: /only, port: 8000 } ]";
    home.apply(&fs::read_to_string(&file)?.replace("{ name: second.local, part: main, port: 8000 }", paths))?;
    for (host, path, wanted) in [
        ("greeter.lan", "/two/a%20b?c", "Deux marie:sesame2 /a%20b?c"),
        ("greeter.lan", "/two", "Deux marie:sesame2 /"),
        ("greeter.lan", "/two/whole/a", "Deux marie:sesame2 /two/whole/a"),
        ("greeter.lan", "/twofold", "Un $é marie:sesame1 /twofold"),
        ("second.local", "/only/", "Deux marie:sesame2 /only/"),
        ("second.local", "/", "This home has no site of that name."),
    ] {
        wait_for_site(&home, host, path, wanted)?;
    }

    for radiator in ["salon", "bureau"] {
        eventually("the move", || move_app(&home, "greeter", radiator))?;
        let printed = eventually("a call by HTTPS", || in_part(&home, "greeter", "main", CALL))?;
        assert_eq!(printed, "True Deux marie:sesame2 /x");
    }
    Ok(())
}

#[test]
fn a_removed_app_is_added_again_onto_its_data_and_secrets() -> Result<()> {
    let lab = Lab::new(&format!("again-{}", std::process::id()), &["salon"], options_with_stand_ins()?)?;
    let home = Home::new(lab, "salon");
    home.form_with(&["--slow=3"])?;
    write_entry(&home, "greeter", false)?;
    let without = "home: maison\nstores: apps/store\n";
    home.apply(without)?;
    let file = home.lab.radiator("salon")?.dir().join("home.yaml");
    let path = file.to_string_lossy();
    let add = ["add", "greeter", "--file", &path, "--yes", "--web", "none", "--set", "TITLE=Un"];

    let kept =
        || eventually("the app", || in_part(&home, "greeter", "main", "cat /state/note; printenv KEY LOGIN"));
    let remove = || {
        home.apply(without)?;
        home.wait(120, "the app to end", |status| status.service("greeter").is_none()).map(drop)
    };

    home.run_here(&[&add[..], &["--set", "PASSWORD=sesame1"]].concat())?;
    eventually("a note", || in_part(&home, "greeter", "main", "echo first > /state/note"))?;
    let before = kept()?;
    ensure!(before.contains("marie:sesame1"), "{before}");

    remove()?;
    home.run_here(&add)?;
    ensure!(kept()? == before);

    remove()?;
    let link = link_path(&page_command(&home, &[])?, "https")?;
    let at = home.lab.radiator("salon")?.address();
    let admin = eventually("a login", || PageClient::secure(&home, at)?.logged_in(&link))?;
    let send = |apply: &str| {
        admin
            .form("/add/greeter", &[("web", "none"), ("answer.TITLE", "Un"), ("apply", apply)])
            .map(|it| it.body)
    };
    let plan = send("")?;
    ensure!(plan.contains("the passwords that it had"), "{plan}");
    send(&plan.split_once(r#"name="apply" value=""#).with_context(|| plan.clone())?.1[..64])?;
    ensure!(kept()? == before);

    // A folder that its owner has changed is never overwritten, and the hint leads on.
    remove()?;
    let compose = file.with_file_name("greeter/compose.yaml");
    fs::write(&compose, fs::read_to_string(&compose)? + "# mine\n")?;
    ensure!(home.expect_refusal_on("salon", &add)?.contains("`thermidor add ./greeter`"));
    home.run_here(&["add", &file.with_file_name("greeter").to_string_lossy(), "--file", &path, "--yes"])?;
    ensure!(kept()? == before);
    Ok(())
}
