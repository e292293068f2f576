//! Projects as people combine them: their own Caddy and Traefik in front, on an external network, of one app that stores
//! films and one that serves them from the same folder.

use anyhow::{Context, Result, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::chown;
use std::time::Duration;
use thermidor_lab::home::{Home, Status};
use thermidor_services::recipe::web::web_image;
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, declare_apps, eventually, form_with_examples, in_part, in_projects, radiator_of,
    request_page, wait_for_page, wait_until_whole, write_project_file,
};
use thermidor_tests::homes::friends::FriendHomes;
use thermidor_tests::homes::recovery::wait_for_backup;
use thermidor_tests::homes::three_radiators::RADIATORS;
use thermidor_tests::programs::pinned_program;

const PORT: u16 = 8090;
const TRAEFIK_PORT: u16 = 8091;
const LOOPBACK_PORT: u16 = 8092;
const NAMES: [&str; 5] = ["media", "proxy", "traefik", "player", "fetcher"];
const ENTRIES: [&str; 4] = [
    "media: { folder: ./apps/media, size: 128m, backup: { every: 12h, to: [alpes], drill: never, retry: 5s } }",
    "proxy: { compose: ./apps/proxy, size: 64m }",
    "player: { compose: ./apps/player, size: 64m }",
    "fetcher: { compose: ./apps/fetcher, size: 64m, backup: { every: 12h, to: [alpes], drill: never, retry: 5s } }",
];

const PROXY: &str = "services:
  caddy:
    image: IMAGE
    entrypoint: [ caddy, run, --config, /Caddyfile, --adapter, caddyfile ]
    ports: [ '8090:80', '127.0.0.1:8092:80' ]
    volumes: [ './Caddyfile:/Caddyfile:ro' ]
networks: { default: { name: proxy } }
";
const CADDYFILE: &str =
    ":80 {\n@post method POST\nreverse_proxy @post fetcher:8000\nreverse_proxy cinema:8000\n}\n";
/// The program is mounted, which saves loading an image of 270 MB into each engine.
const TRAEFIK: &str = "services:
  traefik:
    image: python:3.11-slim
    entrypoint: [ /traefik/traefik ]
    command:
      - --entrypoints.web.address=:80
      - --providers.docker.exposedbydefault=false
      - --providers.providersthrottleduration=100ms
      - --global.checknewversion=false
    ports: [ '8091:80' ]
    volumes: [ '/var/run/docker.sock:/var/run/docker.sock:ro', 'FOLDER:/traefik:ro' ]
    networks: [ proxy ]
networks: { proxy: { external: true } }
";
const PLAYER: &str = "services:
  web:
    image: python:3.11-slim
    container_name: cinema
    init: true
    command: sh -c 'test ! -e /films/slow || sleep 5; exec python3 -m http.server --directory /films'
    volumes: [ '../media/films:/films:ro' ]
    networks: [ default, proxy ]
    expose: [ 8000 ]
    labels:
      - traefik.enable=true
      - traefik.docker.network=proxy
      - traefik.http.routers.films.rule=PathPrefix(`/`)
  private: { image: 'python:3.11-slim', init: true, command: sleep infinity }
networks: { proxy: { external: true } }
";
const FETCHER: &str = "services:
  fetcher:
    image: python:3.11-slim
    user: '1000'
    init: true
    command: python3 /store.py
    volumes: [ '../media:/media', './store.py:/store.py:ro' ]
    networks: [ front ]
