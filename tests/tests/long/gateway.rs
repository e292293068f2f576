//! Two homes behind carriers' NATs and a rented server go from bare machines to mail, a verified backup and a
//! recovery.

use crate::homes::web::PAGE;
use anyhow::{Context, Result, ensure};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::internet::{HOST, Internet, Line, LineKind};
use thermidor_lab::{Lab, Options, home_images};
use thermidor_tests::homes::apps::{eventually, move_app, radiator_of, wait_until_whole};
use thermidor_tests::homes::provider::{DNS_KEY, FILES, finish};
use thermidor_tests::homes::recovery::{json_output, wait_for_backup};
use thermidor_tests::homes::three_radiators::RADIATORS;

/// A NAT may forget a connection after this long. It is more than the time between two pings.
const NAT_TIMEOUT_S: u32 = 20;

struct Commons {
    maison: Home,
    alpes: Home,
    porte: Home,
    line: Line,
    gateway: Ipv4Addr,
    _other_lines: [Line; 2],
    internet: Internet,
}

type Step = fn(&mut Commons) -> Result<()>;

#[test]
fn two_closed_homes_get_mail_backups_and_a_recovery_through_a_gateway() -> Result<()> {
    let mut commons = Commons::bare()?;
    let began = Instant::now();
    let steps: [(&str, Step); 10] = [
        ("the gateway", Commons::add_gateway),
        ("mail", Commons::set_up_mail),
        ("the web", Commons::sites_see_their_clients),
        ("CAA", Commons::bind_certificates),
        ("a power cut", Commons::cut_power_under_mail),
        ("a new address", Commons::change_address),
        ("the daily limit", Commons::use_up_the_limit),
        ("a withdrawn port", Commons::withdraw_port),
        ("a backup", Commons::back_up),
        ("a recovery", Commons::recover),
    ];

    for (name, step) in steps {
        println!("== {name}, after {} s", began.elapsed().as_secs());
        step(&mut commons).context(name)?;
    }
    Ok(())
}

fn run(home: &Home, args: &[&str]) -> Result<String> {
    println!("  {}# thermidor {}", home.current_radiator(), args.join(" "));
    finish(&mut home.lab.radiator(home.current_radiator())?.thermidor_command(args, 240)?, "")
}

fn file(home: &Home, name: &str) -> Result<String> {
    Ok(home.lab.radiator(home.current_radiator())?.dir().join(name).display().to_string())
}

fn edit(home: &Home, old: &str, new: &str) -> Result<()> {
    let text = std::fs::read_to_string(file(home, "home.yaml")?)?;
    ensure!(text.matches(old).count() == 1, "{old:?} is not once in:\n{text}");
    home.apply(&text.replace(old, new))
}

/// Waits until `status` contains `text`, or lacks it if `is_wanted` is false. Returns the whole status.
fn wait_for_status(home: &Home, text: &str, is_wanted: bool) -> Result<String> {
    eventually(&format!("`status` to say {text:?}: {is_wanted}"), || {
        std::thread::sleep(Duration::from_millis(500));
        let status = json_output(home, home.current_radiator(), &["status", "-o", "json"])?.to_string();
        ensure!(status.contains(text) == is_wanted, "{status}");
        Ok(status)
    })
}

/// The guest types what `friend invite` prints. Returns the address.
fn pair(host: &Home, guest: &Home, guests_name: &str) -> Result<String> {
    let invited = run(host, &["friend", "invite", "--no-wait"])?;
    let command =
        invited.lines().find_map(|line| line.trim().strip_prefix("thermidor ")).context("no command")?;
    run(guest, &Vec::from_iter(command.split(' ').chain(["--yes"])))?;
    run(host, &["friend", "confirm", guests_name, "--yes"])?;
    Ok(command.rsplit(' ').next().unwrap_or_default().to_owned())
}

