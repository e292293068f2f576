//! `thermidor demo`: a home forms, runs real mail where heat is needed, and loses no message when a radiator loses its
//! power. Every claim that it prints is checked.

mod claims;
mod filler;
mod friends;
mod job;
mod kept_home;
mod older_disk;
mod page;
mod relay;
mod rollback_attack;
mod steps;

use crate::home::Home;
use crate::{Lab, Options, registry};
use anyhow::{Context, Result, bail};
use claims::Claims;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use steps::Demo;

const LAB: &str = "demo";

/// Set by Ctrl-C.
static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Runs the demo; an error if anything failed.
pub fn run(options: Options, keep: bool, skip_story: bool) -> Result<()> {
    end_on_interrupt()?;
    let began = Instant::now();
    let options = options.with_images(&crate::images::demo_images(), &|text| println!("  {text}"))?;
    let radiators = if skip_story { &steps::RADIATORS[..1] } else { &steps::RADIATORS };
    let mut demo = Demo::new(Home::new(Lab::new(LAB, radiators, options)?, radiators[0]));
    let told = match (keep, skip_story) {
        (false, _) => demo.play(),
        (true, false) => demo.play().and_then(|()| demo.confirm_recovery()).and_then(|()| demo.furnish()),
        (true, true) => demo.found_without_story().and_then(|()| demo.furnish()),
    };
    halt_if_interrupted();
    if let Err(error) = &told {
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

/// After Ctrl-C another thread removes the lab and then ends the process. What fails meanwhile is no news.
fn halt_if_interrupted() {
    while INTERRUPTED.load(Ordering::Acquire) {
        std::thread::park();
    }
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
        halt_if_interrupted();
        eprintln!("can't offer the web page: {error:#}");
    }
    loop {
        std::thread::park();
    }
}

/// Removes the lab and ends the process on Ctrl-C or SIGTERM.
fn end_on_interrupt() -> Result<()> {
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
            INTERRUPTED.store(true, Ordering::Release);
            println!("\ninterrupted: removing the demo's machines");
            let code = match registry::sweep_one(LAB) {
                Ok(()) => 130,
                Err(error) => {
                    eprintln!("can't remove everything: {error}. Run `thermidor lab-sweep {LAB}`");
                    1
                }
            };
            std::process::exit(code);
        });
    });
    is_ready.recv().context("watch for Ctrl-C")?.context("watch for Ctrl-C")
}
