//! The guestbook of `examples/apps/` in a home of three: it starts in order, moves, loses its power under pgbench, loses
//! a part, is fenced, and gets a changed file. Then a second one is imported from Docker Compose.

use anyhow::{Context, Result, anyhow, ensure};
use rustix::process::Signal;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::chown;
use thermidor_lab::Radiator;
use thermidor_lab::command::output_and_status;
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, GUESTBOOK, GUESTBOOK_PORT, container_of, declare_apps, docker_compose, eventually,
    form_patient_with_examples, in_part, in_projects, move_app, radiator_of, request_page, sign,
    wait_for_address_at, wait_for_entries, wait_for_page, wait_until_whole, write_project_file,
};
use thermidor_tests::homes::network_holders::wait_for_holders;
use thermidor_tests::homes::three_radiators::RADIATORS;

const APP: &str = "guestbook: { compose: ./apps/guestbook, size: 512m }";
/// What the test adds to the example.
const OVERRIDE: &str = r#"services:
  db: { ports: [ "5432:5432" ] }
  php: { volumes: [ ./uploads:/uploads ] }
  web:
    links: [ "db:ledger" ]
    volumes_from: [ "php:ro", cache ]
    deploy: { resources: { limits: { memory: 256m, cpus: "0.5", pids: 1000 } } }
"#;
/// Prints a container's limits of memory, processor time and processes, with control groups of either version.
const LIMITS: &str = "cd /sys/fs/cgroup; if [ -e cgroup.controllers ]; then set -- memory.max cpu.max pids.max; \
    else set -- memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us pids/pids.max; fi; cut -d' ' -f1 \"$@\"";

const LASTING_PARTS: [&str; 4] = ["web", "php", "db", "cache"];
/// PHP's user and group.
const WWW_DATA: u32 = 33;
/// A machine with an engine that is no member.
const VISITOR: &str = "visitor";
const PGBENCH_CLIENTS: i64 = 4;

#[test]
fn an_app_of_four_containers_keeps_its_data_through_moves_faults_and_changes() -> Result<()> {
    let mut home = form_patient_with_examples("apps", &RADIATORS)?;
    home.lab.add(VISITOR)?;
    it_starts_in_order_with_its_folder(&home).context("the first start")?;
    it_moves_with_all_its_data(&home).context("a move")?;
    a_killed_part_starts_again_alone(&home).context("a killed part")?;
    a_restart_runs_every_part_anew(&home).context("a restart")?;
    a_power_cut_loses_no_transaction(&home).context("a power cut")?;
    the_guard_kills_every_part(&home).context("a lost lease")?;
    a_changed_file_arrives_and_data_stay(&home).context("a changed file")?;
    a_running_project_is_imported_beside_it(&home).context("an import")
}

fn inspect(radiator: &Radiator, part: &str, format: &str) -> Result<String> {
    let container = container_of(GUESTBOOK, part);
    Ok(radiator.run("docker", &["inspect", "--format", format, &container])?.trim().to_owned())
}

/// The first process of each part but the job.
fn first_processes(radiator: &Radiator) -> Result<Vec<u32>> {
    LASTING_PARTS.iter().map(|part| Ok(inspect(radiator, part, "{{.State.Pid}}")?.parse()?)).collect()
}

fn check_order_of_starts(radiator: &Radiator, has_job_run: bool) -> Result<()> {
    let time = |part: &str, field: &str| -> Result<jiff::Timestamp> {
        Ok(inspect(radiator, part, &format!("{{{{.State.{field}}}}}"))?.parse()?)
    };
    // The job fails unless the database is ready.
    let job = inspect(radiator, "migrate", "{{.State.Status}} {{.State.ExitCode}}")?;
    assert_eq!(job, if has_job_run { "exited 0" } else { "created 0" });

    let order = [
        time("db", "StartedAt")?,
        if has_job_run { time("migrate", "FinishedAt")? } else { time("db", "StartedAt")? },
        time("php", "StartedAt")?,
        time("web", "StartedAt")?,
    ];
    assert!(order.is_sorted(), "{order:?}");
    assert!(time("cache", "StartedAt")? < order[2]);
    Ok(())
}

fn check_uploads(home: &Home) -> Result<()> {
    let uploads = in_part(home, GUESTBOOK, "php", "cd /uploads; stat -c %u:%g . note; cat note")?;
    assert_eq!(uploads, "33:33\n33:33\nfrom the folder\nfrom the app");
    Ok(())
}

