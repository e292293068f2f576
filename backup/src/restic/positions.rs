//! The positions of a snapshot's volumes. Like its order, each is stored as an excluded path that does not exist:
//! `/.thermidor-position/VOLUME/EPOCH-SEQ`, followed by `/ID-EPOCH-SEQ-RESTORED` for each branch.

use super::Snapshot;
use thermidor_model::replica::Position;
use thermidor_model::volume_history::{Branch, VolumePosition};

const PREFIX: &str = "/.thermidor-position/";

/// Returns the argument of `backup` that stores a position in the snapshot.
pub(super) fn argument(VolumePosition { volume, branches, position }: &VolumePosition) -> String {
    let mut text = format!("--exclude={PREFIX}{volume}/{}-{}", position.epoch, position.seq);
    for Branch { id, from, is_restored } in branches {
        text += &format!("/{id}-{}-{}-{}", from.epoch, from.seq, u8::from(*is_restored));
    }
    text
}

impl Snapshot {
    /// Returns the positions of the replicated volumes, or none if an earlier version made the snapshot.
    pub fn positions(&self) -> Vec<VolumePosition> {
        self.excludes.iter().filter_map(|path| parse(path.strip_prefix(PREFIX)?)).collect()
    }
}

fn parse(text: &str) -> Option<VolumePosition> {
    let mut names = text.split('/');
    let volume = names.next()?.parse().ok()?;
    let [epoch, seq] = numbers(names.next()?)?;

    let branch = |name| {
        let [id, epoch, seq, restored] = numbers(name)?;
        Some(Branch { id, from: Position { epoch, seq }, is_restored: restored == 1 })
    };
    let branches = names.map(branch).collect::<Option<_>>()?;
    Some(VolumePosition { volume, branches, position: Position { epoch, seq } })
}

fn numbers<const COUNT: usize>(text: &str) -> Option<[u64; COUNT]> {
    let all: Vec<u64> = text.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    all.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_read_as_it_was_written_and_nothing_else_passes_for_one() {
        let position = Position { epoch: 9, seq: 41 };
        let branches = [false, true].map(|is_restored| Branch { id: 17, from: position, is_restored }).into();
        let written = VolumePosition { volume: "my-box".parse().unwrap(), branches, position };
        assert_eq!(parse(argument(&written).split_once(PREFIX).unwrap().1), Some(written));
        for other in ["", "box", "box/9", "box/9-x", "box/9-41/17"] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
