//! Runs the command behind a button of the page, as a script would.

use super::own_command;
use anyhow::Context as _;
use parking_lot::Mutex;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::events::Wording;
use thermidor_api::page::action::{ActionReport, PageAction, SPANS_MAX};
use thermidor_api::page::{Right, Viewer};
use thermidor_host::paths::Paths;
use thermidor_model::event::PageEvent;
use thermidor_model::refusal::PageRefusal;
use thermidor_model::spec::{ComfortSpec, Heats};
use thermidor_model::{Refusal, State};
use thermidor_radiator::command_support::record_event;
use thermidor_raft::Node;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::sync::OwnedSemaphorePermit;
use tracing::info;

/// How many of the family's commands may run at once. The others, which may take hours, have as many again.
pub(super) const RUNNING_MAX: usize = 12;

/// A command that takes longer goes on, but the page no longer waits for it.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(25);

/// A command that is refused ends within this time.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

const OUTPUT_MAX: usize = 64 << 10;

/// How long a target holds in a room that has no schedule.
const UNSCHEDULED_TARGET_DURATION: &str = "4h";

pub(super) fn too_many() -> CommandError {
    Refusal::from(PageRefusal::Busy { running: RUNNING_MAX }).into()
}

/// Checks that this viewer may do an action, and gives a new target the time at which it ends.
fn authorize(state: &State, viewer: &Viewer, mut action: PageAction) -> Result<PageAction, CommandError> {
    let refused = |error: PageRefusal| Err(Refusal::from(error).into());
    let (PageAction::Target { radiator, .. }
    | PageAction::FollowSchedule { radiator }
    | PageAction::SetSchedule { radiator, .. }) = &action
    else {
        return Ok(action);
    };

    let found = state
        .spec()
        .and_then(|home| Some((home.page.clone().unwrap_or_default(), home.radiators.get(radiator)?)));
    let (page, room) = found.ok_or_else(|| state.unknown_radiator(radiator))?;
    let is_limited = !viewer.has(Right::Manage);
    if is_limited && room.heats != Heats::Room {
        return refused(PageRefusal::TankIsForAdmin(radiator.clone()));
    }

    let targets_c = match &action {
        PageAction::Target { celsius, .. } => vec![*celsius],
        PageAction::SetSchedule { comfort, .. } if comfort.schedule.len() > SPANS_MAX => {
            return refused(PageRefusal::TooManyPeriods { most: SPANS_MAX });
        }
        PageAction::SetSchedule { comfort, .. } => new_targets_c(comfort, room.comfort.as_ref()),
        _ => Vec::new(),
    };

    let (lowest, highest) = page.family_range_c;
    if is_limited
        && let Some(celsius) = targets_c.into_iter().find(|celsius| !(lowest..=highest).contains(celsius))
    {
        return refused(PageRefusal::OutOfFamilyRange { celsius, lowest, highest });
    }

    if let PageAction::Target { until, .. } = &mut action {
        let has_steps = room.comfort.as_ref().is_some_and(|comfort| comfort.next_step_in(0).is_some());
        if until.as_deref().is_none_or(|until| until == "next") {
            *until = Some(if has_steps { "next" } else { UNSCHEDULED_TARGET_DURATION }.to_owned());
        }
    }
    Ok(action)
}

/// Returns the targets that have changed. What an admin has set outside the family's range may stay as it is.
fn new_targets_c(new: &ComfortSpec, old: Option<&ComfortSpec>) -> Vec<f64> {
    let spans = new.schedule.iter().filter(|span| old.is_none_or(|old| !old.schedule.contains(span)));
    let usual = old.is_none_or(|old| old.target_c != new.target_c).then_some(new.target_c);
    spans.map(|span| span.target_c).chain(usual).collect()
}

/// A new schedule is applied with all of home.yaml, whose warnings are for an admin.
fn may_read_output(viewer: &Viewer, action: &PageAction) -> bool {
    viewer.has(Right::Manage) || !matches!(action, PageAction::SetSchedule { .. })
}

/// Runs an action's command, and returns its output once it has ended or the page has waited long enough.
pub(super) async fn run(
    node: &Node,
    paths: &Paths,
    viewer: Viewer,
    action: PageAction,
    permit: OwnedSemaphorePermit,
) -> Result<ActionReport, CommandError> {
    let action = authorize(&node.state().borrow(), &viewer, action)?;
    let command = action.command();
    let output = Arc::new(Mutex::new(Vec::new()));
    let is_shown = may_read_output(&viewer, &action);

    let running = thermidor_worker::spawn({
        let node = node.clone();
        let paths = paths.clone();
        let output = output.clone();
        async move {
            let mut running = std::pin::pin!(execute(&paths, &action, &output));
            // A command that fails late, or never ends, may have changed something too.
            let early_result = tokio::time::timeout(REFUSAL_TIMEOUT, &mut running).await.ok();
            if action.is_change() && matches!(early_result, None | Some(Ok(Ok(())))) {
                let needs_admin = action.needs() == Right::Manage;
                record(
                    &node,
                    PageEvent::Ran { person: viewer.person, arguments: action.arguments(), needs_admin },
                );
            }

            let ended = match early_result {
                Some(ended) => ended,
                None => running.await,
            };
            drop(permit);
            ended.unwrap_or_else(|error| Err(CommandError::new(format!("can't run the command: {error:#}"))))
        }
    });

    let ended = tokio::time::timeout(COMMAND_TIMEOUT, running).await.ok();
    let ended =
        ended.transpose().map_err(|error| CommandError::new(format!("can't run the command: {error}")))?;

    let output =
        if is_shown { String::from_utf8_lossy(&output.lock()).trim_end().to_owned() } else { String::new() };
    Ok(ActionReport { command, output, has_ended: ended.is_some(), error: ended.and_then(Result::err) })
}