impl Commons {
    fn bare() -> Result<Self> {
        let named = |name: &str| format!("gate-{name}-{}", std::process::id());
        let options = Options { routed: true, ..thermidor_tests::options(&home_images())? };
        let internet = Internet::new(&named("net"), &options)?;
        output(&mut internet.command(&format!("{FILES}/internet.sh")))?;

        let home = |name: &str, radiators: &[&str], kind| {
            let lab = Lab::new(&named(name), radiators, options.clone())?;
            let line = internet.attach(&lab, kind)?;
            lab.engines_ready()?;
            anyhow::Ok((Home::new(lab, radiators[0]), line))
        };

        let (maison, line) = home("maison", &RADIATORS, LineKind::Carrier)?;
        let (alpes, other) = home("alpes", &["chalet"], LineKind::Carrier)?;
        let (porte, public) = home("porte", &["vps"], LineKind::Public)?;
        for line in [&line, &other] {
            line.forget_after(NAT_TIMEOUT_S)?;
            line.block(25)?;
        }

        // A stall of a second must not restart mail under a step that asks only once.
        maison.form_with(&["--slow", "2"])?;
        alpes.init("alpes", "chalet", &["--slow", "4"])?;
        porte.init("porte", "vps", &["--slow", "4"])?;

        Ok(Self {
            maison,
            alpes,
            porte,
            line,
            gateway: public.address(),
            _other_lines: [other, public],
            internet,
        })
    }

    fn client(&self, args: &[&str]) -> Result<String> {
        let mut python = self.internet.command("timeout");
        finish(
            python.args(["400", "/usr/bin/python3", "-B", &format!("{FILES}/through_gateway.py")]).args(args),
            "",
        )
    }

    fn in_internet(&self, script: &str) -> Result<String> {
        Ok(output(self.internet.command("sh").args(["-ec", script]))?)
    }

    /// Replaces the records of a name in example.org.
    fn set_record(&self, name: &str, kind: &str, value: &str) -> Result<()> {
        self.in_internet(&format!(
            "zone() {{ verb=$1; shift; knotc --socket /run/internet/knot.sock zone-$verb example.org \"$@\"; }}\n\
             zone begin; zone unset {name} {kind} || true; zone set {name} 1 {kind} '{value}'; zone commit"
        ))
        .map(drop)
    }

    fn add_gateway(&mut self) -> Result<()> {
        let yaml = file(&self.porte, "home.yaml")?;
        let public = self.gateway.to_string();
        std::fs::write(
            &yaml,
            "home: porte\nradiators:\n  vps: { heats: room, power: 20 }\nvolumes:\n  vault: { size: 1g }\n",
        )?;
        run(
            &self.porte,
            &["add", "gateway", "--for", "maison", "--public", &public, "--file", &yaml, "--yes"],
        )?;

        pair(&self.porte, &self.maison, "maison")?;
        pair(&self.porte, &self.alpes, "alpes")?;
        self.alpes.apply(
            "home: alpes\ngateway: porte\nradiators: { chalet: { heats: room, power: 250 } }\nservices:\n  \
             vault: { recipe: vault, settings: { lend: 128m }, volumes: [ \"vault:/srv/vault\" ] }\n\
             volumes: { vault: { size: 256m } }\n",
        )?;
        wait_for_status(&self.alpes, "porte refuses this home: alpes is not under passes", true)?;

        // The usual ports are maison's now.
        run(&self.porte, &["add", "gateway", "--for", "alpes", "--file", &yaml, "--yes"])?;
        ensure!(std::fs::read_to_string(&yaml)?.contains("      alpes: []\n"));
        wait_for_status(&self.alpes, "the gateway porte", false).map(drop)
    }

