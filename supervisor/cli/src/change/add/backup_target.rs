//! Where `thermidor add backup` sends the backups: to what `--to` names, or else to what a person answers.

use crate::console::question::answer;
use thermidor_api::CommandError;
use thermidor_model::State;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::{AddressError, PlaceAddress, PlaceKind};
use thermidor_model::spec::HomeSpec;

/// The word for a friend that is not paired yet.
const FRIEND: &str = "friend";

const CHOICES: &str = "\
Backups can go to:
  a disk or a mounted share   /mnt/usb
  a NAS or server, by SFTP    sftp:USER@HOST:/PATH
  a rest-server               rest:https://USER@HOST:8000/USER
  an S3 bucket                s3:https://KEY_ID@HOST/BUCKET
  a friend's Thermidor        friend";

pub enum BackupTarget {
    /// A place of home.yaml, or a friend.
    Known(HomeName),
    NewPlace(HomeName, PlaceAddress),
    NewFriend,
}

impl BackupTarget {
    /// Takes the target from `--to`, or asks for it. `partner` is the disk with which the target is to take turns.
    pub fn ask_for(
        to: Option<&str>,
        name: Option<&str>,
        partner: Option<&HomeName>,
        spec: &HomeSpec,
        state: &State,
    ) -> Result<Self, CommandError> {
        let name = name
            .map(HomeName::new)
            .transpose()
            .map_err(|e| CommandError::new(format!("--name: {e}").replace("home name", "name")))?;

        let friends = state.friends.keys().filter(|friend| state.takes_backups(friend));
        let known = Vec::from_iter(spec.backup_places.keys().chain(friends).map(HomeName::as_str));
        if to.is_none() {
            eprintln!("{CHOICES}");
            if !known.is_empty() {
                eprintln!("  what this home has          {}", known.join(", "));
            }
        }

        let usual = if to.is_none() { known.first() } else { None };
        let question = usual.map_or("Where".into(), |usual| format!("Where (Enter for {usual})"));
        answer("add", &question, "--to", to, |given| {
            let given = match usual {
                Some(usual) if given.is_empty() => usual,
                _ => given,
            };
            let target = Self::of(given, name.as_ref(), partner, spec, state)?;
            if let Some(partner) = partner {
                target.ensure_takes_turns(partner, spec)?;
            }
            Ok::<_, String>(target)
        })
    }

    fn ensure_takes_turns(&self, partner: &HomeName, spec: &HomeSpec) -> Result<(), String> {
        let is_folder = |address: &PlaceAddress| matches!(address.kind(), PlaceKind::Folder(_));
        let is_disk = |name| spec.backup_places.get(name).is_some_and(|place| is_folder(&place.address));
        match self {
            _ if !is_disk(partner) => Err(format!(
                "`--takes-turns-with` needs the name of a disk, and this home has no disk {partner}"
            )),
            Self::Known(name) if name == partner => Err("a disk can't take turns with itself".into()),
            Self::Known(name) if is_disk(name) => Ok(()),
            Self::NewPlace(_, address) if is_folder(address) => Ok(()),
            _ => Err("only disks can take turns".into()),
        }
    }

    fn of(
        given: &str,
        name: Option<&HomeName>,
        partner: Option<&HomeName>,
        spec: &HomeSpec,
        state: &State,
    ) -> Result<Self, String> {
        let is_taken = |name: &HomeName| {
            name.as_str() == FRIEND
                || spec.backup_places.contains_key(name)
                || state.friends_and_places().any(|it| it == name)
        };
        if let Ok(known) = HomeName::new(given)
            && (spec.backup_places.contains_key(&known) || state.friends.contains_key(&known))
        {
            return Ok(Self::Known(known));
        }

        let address = match given.parse::<PlaceAddress>() {
            Err(_) if given == FRIEND => return Ok(Self::NewFriend),
            _ if ["/dev/", "//", "smb:", "nfs:"].iter().any(|start| given.starts_with(start)) => {
                return Err("this is no folder: mount it, and give the path of its mount point".into());
            }
            Err(error @ AddressError::Kind) => {
                return Err(format!("no place or friend has that name, and {error}"));
            }
            parsed => parsed.map_err(|error| format!("this is no valid address: {error}"))?,
        };

        // Of several disks at one mount point, the one with the latest backup is most likely there.
        let same = spec.backup_places.iter().filter(|(_, place)| place.address.kind() == address.kind());
        let meant = same
            .map(|(known, _)| known)
            .filter(|known| Some(*known) != partner && name.is_none_or(|name| name == *known));
        if let Some(known) = meant.max_by_key(|known| state.last_backup_at(known)) {
            return Ok(Self::Known(known.clone()));
        }

        let usual = match address.kind() {
            PlaceKind::Folder(_) => "disk",
            PlaceKind::Sftp { .. } | PlaceKind::Rest { .. } => "server",
            PlaceKind::S3 { .. } => "bucket",
        };
        let numbered =
            std::iter::once(usual.to_owned()).chain((2..).map(|number: u32| format!("{usual}{number}")));
        let free = match name {
            Some(name) => Some(name.clone()).filter(|name| !is_taken(name)),
            None => numbered.filter_map(|name| HomeName::new(name).ok()).find(|name| !is_taken(name)),
        };
        Ok(Self::NewPlace(free.ok_or("another place or a friend has the name that `--name` gives")?, address))
    }
}
