//! A friend's tasks run under gVisor, within the lender's terms, and leave its mail alone.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::fs;
use thermidor_lab::radiator::ENGINE;
use thermidor_tests::homes::agreement::GreetedClient;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::jobs::{form_with_jobs, hall, set_cold};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, set_password};
use thermidor_tests::programs::pinned_program;

#[test]
fn a_friend_runs_a_job_under_gvisor_within_its_terms() -> Result<()> {
    let mut home = form_with_jobs("lent-jobs", &["salon"], |home| {
        let address = home.lab.radiators()[0].address();
        let vault = format!(
            "  vault: {{ recipe: vault, settings: {{ lend: 16m, addresses: [ {address} ] }}, volumes: [ \"vault:/srv/vault\" ] }}\n"
        );
        [vault, "  vault: { size: 64m }\n".into()]
    })?;

    home.lab.add("chalet")?.engine_ready()?;
    home.switch_to("chalet");
    home.init("alpes", "chalet", &[])?;
    set_password(&home)?;
    let terms = |kwh: &str| {
        format!(
            "home: alpes\nsilence: [ backup ]\nradiators:\n{}services:\n{MAIL_SERVICE}volumes:\n{MAIL_VOLUME}\
             jobs: {{ for: {{ maison: {{ kwh_a_month: {kwh}, memory: 192m, disk: 1g }} }} }}\n",
            hall("chalet")
        )
    };
    home.apply(&terms("5"))?;
    home.befriend("salon", "chalet", "alpes")?;
    home.switch_to("salon");
    let salon = home.lab.radiator("salon")?;
    let chalet = home.lab.radiator("chalet")?;
    set_cold(&home, "chalet", true)?;

    // Without gVisor the lender runs nothing.
    let private = home.run_job(&[], ":")?;
    let lan = format!("! timeout 5 bash -c 'echo >/dev/tcp/{}/25'", chalet.address());
    let first = home.run_job(
        &["--at", "alpes"],
        &format!("cat /proc/version >out/kernel; id -u >out/user; ! echo >/bin/x && {lan}"),
    )?;
    let status_contains = |text: &str| {
        ensure!(String::from_utf8(chalet.thermidor(&["status"], 60)?.stdout)?.contains(text));
        Ok(())
    };
    eventually("the refusal to lend", || status_contains("Docker has no gVisor"))?;
    ensure!(home.job(&first)?.done == 0);

    let runtime = json!({ "runtimes": { "thermidor": { "path": pinned_program("runsc")?, "runtimeArgs": ["--network=none"] } } });
    let engine = chalet.pids_where(|words| words.first().is_some_and(|it| it == ENGINE))[0];
    let command_line = fs::read_to_string(format!("/proc/{engine}/cmdline"))?;
    let settings = command_line.split('\0').find(|word| word.ends_with("daemon.json")).unwrap_or_default();
    chalet.run(
        "sh",
        &["-c", "echo \"$1\" >\"$0\"; kill -HUP $(cat /run/docker.pid)", settings, &runtime.to_string()],
    )?;

    home.wait_for_job(180, &first, "to be done", |line| line.done == 1)?;
    let result = salon.dir().join("result");
    home.run_here(&["job", "get", &first, &result.to_string_lossy()])?;
    // gVisor's kernel has this version.
    ensure!(
        fs::read_to_string(result.join("1/kernel"))?.contains("4.4.0")
            && fs::read(result.join("1/user"))? == b"5010\n"
    );

    // Tasks that exceed the terms fail, and the lender's mail goes on.
    let address = (chalet.address(), 25).into();
    let too_large = home.run_here(&["job", "run", "small", "--at", "alpes", "--", "true"])?;
    for (command, reason) in [("cat /dev/zero >out/large", "disk is full"), ("tail /dev/zero", "memory")] {
        let job = home.run_job(&["--at", "alpes"], command)?;
        let is_served = || {
            GreetedClient { home: &home, service: "jobs", address, first_words: "" }
                .sight()
                .is_ok_and(|it| it.is_served)
        };
        let line = home.wait_for_job(240, &job, "to fail", |line| {
            assert!(is_served(), "the lender's mail does not greet");
            line.failed == 1
        })?;
        ensure!(line.failure.contains(reason), "{line:?}");
    }

    home.run_on("chalet", &["status", "--check"])?;
    ensure!(
        home.job(&private)?.done == 0 && home.job(too_large.trim())?.waits_for.contains("1024 MiB of memory")
    );

    // Both homes count the same energy.
    let energy = |radiator, pointer: &str| {
        let report: Value = serde_json::from_str(&home.run_on(radiator, &["energy", "--json"])?)?;
        anyhow::Ok(report.pointer(pointer).and_then(Value::as_f64).unwrap_or(0.0))
    };
    eventually("both accounts", || {
        let given = energy("chalet", "/friends/maison/given/wh")?;
        let received = energy("salon", "/friends/alpes/received/wh")?;
        ensure!(given > 0.0 && (received / given - 1.0).abs() < 0.05, "{given} and {received}");
        Ok(())
    })?;
    ensure!(home.run_on("chalet", &["energy"])?.contains("GIVEN TO ITS JOBS"));

    let endless = home.run_job(&["--at", "alpes"], "while :; do :; done")?;
    home.wait_for_job(120, &endless, "to run", |line| line.on == ["alpes/chalet"] && line.running == 1)?;
    home.switch_to("chalet");
    home.apply(&terms("0.000001"))?;
    home.switch_to("salon");
    home.wait_for_job(120, &endless, "to end at the month's limit", |line| line.on.is_empty())?;
    Ok(home.lab.ensure_no_panic()?)
}
