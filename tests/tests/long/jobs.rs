//! Jobs at home: where and when their tasks run, how they fail, and what power cuts leave of them.

use anyhow::{Context, Result, ensure};
use std::fs;
use thermidor_api::jobs::JobLine;
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_lab::home::Home;
use thermidor_lab::jobs::SMALL_IMAGE;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::jobs::{form_with_jobs, group_of_sandboxes, set_cold, wait_until_slow};
use thermidor_tests::homes::three_radiators::RADIATORS;

fn wait_for_end(home: &Home, job: &str) -> Result<JobLine> {
    home.wait_for_job(240, job, "to end", |line| line.done + line.failed == line.tasks)
}

#[test]
fn a_job_gives_a_result_for_each_file_and_says_why_a_task_has_none() -> Result<()> {
    let home = form_with_jobs("jobs-files", &["salon"], |_| Default::default())?;
    let salon = home.lab.radiator("salon")?;
    let path = |name: &str| salon.dir().join(name).to_string_lossy().into_owned();
    let names = ["-n", "l'été $HOME.mkv", "two words"];
    fs::create_dir_all(path("films"))?;
    names.iter().chain(&[".hidden"]).try_for_each(|name| fs::write(path(&format!("films/{name}")), name))?;
    fs::write(path("shared"), "!")?;

    // Jobs that can't work are refused.
    salon.run("sh", &["-c", &format!("tar -C '{}' -c . | docker import - bare", path("films"))])?;
    ensure!(
        home.expect_refusal_on("salon", &["job", "run", "bare", "--", "true"])?.contains("has no `/bin/sh`")
    );
    let missing = ["job", "run", SMALL_IMAGE, "--each", "/nowhere", "--", "true"];
    ensure!(home.expect_refusal_on("salon", &missing)?.contains("can't read /nowhere"));

    let clash = ["job", "run", SMALL_IMAGE, "--each", &path("films"), "--in", &path("films"), "--", "true"];
    ensure!(home.expect_refusal_on("salon", &clash)?.contains("would both be"));

    let options = ["--anyway", "--each", &path("films"), "--in", &path("shared")];
    let job = home.run_job(
        &options,
        r#"sleep 999 & echo "seen $TASK"; cat "in/$TASK" in/shared >"out/é $TASK"
        cp -l "out/é $TASK" out/hard; cd out; cp -s ../in/shared soft"#,
    )?;
    ensure!(job == "1" && wait_for_end(&home, &job)?.done == 3);

    home.run_here(&["job", "get", &job, &path("result")])?;
    home.run_here(&["job", "get", &job, &path("result")])?;
    ensure!(
        home.expect_refusal_on("salon", &["job", "get", &job, &path("films")])?.contains("is in the way")
    );
    for name in names {
        ensure!(fs::read_to_string(path(&format!("result/{name}/é {name}")))? == format!("{name}!"));
        ensure!(fs::read_to_string(path(&format!("result/{name}/hard")))? == format!("{name}!"));
        ensure!(fs::read(path(&format!("result/{name}/soft")))? == b"!");
    }
    ensure!(home.run_here(&["job", "logs", &job])?.contains("two words | seen two words"));

    // A failed task has a reason, and leaves the other task's result alone.
    for (command, reason) in [
        ("echo no such codec >&2; exit 3", "exited with code 3: no such codec"),
        ("cat /dev/zero >out/large", "the task's disk is full"),
        ("tail /dev/zero", "memory"),
    ] {
        let job =
            home.run_job(&["--anyway", "--tasks", "2"], &format!("[ $TASK = 2 ] || exit 0; {command}"))?;
        let line = wait_for_end(&home, &job)?;
        ensure!(
            line.done == 1 && line.failure.starts_with("task 2: ") && line.failure.contains(reason),
            "{line:?}"
        );
        ensure!(home.expect_refusal_on("salon", &["job", "get", &job, &path(&job)])?.contains(reason));
        ensure!(fs::exists(path(&format!("{job}/1")))?, "the finished result stays");
        home.run_here(&["job", "rm", &job, "--yes"])?;
    }

    // The results fill the volume.
    let large = home.run_job(&["--anyway", "--tasks", "12"], "head -c 25000000 /dev/zero >out/zeros")?;
    let line = home.wait_for_job(240, &large, "to lack space", |line| line.waits_for.contains("is full"))?;
    ensure!(line.done > 0 && line.failed == 0, "{line:?}");
    home.expect_refusal_on("salon", &["job", "get", &large, &path("large")])?;
    let whole = fs::read_dir(path("large"))?.filter(|it| {
        it.as_ref().is_ok_and(|it| it.path().join("zeros").metadata().is_ok_and(|it| it.len() == 25_000_000))
    });
    ensure!(whole.count() as u64 == line.done);

    let refused = ["job", "run", "debian:trixie-slim", "--", "true"];
    ensure!(home.expect_refusal_on("salon", &refused)?.contains("the volume of jobs is full"));
    ensure!(home.expect_refusal_on("salon", &["job", "rm", &large])?.contains("has results"));
    home.run_here(&["job", "rm", &large, "--yes"])?;
    ensure!(home.run_here(&["job", "ls"])?.lines().count() == 2 && home.job("1")?.done == 3);
    Ok(home.lab.ensure_no_panic()?)
}

