//! What `apply` does about a changed image. The home begins an update by itself; this module announces the update,
//! sets its limits, and follows it.

use crate::apps::update::{UpdateLimits, follow_order, send_order};
use crate::console::outcome::Wait;
use clap::Args;
use thermidor_api::{CommandError, client, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::restore::RestoreStage;
use thermidor_model::spec::HomeSpec;
use thermidor_model::update::{Update, UpdateEnd, UpdateOrder};
use thermidor_model::{ServiceName, State};

#[derive(Debug, Default, Args)]
pub struct ChangedImageArgs {
    /// Go back if a changed image does not prove healthy; this is the default.
    #[arg(long = "rollback", id = "rollback")]
    _rollback: bool,
    /// Start a changed image at once, without a snapshot or a way back.
    #[arg(long, conflicts_with = "rollback")]
    no_snapshot: bool,
    #[command(flatten)]
    limits: UpdateLimits,
}

/// The updates that a declaration begins.
#[derive(Debug, Default)]
pub struct ChangedImages {
    /// The order that each update gets once it has begun.
    orders: Vec<(ServiceName, UpdateOrder)>,
    notes: Vec<String>,
}

impl ChangedImages {
    /// Plans the updates, and prints what will happen.
    pub fn announce(state: &State, spec: &HomeSpec, args: &ChangedImageArgs) -> Result<Self, CommandError> {
        let changed = Self::of(state, spec, args)?;
        changed.notes.iter().for_each(|note| eprintln!("{note}"));
        Ok(changed)
    }

    fn of(state: &State, spec: &HomeSpec, args: &ChangedImageArgs) -> Result<Self, CommandError> {
        let (wait_s, timeout_s) = args.limits.seconds()?;
        let mut changed = Self::default();

        let renamed = state.renamed_with_other_images(spec);
        if let Some(name) = renamed.first()
            && !args.no_snapshot
        {
            return Err(apply_separately_error(name, "it is renamed too"));
        }
        changed.notes.extend(renamed.iter().map(|name| no_snapshot_warning(name, "it is renamed too")));

        for name in state.changed_images(spec).into_keys() {
            let is_unproven = |last: &Update| {
                !matches!(last.stage.end(), Some(UpdateEnd::Good | UpdateEnd::Unchanged))
                    && last.way_back(unix_ms()).is_some()
            };
            if state.updates.get(&name).is_some_and(is_unproven) {
                changed.notes.push(format!(
                    "warning: the last new version of {name} has not proved healthy, and may have changed the data. \
                     `thermidor update {name} --undo` goes back to the version and the data from before, but only \
                     until this is applied"
                ));
            }
            // A service without data has nothing to spoil.
            let is_restored =
                state.restores.get(&name).is_some_and(|it| it.stage != RestoreStage::Filling { held: true });
            if is_restored && !args.no_snapshot {
                return Err(restore_conflict_error(&name));
            }

            let obstacle = state.no_update_reason(&name, &spec.services[&name]);
            // A service that could have no snapshot even without this declaration gains nothing from a separate
            // `apply`.
            let could_have_snapshot =
                state.declared_service(&name).is_some_and(|was| state.no_update_reason(&name, was).is_none());
            let (note, order) = match &obstacle {
                Some(reason) if could_have_snapshot && !args.no_snapshot => {
                    return Err(apply_separately_error(&name, reason));
                }
                Some(reason) => (no_snapshot_warning(&name, reason), None),
                None if args.no_snapshot => {
                    (no_snapshot_warning(&name, "you have asked for none"), Some(UpdateOrder::Waive))
                }
                None if !state.overrides.stopped.contains(&name) => (
                    format!("{name} stops for a snapshot. {}", args.limits.promise()),
                    Some(UpdateOrder::Watch { wait_s, timeout_s }),
                ),
                None => (
                    format!(
                        "{name} is stopped, and gets a snapshot before its new version starts. If that fails, \
                         `thermidor status` says so, and `thermidor update {name} --undo` goes back."
                    ),
                    None,
                ),
            };

            changed.notes.push(note);
            if obstacle.is_none() && !args.no_snapshot {
                changed
                    .notes
                    .push(format!("{name}: {}", state.undo_promise(&name, true, args.limits.no_backup)));
                if args.limits.no_backup {
                    changed.orders.push((name.clone(), UpdateOrder::SkipBackup));
                }
                changed.notes.extend(
                    state.outside_of_snapshots(&name).iter().map(|it| format!("warning: {name}: {it}")),
                );
            }
            changed.orders.extend(order.map(|order| (name, order)));
        }
        Ok(changed)
    }

    /// Sends the orders and waits for the updates, once the declaration is applied. `copies` brings the data for which
    /// an update may wait.
    pub fn follow(
        self,
        paths: &Paths,
        wait: Wait,
        copies: impl FnOnce() -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut watched = Vec::new();
        for (name, order) in self.orders {
            // The home goes back by itself, also if nobody waits.
            let waits = matches!(order, UpdateOrder::Watch { .. }) && !wait.no_wait;
            let line = send_order(paths, &name, order)?;
            if waits {
                watched.push((name, line));
            }
        }

        copies()?;
        let mut failed = Vec::new();
        for (name, line) in watched {
            if let Some(end) = follow_order(paths, &name, line)?
                && !end.is_good()
            {
                failed.push(end.service);
            }
        }
        if failed.is_empty() {
            Ok(())
        } else {
            Err(CommandError::new(format!("{} could not be updated", failed.join(", ")))
                .with_hint("the rest of home.yaml is applied"))
        }
    }
}

/// Changes the home to the newest images. That takes as long as downloading and building them here.
pub fn renew_images(paths: &Paths) -> Result<(), CommandError> {
    let done = client::follow(paths, request::RenewImages, None, |text| {
        eprintln!("{text}");
        true
    })?;

    if done.is_none() {
        return Err(CommandError::new("the daemon closed the connection before the images were here")
            .with_hint("run `thermidor apply --pull` again"));
    }
    eprintln!("Services with a newer image restart with it. `thermidor status` shows the progress.");
    Ok(())
}

fn restore_conflict_error(name: &ServiceName) -> CommandError {
    CommandError::new(format!(
        "{name} would get other images with no way back, because a restore of it is under way or undecided; nothing was changed"
    ))
    .with_hint(format!(
        "put the images that it runs into your files, or first end the restore with `thermidor restore {name} --keep`. \
         `--no-snapshot` changes them anyway"
    ))
}

fn apply_separately_error(name: &ServiceName, reason: impl std::fmt::Display) -> CommandError {
    CommandError::new(format!(
        "{name} would get another image without a snapshot, because {reason}; nothing was changed"
    ))
    .with_hint("apply these changes separately, or use `thermidor apply --no-snapshot`")
}

fn no_snapshot_warning(name: &ServiceName, reason: impl std::fmt::Display) -> String {
    format!(
        "warning: {name} gets another image without a snapshot, because {reason}: only a backup undoes what that does to \
         the data"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use thermidor_model::testing::{mail, serving_home};

    #[derive(Parser)]
    struct ApplyLine {
        #[command(flatten)]
        args: ChangedImageArgs,
    }

    /// The order and the notes after a new tag.
    fn order_and_notes(state: &State, flags: &[&str]) -> (Option<UpdateOrder>, String) {
        let mut spec = state.spec().unwrap().clone();
        spec.services.get_mut(&mail()).unwrap().image = Some("example/plain:2".into());
        let line = ApplyLine::parse_from([&["apply"], flags].concat());
        let mut changed = ChangedImages::of(state, &spec, &line.args).unwrap();
        (changed.orders.pop().map(|(_, order)| order), changed.notes.join("\n"))
    }

    #[test]
    fn a_changed_tag_goes_back_unless_it_has_no_snapshot_or_its_service_is_stopped() {
        let mut state = serving_home(3, 1);
        assert_eq!(order_and_notes(&state, &[]).0, Some(UpdateOrder::Watch { wait_s: 60, timeout_s: 600 }));
        let asked = order_and_notes(&state, &["--rollback", "--timeout", "1h"]).0;
        assert_eq!(asked, Some(UpdateOrder::Watch { wait_s: 60, timeout_s: 3600 }));
        assert_eq!(order_and_notes(&state, &["--no-snapshot"]).0, Some(UpdateOrder::Waive));

        state.overrides.stopped.insert(mail());
        let (order, notes) = order_and_notes(&state, &[]);
        assert!(order.is_none() && notes.contains("`thermidor update mail --undo`"), "{notes}");
    }

    #[test]
    fn a_new_tag_with_another_name_or_other_volumes_needs_no_snapshot() {
        let state = serving_home(3, 1);
        let mut tagged = state.spec().unwrap().clone();
        tagged.services.get_mut(&mail()).unwrap().image = Some("example/plain:2".into());
        let mut renamed = tagged.clone();
        let mut unmounted = tagged;
        let service = renamed.services.remove(&mail()).unwrap();

        renamed.services.insert("post".parse().unwrap(), service);
        unmounted.services.get_mut(&mail()).unwrap().volumes.clear();

        for (spec, reason) in [(renamed, "it is renamed too"), (unmounted, "its volumes change too")] {
            let of = |line: &[&str]| ChangedImages::of(&state, &spec, &ApplyLine::parse_from(line).args);
            let refusal = of(&["apply"]).unwrap_err();
            assert!(refusal.to_string().contains(reason), "{refusal:?}");
            let notes = of(&["apply", "--no-snapshot"]).unwrap().notes.concat();
            assert!(notes.contains(&format!("without a snapshot, because {reason}")), "{notes}");
        }
    }
}
