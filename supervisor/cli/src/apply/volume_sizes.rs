//! Refuses sizes that no disk of the home can hold.

use thermidor_api::format::bytes;
use thermidor_api::states::RadiatorUse;
use thermidor_api::status::{HomeStatus, RadiatorLine};
use thermidor_model::spec::{HomeSpec, VolumeSpec};
use thermidor_model::{State, VolumeName};

/// Volumes that are new or to grow, and would be larger than the disk of every radiator.
pub fn too_large(new: &HomeSpec, state: &State, home: &HomeStatus) -> Vec<String> {
    let disk = |radiator: &RadiatorLine| Some((radiator.disk_size_bytes?, radiator.name.clone()));
    let radiators = home.radiators.iter().filter(|r| r.address.is_some() && r.heats != RadiatorUse::Witness);
    // A radiator that is silent may have a larger disk.
    let disks: Option<Vec<(u64, String)>> = radiators.map(disk).collect();
    let Some((most_bytes, largest)) = disks.and_then(|disks| disks.into_iter().max()) else { return vec![] };
    let grows = |name: &VolumeName, wanted_bytes| {
        state.volumes.get(name).is_none_or(|volume| wanted_bytes > volume.size_bytes)
    };
    let refused = new.volumes.iter().filter(|(name, volume)| {
        !volume.driver.is_folder() && volume.size_bytes > most_bytes && grows(name, volume.size_bytes)
    });
    let words = |(name, volume): (&VolumeName, &VolumeSpec)| {
        format!(
            "volume {name} can't have {}: the largest disk, that of {largest}, has {} in all; give it a smaller `size:`",
            bytes(volume.size_bytes),
            bytes(most_bytes)
        )
    };
    refused.map(words).collect()
}
