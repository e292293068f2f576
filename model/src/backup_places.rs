//! Where backups can go. A *place* of `backup_places:` is a disk, a server or a bucket. It has records and a schedule
//! like a friend, and commands name both alike.

use crate::ServiceName;
use crate::friends::NotLending;
use crate::name::{HomeName, SPREAD};
use crate::refusal::{BackupRefusal, Refusal};
use crate::spec::{BackupPlaceSpec, HomeSpec, RecipeSpec};
use crate::state::State;

impl HomeSpec {
    /// The services whose data can't be made again. A vault holds only backups, the web server gets its certificates
    /// again, and a job can run again.
    pub fn services_with_data(&self) -> impl Iterator<Item = &ServiceName> {
        let with_data = self.services.iter().filter(|(_, service)| {
            let is_replaceable =
                matches!(service.recipe, Some(RecipeSpec::Vault(_) | RecipeSpec::Web(_) | RecipeSpec::Jobs));
            !service.volumes.is_empty() && !is_replaceable
        });
        with_data.map(|(name, _)| name)
    }

    /// Returns a refusal if one of the declared places has a friend's name, or the name of spread backups.
    pub fn places_refusal(&self, state: &State) -> Option<Refusal> {
        let name = self
            .backup_places
            .keys()
            .find(|name| name.as_str() == SPREAD || state.friends.contains_key(*name))?;
        Some(BackupRefusal::PlaceNameTaken(name.clone()).into())
    }
}

impl State {
    pub fn backup_places(&self) -> impl Iterator<Item = (&HomeName, &BackupPlaceSpec)> {
        self.spec().into_iter().flat_map(|spec| &spec.backup_places)
    }

    pub fn backup_place(&self, name: &HomeName) -> Option<&BackupPlaceSpec> {
        self.spec()?.backup_places.get(name)
    }

    pub fn is_place(&self, name: &HomeName) -> bool {
        self.backup_place(name).is_some()
    }

    /// The names of all friends and places.
    pub fn friends_and_places(&self) -> impl Iterator<Item = &HomeName> {
        self.friends.keys().chain(self.backup_places().map(|(name, _)| name))
    }

    /// Whether a name is that of a place, or of a friend that lends space.
    pub fn takes_backups(&self, name: &HomeName) -> bool {
        self.is_place(name) || self.not_lending_reason(name).is_none()
    }

    /// Returns why no backup can go to a name, and a hint; `None` if backups can go there.
    pub fn no_backups_reason(&self, name: &HomeName) -> Option<(String, String)> {
        let reason = self.not_lending_reason(name)?;
        if self.is_place(name) {
            return None;
        }
        Some(reason.explain(name))
    }

    /// Whether the home knows of a backup at a place or friend.
    pub fn has_backups_at(&self, name: &HomeName) -> bool {
        self.backups.values().filter_map(|records| records.get(name)).any(|record| record.made.is_some())
    }

    /// Whether this home is the gateway of a friend.
    pub fn is_gateway_of(&self, friend: &HomeName) -> bool {
        let mut services = self.spec().into_iter().flat_map(|spec| spec.services.values());
        services.any(
            |it| matches!(&it.recipe, Some(RecipeSpec::Vault(vault)) if vault.passes.contains_key(friend)),
        )
    }

    /// Whether the internet reaches a friend's vault only through this home, and so not once this home is lost.
    pub fn is_only_way_to(&self, name: &HomeName) -> bool {
        let is_direct = |address: &String| {
            let ip = address.parse().or_else(|_| address.parse::<std::net::SocketAddr>().map(|at| at.ip()));
            !address.contains('/') && ip.ok().is_none_or(crate::gateway::is_public)
        };
        let friend = self.friends.get(name).filter(|friend| friend.lends());
        self.is_gateway_of(name)
            && friend.is_some_and(|friend| !friend.identity.addresses.iter().any(is_direct))
    }
}

impl NotLending {
    /// Returns the reason as text, and a hint at what to do about it.
    pub fn explain(self, name: &HomeName) -> (String, String) {
        match self {
            NotLending::Unpaired => (
                format!("there is no friend {name}, and no place of that name"),
                "correct the name, or set it up with `thermidor add backup`".into(),
            ),
            NotLending::Unconfirmed => (
                format!("{name} is paired but not confirmed"),
                format!("compare the words, then run `thermidor friend confirm {name}`"),
            ),
            NotLending::NoSpace => (
                format!("no address of the vault of {name} is known"),
                format!("once that home has a vault, run `thermidor friend readdress {name} HOST`"),
            ),
        }
    }
}