    fn set_up_mail(&mut self) -> Result<()> {
        let home = &self.maison;
        let gateway = self.gateway.to_string();
        self.set_record("page", "A", &gateway)?;
        std::fs::write(file(home, "root.crt")?, self.in_internet("cat /run/internet/root.crt")?)?;

        let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
        let sites = "[ { name: page.lan, port: 8000 }, { name: page.example.org, port: 8000 } ]";
        let page = PAGE
            .replace("{ name: page.lan, port: 8000 }", sites)
            .replace("thermidor/record:1", "debian:trixie-slim");
        let yaml = file(home, "home.yaml")?;
        let text = format!(
            "home: maison\naddress: {}/24\nradiators:\n{radiators}services:\n{page}  web:\n    recipe: web\n    \
             settings: {{ acme: \"https://acme.example.com/acme/local/directory\", acme_root: root.crt }}\n\
             volumes:\n  mail: {{ size: 256m }}\n",
            home.lab.floating()
        );
        std::fs::write(&yaml, text)?;
        home.set_secret("mail/marie", "lavande-et-thym-marie")?;
        home.set_secret("mail/dns", DNS_KEY)?;

        let setup = "mail setup example.org --account marie --without spam-filter,calendars,auto-update --dns rfc2136 \
                     --dns-set server=ns.example.com --dns-set key_name=home --yes --file";
        let setup = |more: &[&str]| {
            run(home, &Vec::from_iter(setup.split(' ').chain([yaml.as_str()]).chain(more.iter().copied())))
        };
        ensure!(setup(&["--dry-run"])?.contains("This line is closed to mail. A gateway"));
        ensure!(!setup(&["--gateway", "porte"])?.contains("On the router"));

        let checked = home.lab.radiator(RADIATORS[0])?.thermidor(&["mail", "check"], 240)?;
        let checked =
            String::from_utf8_lossy(&checked.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in [&format!("port 25 of {gateway} leads to this mail server"), "is open through porte"]
        {
            ensure!(checked.contains(expected), "{checked}");
        }

        self.client(&["arrives", "the first"])?;
        self.client(&["leaves", "the answer", &gateway]).map(drop)
    }

    fn sites_see_their_clients(&mut self) -> Result<()> {
        eventually("the site", || {
            let seen = self.in_internet(
                "curl -fsS --max-time 20 --cacert /run/internet/root.crt https://page.example.org/",
            )?;
            ensure!(seen.trim() == HOST.to_string(), "the site has seen {seen}");
            Ok(())
        })?;

        let fetch_lan_site = format!(
            "curl -ksS --max-time 60 -o /dev/null -w '%{{http_code}}' --resolve page.lan:443:{} https://page.lan/",
            self.gateway
        );
        let status = self.in_internet(&fetch_lan_site)?;
        ensure!(status.trim() == "403", "a site of the LAN answers {status} to the internet");
        Ok(())
    }

    fn bind_certificates(&mut self) -> Result<()> {
        let status = wait_for_status(
            &self.maison,
            "no CAA record keeps the gateway from getting a certificate",
            true,
        )?;
        let account = status
            .split_once("accounturi=")
            .and_then(|(_, rest)| rest.split('\\').next())
            .context("no account")?;
        let bound = |account: &str| format!("0 issue \"acme.example.com;accounturi={account}\"");

        self.set_record("@", "CAA", &bound("https://acme.example.com/of-the-gateway"))?;
        wait_for_status(
            &self.maison,
            "page.example.org names another ACME account, https://acme.example.com/of-the",
            true,
        )?;

        self.set_record("@", "CAA", &bound(account))?;
        wait_for_status(&self.maison, "CAA record", false).map(drop)
    }

    fn cut_power_under_mail(&mut self) -> Result<()> {
        let home = &self.maison;
        if radiator_of(home, "mail")?.name() == RADIATORS[0] {
            move_app(home, "mail", RADIATORS[1])?;
        }
        wait_until_whole(home, "mail")?;
        let active = radiator_of(home, "mail")?;

        std::thread::scope(|scope| {
            let stream = scope.spawn(|| self.client(&["stream"]));
            let cut = || {
                self.client(&["is_there", "stream-3-"])?;
                active.power_off()?;
                home.wait(120, "a failover", |s| s.runs_on("mail").is_some_and(|on| on != active.name()))?;
                self.client(&["arrives", "after the cut"])
            };
            let outcome = cut();
            self.in_internet("touch /run/internet/stop")?;
            outcome.and(stream.join().unwrap())
        })?;

        active.power_on()?;
        self.client(&["leaves", "from the other radiator", &self.gateway.to_string()]).map(drop)
    }

    /// The sender connects at once and only once. The gateway holds it until the home has new lines.
    fn change_address(&mut self) -> Result<()> {
        self.line.change_address()?;
        let began = Instant::now();
        self.client(&["arrives", "at the new address"])?;
        println!("  a message has arrived {:.1} s after the change", began.elapsed().as_secs_f64());
        Ok(())
    }

    fn use_up_the_limit(&mut self) -> Result<()> {
        edit(&self.porte, "sends: true", "sends: 1")?;
        eventually("the new terms", || {
            ensure!(self.maison.run_here(&["events"])?.contains("outgoing mail, 1 connections a day"));
            Ok(())
        })?;

        // The second message is for a run that crosses midnight.
        for subject in ["one too many", "two too many"] {
            self.client(&["submit", subject])?;
        }

        wait_for_status(&self.maison, "outgoing mail waits, because the gateway porte refuses", true)?;
        eventually("the reason in the queue", || {
            ensure!(
                self.maison
                    .run_here(&["mail", "queue", "ls", "-o", "json"])?
                    .contains("used up until midnight")
            );
            Ok(())
        })?;

        edit(&self.porte, "sends: 1", "sends: true")?;
        wait_for_status(&self.maison, "outgoing mail waits", false).map(drop)
    }

    /// The record must not turn to the home's own line, which is closed.
    fn withdraw_port(&mut self) -> Result<()> {
        edit(&self.porte, "[25, 80,", "[80,")?;
        wait_for_status(&self.maison, "no mail arrives: the DNS names the gateway porte", true)?;

        let log = radiator_of(&self.maison, "mail")?.dir().join("logs/run.log");
        eventually("the home to leave the record alone", || {
            ensure!(std::fs::read_to_string(&log)?.contains("`thermidor mail dns --write` confirms that"));
            Ok(())
        })?;
        let record =
            self.in_internet("knotc --socket /run/internet/knot.sock zone-read example.org mail A")?;
        ensure!(record.trim().ends_with(&self.gateway.to_string()), "{record}");

        edit(&self.porte, "[80,", "[25, 80,")?;
        wait_for_status(&self.maison, "no mail arrives", false).map(drop)
    }

    fn back_up(&mut self) -> Result<()> {
        let address = pair(&self.alpes, &self.maison, "maison")?;
        ensure!(address == format!("{}/alpes", self.gateway), "{address}");
        self.maison.wait_for_friend(120, RADIATORS[0], "alpes")?;

        edit(
            &self.maison,
            "    recipe: mail",
            "    backup: { every: 1h, to: [alpes], retry: 5s, drill: never }\n    recipe: mail",
        )?;

        run(&self.maison, &["backup", "run"])?;
        ["mail", "home-itself"]
            .into_iter()
            .try_for_each(|subject| wait_for_backup(&self.maison, RADIATORS[0], subject))
    }

    fn recover(&mut self) -> Result<()> {
        let words = self.maison.run_here(&["kit", "print", "-o", "words"])?;

        self.maison.lab.radiators().iter().try_for_each(|radiator| radiator.power_off())?;
        self.maison.lab.add("neuf")?.engine_ready()?;
        self.maison.switch_to("neuf");

        let home = &self.maison;
        let alpes = format!("{}/alpes", self.gateway);
        let paper = file(home, "paper")?;
        let listen = home.listener("neuf")?;
        std::fs::write(&paper, words)?;
        let how = ["--radiator", RADIATORS[0], "--listen", &listen, "--others-are-unplugged"];
        run(home, &[&["recover", "--yes", "--kit", &paper, "--friend", &alpes][..], &how].concat())?;
        home.start_units("neuf", true)?;

        // A thief with the words must not get the home's mail.
        wait_for_status(home, "porte refuses this home: its recovery is not confirmed", true)?;
        eventually("the confirmation", || {
            ensure!(
                run(&self.porte, &["friend", "confirm", "maison", "--yes"])?
                    .contains("Confirmed the recovery")
            );
            Ok(())
        })?;

        home.wait(240, "mail and the web", |s| s.runs_on("mail").is_some() && s.runs_on("web").is_some())?;
        self.client(&["is_there", "the first"])?;
        self.client(&["arrives", "after the recovery"])?;
        // The web server's volume is new, and the records still name the account that has got this certificate.
        self.sites_see_their_clients()?;

        let home = &self.maison;
        let accounts = "cat /srv/web/caddy/acme/*/users/*/*.json";
        let accounts = home
            .lab
            .radiator("neuf")?
            .run("docker", &["exec", "thermidor.maison.web", "sh", "-c", accounts])?;
        let account =
            serde_json::from_str::<serde_json::Value>(&accounts)?["location"].as_str().map(String::from);
        let record =
            self.in_internet("knotc --socket /run/internet/knot.sock zone-read example.org @ CAA")?;
        ensure!(
            record.contains(&format!("accounturi={}\"", account.context("no account")?)),
            "{record}: {accounts}"
        );
        Ok(())
    }
}