/// Records an event that says who has done something. The response does not wait for that.
pub(super) fn record(node: &Node, event: PageEvent) {
    info!("{}", Wording::of(&event.clone().into()));
    let node = node.clone();
    thermidor_worker::spawn(async move { record_event(&node, event).await });
}

/// The command reads its action from standard input, which is a socket, and writes its result back there.
async fn execute(
    paths: &Paths,
    action: &PageAction,
    output: &Mutex<Vec<u8>>,
) -> anyhow::Result<Result<(), CommandError>> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    let (output_reader, output_writer) = std::io::pipe()?;
    let mut child = own_command(paths, "page-deed")
        .stdin(OwnedFd::from(theirs))
        .stdout(output_writer.try_clone()?)
        .stderr(output_writer)
        .spawn()?;

    ours.set_nonblocking(true)?;
    let mut channel = UnixStream::from_std(ours)?;
    let mut output_reader = pipe::Receiver::from_owned_fd(output_reader.into())?;
    channel.write_all(&serde_json::to_vec(action)?).await?;
    channel.shutdown().await?;

    let mut result = Vec::new();
    let collect = async {
        let mut chunk = vec![0; 4096];
        while let length @ 1.. = output_reader.read(&mut chunk).await? {
            let mut output = output.lock();
            let room = OUTPUT_MAX - output.len();
            output.extend(&chunk[..length.min(room)]);
        }
        Ok(())
    };

    let (_, (), status) = tokio::try_join!(channel.read_to_end(&mut result), collect, child.wait())?;
    serde_json::from_slice(&result).with_context(|| format!("it has ended without a result ({status})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::page::PageRole;
    use thermidor_model::spec::ComfortSpan;
    use thermidor_model::testing::home_of;

    /// The salon has a schedule, the bureau is a tank, the cave has a constant target.
    fn command(role: PageRole, is_secure: bool, radiator: &str, celsius: f64) -> Result<String, String> {
        let mut state = home_of(3);
        let radiators = &mut state.declared.as_mut().unwrap().spec.radiators;
        let night = ComfortSpan { from_minute: 1320, until_minute: 360, target_c: 17.0, days: None };
        radiators.get_mut("salon").unwrap().comfort =
            Some(ComfortSpec { target_c: 20.0, schedule: vec![night] });
        radiators.get_mut("bureau").unwrap().heats = Heats::Water { tank_l: 200.0 };

        let action = PageAction::Target { radiator: radiator.parse().unwrap(), celsius, until: None };
        let viewer = Viewer { person: "marie".into(), role, is_secure };
        authorize(&state, &viewer, action)
            .map(|action| action.command())
            .map_err(|refused| refused.to_string())
    }

    #[test]
    fn a_tap_always_ends() {
        let tap = |room| command(PageRole::Family, false, room, 21.5).unwrap();
        assert_eq!(tap("salon"), "thermidor target salon 21.5 --until next");
        assert_eq!(tap("cave"), "thermidor target cave 21.5 --until 4h");
    }

    #[test]
    fn only_an_admin_with_tls_leaves_the_range_or_sets_a_tank() {
        for (radiator, celsius) in [("salon", 24.5), ("salon", 14.5), ("bureau", 22.0)] {
            assert!(command(PageRole::Family, true, radiator, celsius).is_err());
            assert!(command(PageRole::Admin, false, radiator, celsius).is_err());
            assert!(command(PageRole::Admin, true, radiator, celsius).is_ok());
        }
    }

    #[test]
    fn the_familys_schedule_stays_in_its_range_but_for_what_an_admin_has_set() {
        let comfort = |target_c, from_minute, night_c| ComfortSpec {
            target_c,
            schedule: vec![ComfortSpan { from_minute, until_minute: 360, target_c: night_c, days: None }],
        };
        let mut state = home_of(3);
        let radiators = &mut state.declared.as_mut().unwrap().spec.radiators;
        radiators.get_mut("salon").unwrap().comfort = Some(comfort(20.0, 1320, 12.0));
        radiators.get_mut("bureau").unwrap().heats = Heats::Water { tank_l: 200.0 };

        let viewer = Viewer { person: "marie".into(), role: PageRole::Family, is_secure: false };
        let may = |room: &str, comfort| {
            authorize(
                &state,
                &viewer,
                PageAction::SetSchedule { radiator: room.parse().unwrap(), comfort, revision: String::new() },
            )
            .is_ok()
        };

        assert!(may("salon", comfort(21.0, 1320, 12.0)) && may("salon", comfort(20.0, 600, 16.0)));
        assert!(!may("salon", comfort(25.0, 1320, 12.0)) && !may("salon", comfort(20.0, 600, 12.0)));
        assert!(!may("bureau", comfort(21.0, 1320, 20.0)));
    }

    #[test]
    fn the_family_reads_no_warnings_about_home_yaml() {
        let comfort = ComfortSpec { target_c: 20.0, schedule: Vec::new() };
        let action =
            PageAction::SetSchedule { radiator: "salon".parse().unwrap(), comfort, revision: String::new() };
        let may = |role| may_read_output(&Viewer { person: "marie".into(), role, is_secure: true }, &action);
        assert!(may(PageRole::Admin) && !may(PageRole::Family));
    }
}
