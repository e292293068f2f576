//! `thermidor demo`: a home forms, runs real mail where heat is needed, and loses no message when a radiator loses its
//! power. Every claim that it prints is checked.

mod claims;
mod filler;
mod friends;
mod job;
mod kept_home;
mod older_disk;
mod page;
mod rebooting_switch;
mod relay;
mod rollback_attack;
mod steps;

use crate::home::Home;
use crate::{Lab, Options, registry};
use anyhow::{Context, Result, bail};
use claims::Claims;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;
use steps::Demo;

const LAB: &str = "demo";

/// Has the program `$0` remove the lab `$1`, and the lab that builds its images. A second Ctrl-C does not stop that.
const SWEEP_SCRIPT: &str = r#"trap '' INT TERM PIPE
printf "\ninterrupted: removing the demo's machines\n"
"$0" lab-sweep "builder-$$" && "$0" lab-sweep "$1" && exit 130
echo "Run 'thermidor lab-sweep' to remove the rest." >&2
exit 1"#;

/// Runs the demo. Returns an error if anything failed.
pub fn run(options: Options, keep: bool, skip_story: bool) -> Result<()> {
    end_on_interrupt(options.helper.clone())?;
    let began = Instant::now();
    let options = options.with_images(&crate::images::demo_images(), &|text| println!("  {text}"))?;
    let radiators = if skip_story { &steps::RADIATORS[..1] } else { &steps::RADIATORS };
    let mut demo = Demo::new(Home::new(Lab::new(LAB, radiators, options)?, radiators[0]));

    let outcome = match (keep, skip_story) {
        (false, _) => demo.play(),
        (true, false) => demo.play().and_then(|()| demo.confirm_recovery()).and_then(|()| demo.furnish()),
        (true, true) => demo.found_without_story().and_then(|()| demo.furnish()),
    };
    if let Err(error) = &outcome {
        demo.ledger.claim("the demo ran to its end", false, format!("{error:#}"));
    }
    demo.ledger.time("the whole demo", began.elapsed().as_millis() as u64);

    if !demo.ledger.all_held() {
        println!(
            "\nThe demo failed. These are the last lines of all logs; the files are in {} until the demo ends",
            demo.home.lab.dir().display()
        );
        demo.print_ends_of_logs();
    }

    println!("\nWhat was shown\n{}", demo.ledger);
    if keep {
        keep_running(&demo);
    }
    finish(&demo.ledger)
}

fn finish(ledger: &Claims) -> Result<()> {
    if ledger.all_held() { Ok(()) } else { bail!("{} claims of the demo failed", ledger.failed()) }
}

/// Leaves the home running until Ctrl-C.
fn keep_running(demo: &Demo) -> ! {
    println!(
        "\nThe home keeps running. To get a shell on a radiator, run its line in another terminal, as root:"
    );
    for radiator in demo.home.lab.radiators().iter().filter(|r| r.has_power()) {
        if let Ok(line) = radiator.shell_command() {
            println!("  {:<8} {line}", radiator.name());
        }
    }

    println!("`thermidor status` and all other commands work there. Press Ctrl-C here to remove the home.");
    if let Err(error) = page::offer_links(&demo.home) {
        eprintln!("can't offer the web page: {error:#}");
    }
    loop {
        std::thread::park();
    }
}

/// Removes the lab and ends the process on Ctrl-C or SIGTERM. The sweep replaces this program, whose other threads
/// would go on creating machines and restarting units.
fn end_on_interrupt(helper: PathBuf) -> Result<()> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("watch for Ctrl-C")?;
    let (ready, is_ready) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        runtime.block_on(async {
            let terminated = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate());
            let mut terminated = match terminated {
                Ok(signal) => signal,
                Err(error) => return drop(ready.send(Err(error))),
            };
            // The receiver waits for this at the end of this function.
            ready.send(Ok(())).ok();

            tokio::select! {
                _ = tokio::signal::ctrl_c() => {}
                _ = terminated.recv() => {}
            }

            // A registration or a sweep that has begun must finish. The lock ends with this program, and the next one
            // reports an error in taking it.
            let _finished = registry::lock();
            let error = Command::new("sh").args(["-c", SWEEP_SCRIPT]).arg(helper).arg(LAB).exec();
            eprintln!("can't remove the demo's machines: {error}. Run `thermidor lab-sweep {LAB}`");
            std::process::exit(1);
        });
    });
    is_ready.recv().context("watch for Ctrl-C")?.context("watch for Ctrl-C")
}