networks: { front: { external: true, name: proxy } }
";
/// Answers a POST once its body is durable.
const STORE: &str = "import http.server, os
class Store(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        with open('/media/films' + self.path, 'wb', buffering=0) as film:
            film.write(self.rfile.read(int(self.headers['Content-Length'])))
            os.fsync(film.fileno())
        self.send_response(200)
        self.end_headers()
http.server.HTTPServer(('', 8000), Store).serve_forever()
";

#[test]
fn apps_with_a_shared_network_and_folder_move_fail_over_and_are_restored_together() -> Result<()> {
    let homes = FriendHomes::befriend(form_with_examples("apps-together", &RADIATORS)?)?;
    homes.set_terms("alpes", "lend: 160m")?;
    let home = &homes.home;
    write_projects(home)?;
    declare_with_traefik(home, &ENTRIES)?;
    let first = wait_until_gathered(home)?;

    plays(home, "old")?;
    a_loopback_port_answers_only_on_the_radiators(home)?;
    store(home, "first")?;
    wait_for_page(home, TRAEFIK_PORT, "/first", "first")?;
    assert_eq!(
        in_part(
            home,
            "fetcher",
            "fetcher",
            "for name in player-web-1 private; do getent hosts $name >/dev/null && echo $name; done; true"
        )?,
        "player-web-1"
    );

    let second = RADIATORS
        .into_iter()
        .find(|name| *name != first && *name != home.current_radiator())
        .context("a third")?;
    radiator_of(home, "player")?.run("docker", &["rename", "cinema", "picture-house"])?;
    eventually("the container's real name on another radiator", || {
        let output = home.run_on(second, &["explain", "player"])?;
        ensure!(output.contains("picture-house"), "{output}");
        Ok(())
    })?;
    radiator_of(home, "player")?.run("docker", &["rename", "picture-house", "cinema"])?;

    let refusal = home.expect_refusal_on(home.current_radiator(), &["cp", "player:/tmp", "/run"])?;
    ensure!(refusal.contains("/films"), "{refusal}");

    // During a move, the proxy gets no clients before the slow player listens.
    store(home, "slow")?;
    home.run_here(&["move", "player", second, "--no-wait"])?;
    home.wait(APP_TIMEOUT_S, "the proxy to move", |status| status.runs_on("proxy") == Some(second))?;
    let to = SocketAddr::from((home.lab.floating(), PORT));
    let response = eventually("an answer", || home.lab.as_client(|| first_response(to))?)?;
    // On a busy machine the player may need longer than clients are kept waiting.
    let log = std::fs::read_to_string(home.lab.radiator(second)?.dir().join("logs/run.log"))?;
    let has_waited_in_vain = log.contains("clients reach caddy now");
    ensure!(
        response.ends_with("200") || has_waited_in_vain,
        "the proxy got clients before the player listened: {response}"
    );

    home.wait(APP_TIMEOUT_S, "all to move", |status| common_radiator(status) == Some(second))?;
    plays(home, "first")?;
    store(home, "moved")?;
    in_part(home, "fetcher", "fetcher", "rm /media/films/slow")?;

    a_power_cut_loses_no_stored_film(home)?;
    a_restore_of_the_folder_reaches_both_apps(&homes)?;
    the_folder_outlasts_an_app(home)
}

fn write_projects(home: &Home) -> Result<()> {
    for (path, text) in [
        ("proxy/compose.yaml", PROXY.replace("IMAGE", &web_image().reference()).as_str()),
        ("proxy/Caddyfile", CADDYFILE),
        ("player/compose.yaml", PLAYER),
        ("fetcher/compose.yaml", FETCHER),
        ("fetcher/store.py", STORE),
        ("media/films/old", "old"),
    ] {
        write_project_file(home, path, text)?;
    }
    Ok(chown(in_projects(home, "media/films")?, Some(1000), None)?)
}

fn declare_with_traefik(home: &Home, entries: &[&str]) -> Result<()> {
    let folder = pinned_program("traefik")?.parent().context("it is in no folder")?.display().to_string();
    write_project_file(home, "traefik/compose.yaml", &TRAEFIK.replace("FOLDER", &folder))?;
    let traefik = format!(
        "traefik: {{ compose: ./apps/traefik, size: 64m, docker_socket: root-on-every-radiator, \
         host: [ {{ path: '{folder}', shared: true }} ] }}"
    );
    let mut all = entries.to_vec();
    all.push(&traefik);
    declare_apps(home, &all)
}

/// Runs a script in the player's web part, whatever the engine calls it.
fn in_cinema(home: &Home, script: &str) -> Result<String> {
    let radiator = radiator_of(home, "player")?;
    let id = radiator.run("docker", &["ps", "--quiet", "--filter", "label=traefik.enable=true"])?;
    Ok(radiator.run("docker", &["exec", id.trim(), "sh", "-ec", script])?)
}

fn common_radiator(status: &Status) -> Option<&str> {
    status.runs_on("media").filter(|here| NAMES.iter().all(|name| status.runs_on(name) == Some(*here)))
}

/// Waits until all run on one radiator and are in sync everywhere; returns where.
fn wait_until_gathered(home: &Home) -> Result<String> {
    NAMES.iter().try_for_each(|name| wait_until_whole(home, name))?;
    let status =
        home.wait(APP_TIMEOUT_S, "all to run together", |status| common_radiator(status).is_some())?;
    Ok(common_radiator(&status).context("they are together")?.to_owned())
}

/// A film's content is its name.
fn plays(home: &Home, film: &str) -> Result<()> {
    wait_for_page(home, PORT, &format!("/{film}"), film)
}

/// Returns the protocol and the status code of a response, which may be an error page.
fn first_response(to: SocketAddr) -> Result<String> {
    let mut stream = TcpStream::connect(to)?;
    let mut head = [0; 12];
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(b"GET /first HTTP/1.1\r\nHost: films\r\n\r\n")?;
    stream.read_exact(&mut head)?;
    Ok(String::from_utf8_lossy(&head).into_owned())
}

fn post(home: &Home, film: &str) -> Result<()> {
    let to = SocketAddr::from((home.lab.floating(), PORT));
    eventually("an upload", || home.lab.as_client(|| request_page(to, &format!("/{film}"), Some(film)))?)
        .map(drop)
}

fn store(home: &Home, film: &str) -> Result<()> {
    post(home, film)?;
    plays(home, film)
}

fn a_loopback_port_answers_only_on_the_radiators(home: &Home) -> Result<()> {
    let local = SocketAddr::from(([127, 0, 0, 1], LOOPBACK_PORT));
    for name in RADIATORS {
        let radiator = home.lab.radiator(name)?;
        let page =
            eventually("the loopback port", || radiator.on_network(|| request_page(local, "/old", None))?)?;
        assert_eq!(page, "old", "on {name}");
        let on_lan = SocketAddr::from((radiator.address(), LOOPBACK_PORT));
        ensure!(home.lab.as_client(|| TcpStream::connect(on_lan))?.is_err(), "{on_lan} is open");
    }
    Ok(())
}

fn a_power_cut_loses_no_stored_film(home: &Home) -> Result<()> {
    let active = home.lab.radiator(&wait_until_gathered(home)?)?;
    let films: Vec<String> = (0..20).map(|number| format!("episode-{number}")).collect();
    films.iter().try_for_each(|film| post(home, film))?;

    active.power_off()?;
    home.wait(APP_TIMEOUT_S, "all to fail over", |status| {
        common_radiator(status).is_some_and(|it| it != active.name())
    })?;
    films.iter().try_for_each(|film| plays(home, film))?;
    store(home, "after-the-cut")?;
    wait_for_page(home, TRAEFIK_PORT, "/after-the-cut", "after-the-cut")?;

    active.power_on()?;
    wait_until_gathered(home).map(drop)
}

fn a_restore_of_the_folder_reaches_both_apps(homes: &FriendHomes) -> Result<()> {
    let home = &homes.home;
    wait_for_backup(home, home.current_radiator(), "media")?;
    homes.run_ok(&["backup", "run", "media"])?;
    homes.run_ok(&["backup", "check", "media", "--drill"])?;

    in_part(home, "fetcher", "fetcher", "rm /media/films/moved")?;
    wait_for_backup(home, home.current_radiator(), "fetcher")?;
    store(home, "late")?;

    // The folder goes back only if it is named.
    homes.run_ok(&["restore", "fetcher", "--yes"])?;
    plays(home, "late")?;
    homes.run_ok(&["restore", "media", "--yes"])?;
    plays(home, "moved")?;
    in_cinema(home, "test ! -e /films/late")?;
    store(home, "restored")?;

    homes.run_ok(&["restore", "media", "--yes", "--undo"])?;
    plays(home, "late")
}

fn the_folder_outlasts_an_app(home: &Home) -> Result<()> {
    home.run_here(&["service", "stop", "media"])?;
    home.wait(APP_TIMEOUT_S, "the stop", |s| s.service("media").is_some_and(|it| it.active.is_none()))?;
    let running = radiator_of(home, "proxy")?
        .run("docker", &["ps", "--filter", "label=thermidor.home", "--format", "{{.Names}}"])?;
    ensure!(["player", "cinema", "fetcher"].iter().all(|name| !running.contains(name)), "{running}");

    let output = home.run_here(&["explain", "player"])?;
    ensure!(output.contains("waits for the folder media, which is stopped"), "{output}");
    home.run_here(&["service", "start", "media"])?;
    store(home, "last")?;

    let started = || in_cinema(home, "cut -d' ' -f22 /proc/1/stat");
    let before = started()?;
    declare_with_traefik(home, &ENTRIES[..3])?;
    home.wait(APP_TIMEOUT_S, "the removal", |status| status.service("fetcher").is_none())?;
    plays(home, "last")?;
    ensure!(started()? == before, "the player has restarted");
    Ok(())
}
