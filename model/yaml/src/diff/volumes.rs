//! Changes of volumes.

use super::{Difference, value_text};
use std::collections::BTreeMap;
use thermidor_model::spec::units::size_text;
use thermidor_model::spec::{HomeSpec, VolumeSpec, exact_size_text};
use thermidor_model::{State, VolumeName};

pub(super) fn compare_volumes(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let none = BTreeMap::new();
    let before = old.map_or(&none, |o| &o.volumes);
    for (name, volume) in &new.volumes {
        // A volume that was removed from the YAML earlier still exists with its data.
        let kept = state.volumes.get(name);
        out.refuse(kept.and_then(|have| volume.change_refusal(name, &have.driver, have.size_bytes)));
        match before.get(name) {
            None => {
                let consequence =
                    if kept.is_some() { "the existing volume is used again, with its data" } else { "" };
                out.add(format!("volumes.{name}"), volume_text(volume), consequence);
            }
            Some(was) => compare_volume(name, was, volume, out),
        }
    }

    for (name, volume) in before.iter().filter(|(n, _)| !new.volumes.contains_key(*n)) {
        let consequence = format!("kept until `thermidor volume rm {name}`");
        out.remove(format!("volumes.{name}"), volume_text(volume), consequence);
    }
}

fn volume_text(volume: &VolumeSpec) -> String {
    if volume.driver.is_folder() {
        return format!("a folder, {}", volume.driver);
    }
    let replicas = if volume.replicas == 1 { "replica" } else { "replicas" };
    let text = format!("{}, {} {replicas}", size_text(volume.size_bytes), volume.replicas);
    let is_usual = volume.durability == volume.replicas.min(2);
    if is_usual { text } else { format!("{text}, durability {}", volume.durability) }
}

fn compare_volume(name: &VolumeName, was: &VolumeSpec, now: &VolumeSpec, out: &mut Difference) {
    let what = |key: &str| format!("volumes.{name}.{key}");
    // A smaller size is refused if the volume has grown beyond it, so here it has not.
    let grows = if now.size_bytes > was.size_bytes { "it grows" } else { "it has not grown to the old size" };
    out.compare_field(what("size"), exact_size_text(was.size_bytes), exact_size_text(now.size_bytes), grows);

    let from = was.replicas.to_string();
    let to = now.replicas.to_string();
    match was.replicas.saturating_sub(now.replicas) {
        0 => out.compare_field(what("replicas"), from, to, "its data is copied"),
        1 => out.push_loss(what("replicas"), from, to, "one copy of its data is deleted"),
        fewer => out.push_loss(what("replicas"), from, to, format!("{fewer} copies of its data are deleted")),
    }

    out.compare_field(what("durability"), was.durability.to_string(), now.durability.to_string(), "");
    let degraded = |volume: &VolumeSpec| value_text::on_degraded(volume.on_degraded).to_string();
    out.compare_field(what("on_degraded"), degraded(was), degraded(now), "");
    out.compare_field(what("driver"), was.driver.to_string(), now.driver.to_string(), "");
}