/// Checks from inside `web` that it has what [`OVERRIDE`] gives it.
fn check_links_volumes_and_limits(home: &Home) -> Result<()> {
    let in_web = |script: &str| in_part(home, GUESTBOOK, "web", script);
    let address = |name: &str| in_web(&format!("set -- $(getent ahostsv4 {name}); echo ${{1:?no {name}}}"));
    assert_eq!(address("ledger")?, address("db")?);
    assert_eq!(in_web("cat /uploads/note")?, "from the folder\nfrom the app");
    let refused = in_web("touch /uploads/note 2>&1 || true")?;
    assert!(refused.contains("Read-only file system"), "{refused:?}");

    // Redis's image declares this folder as a VOLUME.
    let folder = "stat -c %d:%i /data";
    assert_eq!(in_web(folder)?, in_part(home, GUESTBOOK, "cache", folder)?);
    assert_eq!(in_web(LIMITS)?, "268435456\n50000\n1000");
    Ok(())
}

fn it_starts_in_order_with_its_folder(home: &Home) -> Result<()> {
    write_project_file(home, "guestbook/compose.override.yaml", OVERRIDE)?;
    write_project_file(home, "guestbook/uploads/note", "from the folder\n")?;
    for path in ["guestbook/uploads", "guestbook/uploads/note"] {
        chown(in_projects(home, path)?, Some(WWW_DATA), Some(WWW_DATA))?;
    }

    declare_apps(home, &[APP])?;
    wait_for_entries(home, GUESTBOOK_PORT, &[])?;
    sign(home, GUESTBOOK_PORT, "first")?;
    check_order_of_starts(radiator_of(home, GUESTBOOK)?, true)?;

    in_part(home, GUESTBOOK, "php", "echo from the app >>/uploads/note; sync /uploads/note")?;
    check_uploads(home)?;
    wait_for_holders(&home.lab, &RADIATORS, radiator_of(home, GUESTBOOK)?.name())
}

fn it_moves_with_all_its_data(home: &Home) -> Result<()> {
    let from = radiator_of(home, GUESTBOOK)?;
    // Commands are run on salon, so the faults must hit another one.
    move_app(home, GUESTBOOK, if from.name() == "bureau" { "ballon" } else { "bureau" })?;
    wait_for_entries(home, GUESTBOOK_PORT, &["first"])?;

    assert_eq!(from.run("docker", &["ps", "--quiet", "--filter", "label=thermidor.home"])?, "");
    check_order_of_starts(radiator_of(home, GUESTBOOK)?, false)?;
    check_links_volumes_and_limits(home)?;
    check_uploads(home)
}

fn a_killed_part_starts_again_alone(home: &Home) -> Result<()> {
    let radiator = radiator_of(home, GUESTBOOK)?;
    let job_started = || inspect(radiator, "migrate", "{{.State.StartedAt}}");
    let before = first_processes(radiator)?;
    let job_before = job_started()?;

    radiator.run("kill", &["-KILL", &before[3].to_string()])?;
    let after = eventually("Redis to start again", || {
        let after = first_processes(radiator)?;
        ensure!(![0, before[3]].contains(&after[3]), "it has not");
        Ok(after)
    })?;

    wait_for_entries(home, GUESTBOOK_PORT, &["first"])?;
    assert_eq!(first_processes(radiator)?, [&before[..3], &after[3..]].concat());
    assert_eq!(job_started()?, job_before);
    Ok(())
}

fn a_restart_runs_every_part_anew(home: &Home) -> Result<()> {
    let job_started = || inspect(radiator_of(home, GUESTBOOK)?, "migrate", "{{.State.StartedAt}}");
    let before = job_started()?;
    home.run_here(&["service", "restart", GUESTBOOK])?;
    wait_for_entries(home, GUESTBOOK_PORT, &["first"])?;
    assert_ne!(job_started()?, before);
    check_order_of_starts(radiator_of(home, GUESTBOOK)?, true)
}

