//! The sentences for events about volumes and their replicas.

use super::Wording;
use thermidor_model::VolumeName;
use thermidor_model::event::{LaterImage, VolumeEvent};

pub(super) fn wording(event: &VolumeEvent) -> Wording {
    let left_behind = |volume, later: &[LaterImage]| {
        later_copies(volume, later).map(|text| format!("; {text}")).unwrap_or_default()
    };

    match event {
        VolumeEvent::InSync { volume, radiator, copies, wanted } => Wording::new(format!("{volume} is in sync on {radiator} ({copies} of {wanted} replicas)")),
        VolumeEvent::OutOfDate { volume, radiator, copies, wanted } => Wording::new(format!(
            "the copy of {volume} on {radiator} is out of date, which leaves {copies} of {wanted} copies")),
        VolumeEvent::ReplicaRemoved { volume, radiator } => Wording::new(format!("{radiator} no longer keeps a copy of {volume}")),
        VolumeEvent::HasLaterWrites { volume, service, radiator, active } => Wording::new(format!(
            "{radiator} holds later writes of {volume} than {active} had when it started without {radiator}. Both copies \
             are kept"
        )).advise(format!(
            "to drop those writes, run `thermidor volume promote {volume} {active} --accept-loss`. To use {radiator}'s copy \
             instead, remove {service} from home.yaml, run `thermidor apply home.yaml`, then promote {radiator}"
        )),
        VolumeEvent::Promoted { volume, radiator, later } => Wording::new(format!(
            "{volume}: the older replica on {radiator} was promoted by command; later writes are lost{}", left_behind(volume, later))),
        VolumeEvent::Confirmed { volume, radiator, later } => Wording::new(format!(
            "{volume}: a person chose to continue with the copy on {radiator}{}", left_behind(volume, later))),
        VolumeEvent::Deleted { volume, holders } if holders.is_empty() => Wording::new(format!("volume {volume} was deleted: it had no data")),
        VolumeEvent::Deleted { volume, holders } => Wording::new(format!("volume {volume} was deleted: its copies are being deleted on {}", holders.join(", "))),
        VolumeEvent::ImageRemoved { volume, radiator } => Wording::new(format!("the image of {volume} on {radiator} is removed")),
    }
}

/// Says where the writes stay that a promoted replica lacks. Returns `None` if no copy has them.
pub fn later_copies(volume: &VolumeName, images: &[LaterImage]) -> Option<String> {
    if images.is_empty() {
        return None;
    }

    let file = |LaterImage { radiator, id }: &LaterImage| {
        format!("{radiator} (`volumes/{volume}/image.{id}.aside`)")
    };
    let files = images.iter().map(file).collect::<Vec<_>>().join(" and of ");
    Some(format!(
        "a later copy stays in the data folder of {files}, named just `image` until its radiator gets a new replica"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::name::ReplicaId;
    use thermidor_model::testing::box_volume;

    #[test]
    fn events_have_their_sentences() {
        let later = vec![LaterImage { radiator: "bureau".into(), id: ReplicaId(2) }];
        let table = [
            (
                VolumeEvent::OutOfDate {
                    volume: box_volume(),
                    radiator: "salon".into(),
                    copies: 1,
                    wanted: 3,
                },
                "the copy of box on salon is out of date, which leaves 1 of 3 copies",
            ),
            (
                VolumeEvent::Confirmed { volume: box_volume(), radiator: "salon".into(), later },
                "box: a person chose to continue with the copy on salon; a later copy stays in the data folder of bureau \
                 (`volumes/box/image.0000000000000002.aside`), named just `image` until its radiator gets a new replica",
            ),
            (
                VolumeEvent::Promoted { volume: box_volume(), radiator: "salon".into(), later: vec![] },
                "box: the older replica on salon was promoted by command; later writes are lost",
            ),
            (
                VolumeEvent::Deleted { volume: box_volume(), holders: vec![] },
                "volume box was deleted: it had no data",
            ),
        ];

        for (event, sentence) in table {
            assert_eq!(wording(&event).to_string(), sentence);
            assert!(!wording(&event).text.contains("thermidor "), "{sentence}");
        }
    }
}
