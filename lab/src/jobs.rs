//! Jobs in a home of the lab.

use crate::command::until;
use crate::home::Home;
use anyhow::{Context, Result};
use std::time::Duration;
use thermidor_api::jobs::JobLine;
use thermidor_api::status::Listing;

/// The image of [`Home::make_small_image`].
pub const SMALL_IMAGE: &str = "small";

/// The lines for the sections `services:` and `volumes:`.
pub const JOBS_SERVICE: &str = "  jobs: { recipe: jobs, volumes: [ \"jobs:/srv/jobs\" ] }\n";
pub const JOBS_VOLUME: &str = "  jobs: { size: 256m }\n";

impl Home {
    /// Makes an image of a few of Debian's programs, on the radiator where commands are run.
    pub fn make_small_image(&self) -> Result<()> {
        let files = "for name in sh bash cat cp factor grep head id seq sha256sum sleep tail timeout; do \
                     file=$(command -v $name); echo $file; ldd $file | grep -o \"/[^ ]*\"; done | sort -u";
        let script = format!(
            "docker run --rm --network none debian:trixie-slim sh -c 'tar -chP /bin/sh $({files})' | docker import - {SMALL_IMAGE}"
        );
        Ok(self.lab.radiator(self.current_radiator())?.run("sh", &["-c", &script]).map(drop)?)
    }

    /// Hands the home a shell command with little memory and disk, and returns the job's number.
    pub fn run_job(&self, options: &[&str], line: &str) -> Result<String> {
        let args = [
            &["job", "run", SMALL_IMAGE, "--memory", "128m", "--disk", "64m"],
            options,
            &["--", "sh", "-c", line],
        ];
        Ok(self.run_here(&args.concat())?.trim().to_owned())
    }

    pub fn job(&self, number: &str) -> Result<JobLine> {
        let output = self.lab.radiator(self.current_radiator())?.thermidor(&["job", "ls", "--json"], 60)?;
        let all: Listing<JobLine> = serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
        all.items.into_iter().find(|line| line.number.to_string() == number).context("there is no such job")
    }

    pub fn wait_for_job(
        &self,
        limit_s: u64,
        number: &str,
        what: &str,
        wanted: impl Fn(&JobLine) -> bool,
    ) -> Result<JobLine> {
        let mut last = String::new();
        let poll = || {
            std::thread::sleep(Duration::from_millis(500));
            let line = self.job(number);
            last = format!("{line:?}");
            Ok(line.ok().filter(&wanted))
        };
        until(Duration::from_secs(limit_s), &format!("job {number} {what}"), poll)
            .with_context(|| format!("the last was {last}"))
    }
}