/// Runs pgbench on the visitor's machine; returns all that it printed.
fn pgbench(home: &Home, args: &[&str]) -> Result<String> {
    let visitor = home.lab.radiator(VISITOR)?;
    visitor.engine_ready()?;
    // Without keepalives it would wait for ever for a radiator that has no power.
    let database = format!(
        "host={} user=guestbook password=warm keepalives_idle=1 keepalives_interval=1",
        home.lab.floating()
    );

    let mut command = visitor.command("docker")?;
    command.args(["run", "--rm", "--network=host", "postgres:15", "timeout", "120", "pgbench"]);
    let output = output_and_status(command.args(args).arg(database))?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn numbers(home: &Home, query: &str) -> Result<Vec<i64>> {
    let row = in_part(home, GUESTBOOK, "db", &format!("psql --username guestbook -At --command '{query}'"))?;
    row.split('|').map(|number| number.parse().with_context(|| row.clone())).collect()
}

fn a_power_cut_loses_no_transaction(home: &Home) -> Result<()> {
    wait_for_address_at(home, GUESTBOOK)?;
    wait_for_entries(home, GUESTBOOK_PORT, &["first"])?;
    let filled = pgbench(home, &["--initialize", "--quiet"])?;
    ensure!(filled.contains("done in"), "{filled}");
    wait_until_whole(home, GUESTBOOK)?;

    let active = radiator_of(home, GUESTBOOK)?;
    let count = || Ok::<_, anyhow::Error>(numbers(home, "SELECT count(*) FROM pgbench_history")?[0]);
    let report = std::thread::scope(|scope| {
        let load = scope.spawn(|| pgbench(home, &["--time=100", &format!("--client={PGBENCH_CLIENTS}")]));
        eventually("300 transactions", || {
            ensure!(count()? >= 300, "there are fewer");
            Ok(())
        })?;
        active.power_off()?;
        load.join().map_err(|_| anyhow!("pgbench's thread panicked"))?
    })?;

    ensure!(report.contains("Run was aborted"), "{report}");
    let committed =
        report.lines().find_map(|l| l.strip_prefix("number of transactions actually processed: "));
    let committed: i64 = committed.with_context(|| report.clone())?.parse()?;

    wait_for_entries(home, GUESTBOOK_PORT, &["first"])?;
    let kept = eventually("the database", count)?;
    println!("pgbench saw {committed} transactions committed; {kept} are there");
    // Each client may have committed one transaction whose response was lost.
    assert!((committed..=committed + PGBENCH_CLIENTS).contains(&kept));

    let sums = numbers(
        home,
        "SELECT (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(tbalance) FROM pgbench_tellers), \
         (SELECT sum(bbalance) FROM pgbench_branches), (SELECT sum(delta) FROM pgbench_history)",
    )?;
    assert_eq!(sums, [sums[0]; 4]);

    sign(home, GUESTBOOK_PORT, "second")?;
    active.power_on()?;
    active.engine_ready()?;
    wait_until_whole(home, GUESTBOOK)
}

/// The daemon is frozen, so only the guard can end the parts.
fn the_guard_kills_every_part(home: &Home) -> Result<()> {
    if radiator_of(home, GUESTBOOK)?.name() == home.current_radiator() {
        move_app(home, GUESTBOOK, "ballon")?;
        wait_for_entries(home, GUESTBOOK_PORT, &["first", "second"])?;
    }

    let active = radiator_of(home, GUESTBOOK)?;
    let parts = first_processes(active)?;
    // The other processes of a container end with its first one.
    let alive = || active.pids_where(|_| true).into_iter().filter(|pid| parts.contains(pid)).count();
    assert_eq!(alive(), LASTING_PARTS.len());

    ensure!(active.unit("run", |unit| unit.signal(Signal::STOP))?, "the daemon did not run");
    home.lab.cut_all(active.name())?;
    let runs_elsewhere = |name: &str| name != active.name();
    home.wait(APP_TIMEOUT_S, "a failover", |s| s.runs_on(GUESTBOOK).is_some_and(runs_elsewhere))?;
    wait_for_entries(home, GUESTBOOK_PORT, &["first", "second"])?;

    // The old parts are frozen until the guard learns of the failover.
    home.lab.heal()?;
    eventually("every part to end", || {
        ensure!(alive() == 0, "{} are left beside those on the other radiator", alive());
        Ok(())
    })?;

    ensure!(active.unit("run", |unit| unit.signal(Signal::CONT))?, "the daemon is gone");
    wait_until_whole(home, GUESTBOOK)
}

fn a_changed_file_arrives_and_data_stay(home: &Home) -> Result<()> {
    wait_for_page(home, GUESTBOOK_PORT, "/motto", "Stay warm\n")?;

    let settings = in_projects(home, "guestbook/nginx.conf")?;
    fs::write(&settings, fs::read_to_string(&settings)?.replace("Stay warm", "Stay warmer"))?;
    write_project_file(home, "guestbook/uploads/note", "changed in the folder\n")?;
    ensure!(declare_apps(home, &[APP]).is_err(), "the app has changed the note too, so it is not sent");
    wait_for_page(home, GUESTBOOK_PORT, "/motto", "Stay warmer\n")?;
    wait_for_entries(home, GUESTBOOK_PORT, &["first", "second"])?;
    check_uploads(home)?;

    write_project_file(home, "guestbook/uploads/note", "from the folder\nfrom the app\n")?;
    declare_apps(home, &[APP])
}

/// The port of the imported project.
const DIARY_PORT: u16 = 8090;

/// Writes a copy of the guestbook with another port, a fixed address and a job that must run only once.
fn write_diary_project(home: &Home) -> Result<()> {
    for file in ["compose.yaml", ".env", "nginx.conf", "schema.sql", "src/index.php"] {
        let text = fs::read_to_string(in_projects(home, &format!("guestbook/{file}"))?)?;
        write_project_file(
            home,
            &format!("diary/{file}"),
            &text.replace("8080:", &format!("{DIARY_PORT}:")),
        )?;
    }

    let fixed = "services:
  web: { networks: { default: { ipv4_address: 10.42.42.42 } } }
  seed: { image: 'redis:7', user: '0', entrypoint: [ sh, -c, 'echo once >> /seeds/log' ], volumes: [ 'seeds:/seeds' ] }
  cache: { volumes: [ 'seeds:/seeds' ], depends_on: { seed: { condition: service_completed_successfully } } }
volumes: { seeds: }
networks: { default: { ipam: { config: [ { subnet: 10.42.42.0/24 } ] } } }
";
    write_project_file(home, "diary/compose.override.yaml", fixed)
}

/// The imported project has the same names for its parts and its volume as the guestbook.
fn a_running_project_is_imported_beside_it(home: &Home) -> Result<()> {
    write_diary_project(home)?;

    // Run the project under Docker Compose, and give it data.
    let salon = home.lab.radiator(home.current_radiator())?;
    let folder = in_projects(home, "diary")?;
    docker_compose(salon, &folder, &["up", "--detach"])?;
    // The lab's engines publish no ports.
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let web =
        SocketAddr::new(salon.run("docker", &["inspect", "-f", format, "diary-web-1"])?.trim().parse()?, 80);
    eventually("the diary", || salon.on_network(|| request_page(web, "/", None))?)?;
    salon.on_network(|| request_page(web, "/", Some("dear diary")))??;

    declare_apps(home, &[APP, "diary: { compose: ./apps/diary, size: 512m, once: seed }"])?;
    a_dry_run_warns_of_a_closed_port(salon)?;
    other_users_of_the_network_are_reported(home, salon, web)?;

    // The import keeps the data and the fixed address, and does not run the job again.
    home.run_here(&["import", "diary", "--yes", "--force"])?;
    wait_for_entries(home, DIARY_PORT, &["dear diary"])?;
    let resolved = home.run_here(&["exec", "diary/db", "getent", "hosts", "diary-web-1"])?;
    assert!(resolved.contains("10.42.42.42"), "{resolved}");
    assert_eq!(in_part(home, "diary", "cache", "cat /seeds/log")?.trim(), "once");
    assert_eq!(docker_compose(salon, &folder, &["ps", "--quiet"])?.trim(), "");

    sign(home, DIARY_PORT, "at home")?;
    wait_for_entries(home, DIARY_PORT, &["dear diary", "at home"])?;
    wait_for_entries(home, GUESTBOOK_PORT, &["first", "second"])
}

fn a_dry_run_warns_of_a_closed_port(salon: &Radiator) -> Result<()> {
    let rules = format!(
        "add table inet own; add chain inet own input {{ type filter hook input priority 0; }}; \
         add rule inet own input tcp dport {DIARY_PORT} drop"
    );
    salon.run("nft", &[&rules])?;
    let warned = String::from_utf8(salon.thermidor(&["import", "diary", "--dry-run"], 120)?.stderr)?;
    assert!(warned.contains(&format!("the firewall closes TCP {DIARY_PORT}")), "{warned}");
    salon.run("nft", &["delete table inet own"])?;
    Ok(())
}

/// Other containers that use the project's network cause a refusal or a warning.
fn other_users_of_the_network_are_reported(home: &Home, salon: &Radiator, web: SocketAddr) -> Result<()> {
    salon.run(
        "docker",
        &[
            "run",
            "--detach",
            "--name=neighbour",
            "--network=diary_default",
            "--entrypoint=sleep",
            "redis:7",
            "infinity",
        ],
    )?;
    let behind = [
        "run",
        "-d",
        "--name=behind",
        "--network=container:diary-web-1",
        "--entrypoint=sleep",
        "redis:7",
        "1d",
    ];
    salon.run("docker", &behind)?;

    let refusal = home.expect_refusal_on(salon.name(), &["import", "diary", "--yes"])?;
    assert!(refusal.contains("stop neighbour first"), "{refusal}");
    salon.on_network(|| request_page(web, "/", None))??;

    salon.run("docker", &["rm", "--force", "--volumes", "neighbour"])?;
    let warned = String::from_utf8(salon.thermidor(&["import", "diary", "--dry-run"], 120)?.stderr)?;
    assert!(warned.contains("warning: behind will have no network"), "{warned}");
    salon.run("docker", &["rm", "--force", "--volumes", "behind"])?;
    Ok(())
}
