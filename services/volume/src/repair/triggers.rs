//! What makes a repair due while a volume is attached: the kernel finds damage, or a person asks for a check.

use super::ext4;
use crate::control::Refused;
use crate::health::{Damage, FullCheck, Obstacle};
use crate::image::Image;
use crate::role::{Process, Role};
use crate::watched::next_change;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::threads::blocking;

/// How often the superblock of a mounted volume is read.
const WATCH_EVERY: Duration = Duration::from_secs(5);
/// Damage that returns sooner goes to a person, or the service might restart for ever.
const REPAIRS_APART: Duration = Duration::from_secs(24 * 3600);

impl Process {
    pub(crate) fn ask_for_full_check(&self, check: FullCheck) -> Result<(), Refused> {
        let (state, mut repair) = (self.state.lock(), self.repair.lock());
        match (&state.role, &repair.damage) {
            (Role::Primary { .. }, Some(Damage::Repairing)) => {
                Err(Refused::Failed("a repair is already under way".into()))
            }
            (Role::Primary { attached, .. }, damage) if attached.is_some() || damage.is_some() => {
                (repair.damage, repair.asked) = (Some(Damage::Due), Some(check));
                Ok(())
            }
            _ => Err(Refused::NotActive("its service is starting or stopping: try again in a moment".into())),
        }
    }

    /// The epoch and the image, while the volume is mounted here without known damage.
    fn watched_image(&self) -> Option<(u64, Arc<Image>)> {
        let state = self.state.lock();
        let Role::Primary { epoch, attached: Some(_), .. } = &state.role else { return None };
        let (_, disk) = state.disk.as_ref().filter(|_| self.repair.lock().damage.is_none())?;
        Some((*epoch, disk.image().clone()))
    }

    pub(crate) async fn watch_for_damage(self: Arc<Self>) {
        let mut changes = self.changes.subscribe();
        loop {
            let Some((epoch, image)) = self.watched_image() else {
                next_change(&mut changes).await;
                continue;
            };
            if let Some(damage) = blocking(move || ext4::recorded_damage(&image)).await {
                tracing::error!(?damage, "the kernel has found damage in the file system");
                let mut repair = self.repair.lock();
                if repair.epoch == epoch {
                    let is_back = repair.repaired_at.is_some_and(|at| at.elapsed() < REPAIRS_APART);
                    repair.damage.get_or_insert(if is_back {
                        Damage::Unrepaired(Obstacle::Recurring)
                    } else {
                        damage
                    });
                    repair.is_found_here = true;
                }
            }
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }
}