#[test]
fn tasks_wait_for_a_cold_room_slow_down_in_a_warm_one_and_end_with_the_daemon() -> Result<()> {
    let home = form_with_jobs("jobs-heat", &["salon"], |_| Default::default())?;
    let salon = home.lab.radiator("salon")?;

    let job = home.run_job(&["--tasks", "2"], "while :; do :; done")?;
    let quick = home.run_job(&["--anyway"], ":")?;
    ensure!(wait_for_end(&home, &quick)?.done == 1 && home.job(&job)?.running == 0);
    ensure!(home.run_here(&["job", "ls"])?.contains("waiting for a radiator that wants heat"));

    set_cold(&home, "salon", true)?;
    home.wait_for_job(120, &job, "to compute", |line| line.on == ["salon"] && line.energy.core_s > 8.0)?;
    let group = group_of_sandboxes(salon)?;
    ensure!(CpuGroup::of_container(group.folder()).is_throttled());

    set_cold(&home, "salon", false)?;
    wait_until_slow(&group)?;
    let is_counted =
        |line: &JobLine| (line.energy.core_s * 1e9 / group.cpu_ns().unwrap() as f64 - 1.0).abs() < 0.05;
    let line = home.wait_for_job(60, &job, "to be counted", |line| {
        line.waits_for == "a colder room" && is_counted(line)
    })?;
    ensure!(line.running > 0 && line.energy.wh > 0.0, "{line:?}");

    salon.unit("run", |unit| unit.down9())?;
    eventually("the sandboxes to end", || {
        ensure!(group.processes()?.is_empty());
        Ok(())
    })?;

    salon.unit("run", |unit| unit.up())?;
    eventually("their containers to go", || {
        ensure!(
            salon.run("docker", &["ps", "-aq", "--filter", "label=thermidor.sandbox"])?.trim().is_empty()
        );
        Ok(())
    })?;
    Ok(home.lab.ensure_no_panic()?)
}

#[test]
fn each_task_has_exactly_one_result_through_power_cuts_of_a_worker_and_of_the_manager() -> Result<()> {
    const TASKS: u64 = 60;
    let mut home = form_with_jobs("jobs-cuts", &RADIATORS, |_| Default::default())?;
    RADIATORS.iter().try_for_each(|name| set_cold(&home, name, true))?;
    let job = home.run_job(
        &["--tasks", &TASKS.to_string()],
        "sleep 3; echo $TASK >out/name; head -c 16 /dev/urandom >out/run",
    )?;
    let folder = home.lab.radiator("salon")?.dir().with_file_name("results");

    let manager = |home: &Home| {
        anyhow::Ok(
            home.wait(60, "jobs", |s| s.runs_on("jobs").is_some())?
                .runs_on("jobs")
                .context("it runs")?
                .to_owned(),
        )
    };
    let get = |home: &Home, to: &str| {
        home.lab
            .radiator(home.current_radiator())?
            .thermidor(&["job", "get", &job, &folder.join(to).to_string_lossy()], 60)
    };

    for is_manager in [false, true] {
        let active = manager(&home)?;
        let [first, second] = RADIATORS.into_iter().filter(|name| *name != active).collect::<Vec<_>>()[..]
        else {
            unreachable!()
        };
        let victim = if is_manager { active.as_str() } else { second };
        home.switch_to(first);

        let before = home.job(&job)?.done;
        home.wait_for_job(120, &job, "to run there", |line| {
            line.on.iter().any(|it| it == victim) && line.done > before
        })?;
        get(&home, "early")?;

        home.lab.radiator(victim)?.power_off()?;
        let at_cut = home.wait_for_job(120, &job, "to be listed", |_| true)?.done;
        home.wait_for_job(120, &job, "to go on", |line| line.done > at_cut)?;
        home.lab.radiator(victim)?.power_on()?;
        home.wait(120, "all copies", |s| RADIATORS.iter().all(|it| s.in_sync(it)))?;
    }

    ensure!(wait_for_end(&home, &job)?.done == TASKS && get(&home, "last")?.status.success());
    for task in 1..=TASKS {
        let read = |name: &str| fs::read(folder.join(name.replace('N', &task.to_string())));
        ensure!(read("last/N/name")? == format!("{task}\n").as_bytes());
        ensure!(
            read("early/N/run").map_or(true, |early| early == read("last/N/run").unwrap()),
            "task {task} has had two results"
        );
    }
    ensure!(fs::read_dir(folder.join("early"))?.count() > 1);
    Ok(home.lab.ensure_no_panic()?)
}
