//! The web page of a real home, with curl: who may do what, the guards, the editor, and a home without a majority.

use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::process::Stdio;
use std::time::Duration;
use thermidor_lab::command::{output, until};
use thermidor_lab::home::Home;
use thermidor_tests::homes::page::{PORT, PageClient, link_path, page_command};
use thermidor_tests::lab;

const TIMEOUT: Duration = Duration::from_secs(90);

const YAML: &str = "\
home: maison
radiators:
  salon:
    heats: room
    power: 50
    sensor: { command: [echo, \"19.3\"] }
    element: { power: 500, timer: true, command: { on: [\"true\"], off: [\"true\", off] } }
    comfort: { target: 20 }
  bureau: { heats: room, power: 50 }
  cave: { heats: room, power: 50 }
notify: { heartbeat: \"http://127.0.0.1:9/sesame\" }
stores: []
";

fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let poll = || {
        std::thread::sleep(Duration::from_millis(200));
        Ok(is_so().then_some(()))
    };
    until(TIMEOUT, what, poll).unwrap();
}

fn three_radiators(test: &str) -> Home {
    let home = Home::new(lab(test, &["salon", "bureau", "cave"], &[]).unwrap(), "salon");
    home.form().unwrap();
    home.apply(YAML).unwrap();
    home
}

fn address(home: &Home, radiator: &str) -> std::net::Ipv4Addr {
    home.lab.radiator(radiator).unwrap().address()
}

fn link(home: &Home, arguments: &[&str]) -> String {
    link_path(&page_command(home, arguments).unwrap(), "https").unwrap()
}

fn token(home: &Home, role: &str) -> String {
    page_command(home, &["token", "program", "--role", role]).unwrap()["token"].as_str().unwrap().to_owned()
}

fn target(home: &Home) -> Option<f64> {
    let status: Value = serde_json::from_str(&home.run_here(&["status", "-o", "json"]).unwrap()).unwrap();
    status["radiators"].as_array().unwrap().iter().find(|it| it["name"] == "salon").unwrap()["target_c"]
        .as_f64()
}

#[test]
fn every_route_is_open_to_its_roles_and_to_no_other() {
    // The letters say who may call a route: n nobody, r read, f family, a admin. Capitals stand for HTTPS.
    let all = "nrfaNRFA";
    let view = "rfaRFA";
    let inspect = "rRA";
    let heat = "faFA";
    let mail = "FA";
    let admin = "A";
    let api = [
        ("GET", "/api/v1/status", view),
        ("GET", "/api/v1/problems", view),
        ("GET", "/api/v1/stream", view),
        ("GET", "/api/v1/energy", view),
        ("GET", "/api/v1/history/{name}", view),
        ("GET", "/api/v1/events", inspect),
        ("GET", "/api/v1/backups", inspect),
        ("GET", "/api/v1/services/{name}/explanation", inspect),
        ("GET", "/api/v1/services/{name}/logs", admin),
        ("GET", "/metrics", inspect),
        ("PUT", "/api/v1/radiators/{name}/target", heat),
        ("DELETE", "/api/v1/radiators/{name}/target", heat),
        ("PUT", "/api/v1/mode", heat),
        ("POST", "/api/v1/radiators/{name}/off", admin),
        ("POST", "/api/v1/radiators/{name}/on", admin),
        ("POST", "/api/v1/services/{name}/start", admin),
        ("POST", "/api/v1/services/{name}/stop", admin),
        ("POST", "/api/v1/services/{name}/restart", admin),
        ("POST", "/api/v1/services/{name}/move", admin),
        ("POST", "/api/v1/services/{name}/update", admin),
        ("POST", "/api/v1/backups/run", admin),
    ];
    let pages = [
        ("GET", "/api/v1/openapi.json", all),
        ("GET", "/", all),
        ("GET", "/trust", all),
        ("GET", "/ping", all),
        ("GET", "/root.crt", all),
        ("GET", "/page.css", all),
        ("GET", "/page.js", all),
        ("GET", "/icon.svg", all),
        ("GET", "/link/none", all),
        ("POST", "/link/none", all),
        ("POST", "/language", all),
        ("GET", "/me", view),
        ("GET", "/rooms/salon", view),
        ("GET", "/stream?screen=/", view),
        ("GET", "/stream?screen=/mail", heat),
        ("GET", "/stream?screen=/system", admin),
        ("GET", "/mail", heat),
        ("POST", "/mailbox", mail),
        ("GET", "/apps", admin),
        ("GET", "/apps/{name}", admin),
        ("GET", "/apps/{name}/remove", admin),
        ("POST", "/apps/{name}/remove", admin),
        ("GET", "/rooms/{name}/schedule", heat),
        ("POST", "/rooms/{name}/schedule", heat),
        ("GET", "/backups", admin),
        ("GET", "/system", admin),
        ("GET", "/edit", admin),
        ("POST", "/edit", admin),
        ("GET", "/add", admin),
        ("GET", "/add/{name}", admin),
        ("POST", "/add/{name}", admin),
        ("POST", r#"/do {"do":"add-app","order":{"id":"attic"},"apply":true}"#, admin),
        ("POST", r#"/do {"do":"add-mail-account","service":"attic","account":"a","password":""}"#, admin),
        ("POST", r#"/do {"do":"add-backup","service":"attic","place":"attic"}"#, admin),
        ("POST", r#"/do {"do":"set-ntfy","url":""}"#, admin),
        ("POST", "/invite", admin),
        ("POST", r#"/do {"do":"set-mode","mode":"home"}"#, heat),
        ("POST", r#"/do {"do":"target","radiator":"salon","celsius":26}"#, admin),
        ("POST", r#"/do {"do":"set-mode","mode":"summer"}"#, admin),
        ("POST", r#"/do {"do":"revoke","who":"nobody"}"#, admin),
        ("POST", r#"/do {"do":"edit","revision":0,"text":"","apply":true}"#, admin),
        ("POST", "/logout", view),
    ];

    let home = three_radiators("page-roles");
    let mut clients = Vec::new();
    for (letter, role) in [('r', Some("read")), ('n', None), ('f', Some("family")), ('a', Some("admin"))] {
        let new_token = || role.map_or("none".to_owned(), |role| token(&home, role));
        let one = new_token();
        let other = new_token();
        let at = address(&home, if letter == 'a' { "bureau" } else { "salon" });
        let secure = || PageClient::secure(&home, address(&home, "cave"));
        clients.push((letter, PageClient::plain(&home, at), one));
        wait_until("the page's port", || clients.last().unwrap().1.get("/").is_ok() && secure().is_ok());
        clients.push((letter.to_ascii_uppercase(), secure().unwrap(), other));
    }

    let described = clients[0].1.get("/api/v1/openapi.json").unwrap().json().unwrap();
    let operations =
        described["paths"].as_object().unwrap().values().map(|path| path.as_object().unwrap().len());
    assert_eq!(operations.sum::<usize>(), api.len(), "a route is missing in this test");

    let admitted = |(letter, client, token): &(char, PageClient<'_>, String)| {
        let client = client.with_token(token);
        let mut wrong = Vec::new();
        for (method, route, allowed) in api.iter().chain(&pages) {
            // No radiator or service has that name, so an admin changes nothing.
            let (path, form_action) = route.split_once(' ').unwrap_or((route, ""));
            let more = if form_action.is_empty() {
                vec![]
            } else {
                vec!["--data-urlencode".to_owned(), format!("deed={form_action}")]
            };
            let arguments: Vec<_> = more.iter().map(String::as_str).collect();
            let response = client.send(method, &path.replace("{name}", "attic"), &arguments).unwrap();

            let is_refused = [401, 403].contains(&response.status) || response.body.contains("event: gone");
            if is_refused == allowed.contains(*letter) || response.status >= 500 {
                wrong.push(format!("{letter}: {method} {route}: {}", response.status));
            }
        }
        wrong
    };
    // The admin comes last, because nobody can set a target once it is summer.
    let (admins, others): (Vec<_>, Vec<_>) = clients.iter().partition(|(letter, ..)| *letter == 'A');
    let mut wrong: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = others.into_iter().map(|client| scope.spawn(|| admitted(client))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    wrong.extend(admins.into_iter().flat_map(admitted));
    assert_eq!(wrong, [""; 0]);
    assert_eq!(page_command(&home, &["ls"]).unwrap()["items"], json!([]), "all have logged out");
}

#[test]
fn the_page_opens_when_asked_and_keeps_strangers_out() {
    let home = three_radiators("page-guards");
    let bureau = home.lab.radiator("bureau").unwrap();
    let at = address(&home, "bureau");
    let plain = PageClient::plain(&home, at);
    plain.get("/").expect_err("nobody has asked for the page");

    let invitation = link(&home, &["invite", "<b>Zoé"]);
    wait_until("the port", || {
        bureau.run("ss", &["-Hltn", &format!("sport = {PORT}")]).is_ok_and(|it| !it.is_empty())
    });
    assert_eq!(bureau.pids_of("page-process"), [0; 0], "nobody looks");

    // The first visitor starts the page's process, which has no privileges.
    let visitor = plain.get("/").unwrap();
    assert!(visitor.body.contains("The home is ready.") && !visitor.body.contains('°'), "{visitor:?}");
    let [pid] = bureau.pids_of("page-process")[..] else { panic!("not one process") };
    let process = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    for line in ["Uid:\t65534\t65534\t65534\t65534", "CapPrm:\t0000000000000000", "NoNewPrivs:\t1"] {
        assert!(process.contains(line), "{process}");
    }
    let files = fs::read_dir(format!("/proc/{pid}/root")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(Vec::from_iter(files), ["daemon.sock"]);

    // The next visitor starts it again.
    std::thread::sleep(Duration::from_secs(2));
    output(std::process::Command::new("kill").args(["-9", &pid.to_string()])).unwrap();
    wait_until("its end", || bureau.pids_of("page-process").is_empty());
    std::thread::sleep(Duration::from_secs(3));
    assert!(!home.run_on("bureau", &["status"]).unwrap().contains("web page"));

    for _preview in 0..2 {
        assert!(plain.get(&invitation).unwrap().body.contains("Welcome, &lt;b&gt;Zoé"));
    }
    let family = plain.logged_in(&invitation).unwrap();
    assert_eq!(plain.form(&invitation, &[]).unwrap().status, 410);

    // Requests from another origin or for another host, and oversized ones, change nothing.
    let tap = r#"deed={"do":"target","radiator":"salon","celsius":21.5}"#;
    for origin in [format!("Origin: http://{at}:8080"), format!("Origin: https://{at}:{PORT}")] {
        assert_eq!(
            family.send("POST", "/do", &["-H", &origin, "--data-urlencode", tap]).unwrap().status,
            403,
            "{origin}"
        );
    }
    assert_eq!(plain.send("POST", "/login", &["-d", ""]).unwrap().status, 403, "it has no origin");
    let rebound = family.with_header("Host: evil.example:7472").get("/").unwrap();
    assert!(rebound.status == 421 && rebound.body.contains("page.names"), "{rebound:?}");
    assert_eq!(family.form("/do", &[("deed", &"x".repeat(20_000))]).unwrap().status, 413);

    wait_until("the declared target", || target(&home) == Some(20.0));
    assert_eq!(family.form("/do", &[tap.split_once('=').unwrap()]).unwrap().status, 303);
    wait_until("the new target", || target(&home) == Some(21.5));
    wait_until("who did it", || {
        home.run_here(&["events"]).unwrap().contains("<b>Zoé ran `thermidor target salon 21.5 --until 4h`")
    });

    // An admin's link that was used without TLS gives no admin's rights, also if its token is then sent with TLS.
    let secure = PageClient::secure(&home, at).unwrap();
    let exposed = plain.token_of(&link(&home, &[])).unwrap();
    assert_eq!(secure.with_token(&exposed).get("/system").unwrap().status, 403);
    let admin = secure.logged_in(&link(&home, &[])).unwrap();
    no_cookie_opens_the_page(&home, &plain, &exposed);
    assert!(admin.get("/system").unwrap().body.contains("&lt;b&gt;Zoé"));
    edits_as_the_command_does(&home, &admin);

    metrics_pass_promtool(&home, &plain);

    // Removing a person ends their stream and their login.
    let mut stream =
        family.curl("/stream?screen=/").args(["-m", "80"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines =
        std::io::BufRead::lines(std::io::BufReader::new(stream.stdout.take().unwrap())).map(Result::unwrap);
    assert!(lines.any(|line| line.contains("21.5°")));
    home.run_here(&["page", "rm", "<b>Zoé"]).unwrap();
    assert!(lines.any(|line| line == "event: gone") && stream.wait().unwrap().success());
    assert_eq!(family.get("/rooms/salon").unwrap().status, 401);

    assert!(plain.flood(2000).unwrap().contains(&"429".to_owned()));

    home.apply(&format!("{YAML}page: false\n")).unwrap();
    wait_until("the port to close", || plain.get("/").is_err() && bureau.pids_of("page-process").is_empty());
}

fn metrics_pass_promtool(home: &Home, plain: &PageClient<'_>) {
    let metrics = plain.with_token(&token(home, "read")).get("/metrics").unwrap().body;
    assert!(metrics.contains("thermidor_temperature_celsius{radiator=\"salon\"} 19.3\n"), "{metrics}");
    assert!(!metrics.contains("thermidor_temperature_celsius{radiator=\"cave\"}"), "it is unknown");

    let mut promtool = std::process::Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    promtool.stdin.take().unwrap().write_all(metrics.as_bytes()).unwrap();
    assert!(promtool.wait().unwrap().success());

    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/prometheus/alerts.yml");
    output(std::process::Command::new("promtool").args(["check", "rules", rules])).unwrap();
}

/// A browser gets its login back from `/login`, but an app at a radiator's address does not.
fn no_cookie_opens_the_page(home: &Home, plain: &PageClient<'_>, token: &str) {
    let screen = plain.with_token(token).get("/").unwrap();
    let set = screen.header("set-cookie").unwrap();
    let (spare, attributes) = set.split_once("; Path=").unwrap();
    let path = attributes.split(';').next().unwrap();
    assert!(path.len() > "/login/".len() + 40, "{set}");
    let browser = plain.with_header(&format!("Cookie: thermidor={token}; {spare}"));
    assert_eq!(browser.get("/rooms/salon").unwrap().status, 401);
    assert_eq!(browser.form("/login", &[]).unwrap().header("location"), Some(path));
    assert_eq!(browser.form(path, &[]).unwrap().header("x-login"), Some(token));
    assert_eq!(browser.with_header("X-Forwarded-For: 10.0.0.9").form("/login", &[]).unwrap().status, 401);

    let origin = format!("Origin: {}", plain.origin);
    let cookie = format!("Cookie: {spare}");
    for (radiator, path) in [("salon", "/login"), ("salon", path), ("bureau", "/login")] {
        let url = format!("{}{path}", plain.origin);
        let arguments = ["-si", "--noproxy", "*", "-d", "", "-H", &origin, "-H", &cookie, &url];
        let response = home.lab.radiator(radiator).unwrap().run("curl", &arguments).unwrap();
        assert!(response.starts_with("HTTP/1.1 401"), "{radiator}: {response}");
    }
}

fn edits_as_the_command_does(home: &Home, admin: &PageClient<'_>) {
    let between = |page: &str, before: &str, after: char| {
        page.split_once(before).unwrap().1.split(after).next().unwrap().to_owned()
    };
    let editor = admin.get("/edit").unwrap().body;
    assert!(!editor.contains("sesame"), "{editor}");
    let revision = between(&editor, "name=\"revision\" value=\"", '"');
    let shown = between(&editor, "autocapitalize=\"none\">\n", '<').replace("&quot;", "\"");
    let send = |text: &str, apply: &str| {
        admin.form("/edit", &[("revision", &revision), ("text", text), ("apply", apply)]).unwrap()
    };

    let marker = home.lab.dir().join("was-root");
    let rooted = send(
        &shown.replace("bureau: {", &format!("bureau: {{ sensor: {{ command: [touch, {marker:?}] }},")),
        "",
    );
    assert!(rooted.status == 409 && rooted.body.contains("radiators.bureau.sensor.command"), "{rooted:?}");
    let smaller = send(&shown.replace("  cave: { heats: room, power: 50 }\n", ""), "");
    assert!(smaller.status == 409 && smaller.body.contains("may not make this change"), "{smaller:?}");
    let too_hot = send(&shown.replace("target: 20", "target: 68"), "");
    assert!(too_hot.body.contains("home.yaml:8:24: ") && !too_hot.body.contains("sesame"), "{too_hot:?}");

    let warmer = shown.replace("target: 20", "target: 22");
    let plan = send(&warmer, "").body;
    assert!(
        plan.contains("radiators.salon.comfort")
            && home.run_here(&["home-yaml"]).unwrap().contains("target: 20"),
        "{plan}"
    );

    let consent = between(&plan, "name=\"apply\" value=\"", '"');
    assert!(
        send(&shown.replace("target: 20", "target: 23"), &consent).body.contains("The plan"),
        "nobody has seen that plan"
    );
    assert!(send(&warmer, &consent).body.contains("Saved"));
    assert_eq!(
        home.run_here(&["home-yaml"]).unwrap().trim_end(),
        YAML.replace("target: 20", "target: 22").trim_end()
    );
    assert!(send(&warmer, &consent).body.contains("changed from elsewhere") && !marker.exists());
}

#[test]
fn without_a_majority_the_page_answers_at_its_name_and_shows_its_own_room() {
    let home = three_radiators("page-alone");
    let plain = PageClient::plain(&home, address(&home, "salon"));
    let salon = address(&home, "salon");
    let family = plain.logged_in(&link(&home, &["invite", "marie"])).unwrap();

    ["bureau", "cave"].into_iter().for_each(|name| home.lab.radiator(name).unwrap().power_off().unwrap());
    wait_until("the first sentence", || {
        plain.get("/").unwrap().body.contains("2 of 3 computers don’t answer.")
    });
    let page = family.with_header("Accept-Language: de").get("/").unwrap().body;
    assert!(page.contains("19<span>,3</span>") && page.contains("Zu wenige Computer antworten"), "{page}");

    let tap = family
        .send(
            "PUT",
            "/api/v1/mode",
            &["-H", &format!("Origin: {}", plain.origin), "-d", r#"{"mode":"away"}"#],
        )
        .unwrap();
    assert_eq!((tap.status, &tap.json().unwrap()["code"]), (503, &json!("no-quorum")));

    let made = page_command(&home, &[]).unwrap();
    assert_eq!(made["role"], "read");
    let viewer = plain.logged_in(&link_path(&made, "http").unwrap()).unwrap();
    assert_eq!(
        [viewer.get("/rooms/salon").unwrap().status, viewer.get("/system").unwrap().status],
        [200, 403]
    );

    let mut query = home.lab.client("python3");
    let script = "import socket, sys; s = socket.socket(type=socket.SOCK_DGRAM); s.settimeout(20); \
               s.setsockopt(0, socket.IP_MULTICAST_IF, socket.inet_aton(sys.argv[1])); \
               s.sendto(b'\\0\\7\\0\\0\\0\\1\\0\\0\\0\\0\\0\\0\\6maison\\5local\\0\\0\\1\\0\\1', ('224.0.0.251', 5353)); \
               print(socket.inet_ntoa(s.recv(512)[-4:]))";
    query.args(["-c", script, &thermidor_lab::switch::address(thermidor_lab::CLIENT).to_string()]);
    assert_eq!(output(&mut query).unwrap().trim(), salon.to_string());
}
