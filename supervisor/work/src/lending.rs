//! Which friends' jobs this radiator may run now, and in which order.

use crate::WorkParts;
use anyhow::{Context, bail};
use thermidor_api::CommandError;
use thermidor_heat::energy;
use thermidor_model::energy_ledger::CalendarMonth;
use thermidor_model::name::HomeName;
use thermidor_model::spec::LendingTerms;
use thermidor_model::{Problem, ProblemCode, State};
use thermidor_services::docker::Engine;
use thermidor_services::docker::sandbox::GVISOR;

/// The date of the gVisor in Debian 13. The one in Debian 12 is from 2022, and lacks years of fixes.
const GVISOR_MIN: u32 = 20_240_729;

/// Fails with advice if the engine has no gVisor that is fit for the tasks of strangers.
pub async fn ensure_gvisor(engine: &Engine) -> anyhow::Result<()> {
    let runtime = engine
        .gvisor()
        .await?
        .filter(|it| it.runtime_args.iter().flatten().any(|argument| argument == "--network=none"));
    let runtime = runtime.with_context(|| {
        let hint = format!(
            "install `runsc` from Debian 13 or newer, run `runsc install --runtime={GVISOR} -- --network=none`, then \
             `systemctl reload docker`"
        );
        CommandError::advised("Docker has no gVisor", ": ", hint)
    })?;

    let output =
        tokio::process::Command::new(&runtime.path).arg("--version").kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("can't run {}", runtime.path))?;
    let is_recent =
        gvisor_date(&String::from_utf8_lossy(&output.stdout)).is_some_and(|date| date >= GVISOR_MIN);
    if !is_recent {
        let text = format!("{} is no gVisor of July 2024 or later", runtime.path);
        bail!(CommandError::advised(text, ": ", "install `runsc` from Debian 13 or newer"));
    }
    Ok(())
}

fn gvisor_date(version: &str) -> Option<u32> {
    let line = version.lines().next()?.strip_prefix("runsc version ")?;
    line.split(|letter: char| !letter.is_ascii_digit()).find(|digits| digits.len() == 8)?.parse().ok()
}

/// Returns the friends that have energy left this month. The friend that has got least for what it has given is first.
pub async fn friends_in_turn(parts: &WorkParts, state: &State) -> Vec<(HomeName, LendingTerms)> {
    let month = CalendarMonth::of(thermidor_host::time_zone::now().date());
    let this_month = energy::report(&parts.node, state, Some(month)).await.friends;
    let all_months = energy::report(&parts.node, state, None).await.friends;

    let declared = state.spec().into_iter().flat_map(|home| home.heating.lending.clone());
    let mut friends: Vec<_> = declared
        .filter(|(name, terms)| {
            this_month.get(name).map_or(0.0, |it| it.given.wh) < 1000.0 * terms.kwh_a_month
        })
        .collect();

    let debt = |name: &HomeName| all_months.get(name).map_or(0.0, |it| it.given.wh - it.received.wh);
    friends.sort_by(|a, b| debt(&a.0).total_cmp(&debt(&b.0)));
    friends
}

/// Returns a problem for each friend that `jobs.for` names and that can't be asked for work.
pub fn unfit_friends(state: &State) -> impl Iterator<Item = Problem> {
    let declared = state.spec().into_iter().flat_map(|home| home.heating.lending.keys());
    declared.filter_map(|name| match state.friends.get(name).filter(|known| known.is_confirmed()) {
        None => {
            let text = format!("`jobs.for` names {name}, which is not a friend yet");
            Some(Problem::new(ProblemCode::Jobs, text).advise(": ", "run `thermidor friend invite`"))
        }
        Some(known) if known.identity.addresses.is_empty() => {
            let text = format!("the jobs of {name} can't be fetched, because it has no vault");
            Some(
                Problem::new(ProblemCode::Jobs, text)
                    .advise(": ", "see `thermidor friend readdress`")
                    .without_command(),
            )
        }
        Some(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_date_of_gvisor_is_read_from_debians_version_and_from_upstreams() {
        let output = [
            "runsc version 0.0~20240729.0\nspec: 1.2.0",
            "runsc version release-20250127.0",
            "runc version 20250127",
        ];
        assert_eq!(output.map(gvisor_date), [Some(GVISOR_MIN), Some(20250127), None]);
    }
}
