//! What came after the first release. A home uses a feature once every member has a version that knows it.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Backups follow a service to its new name.
    BackupsFollowRename,
    /// A member may take an address that another one had.
    ReusedAddresses,
    /// The state lists the images that stay when their replicas are removed.
    SpareImages,
    /// A build context arrives in pieces.
    ContextPieces,
    /// A start forgets times from a clock that was far ahead. They would keep moves for heat from being counted.
    ForgottenFuture,
    /// A home may have `formerly:`.
    FormerHomeName,
    /// The state lists the replicas of members that have left.
    FormerReplicas,
    /// A backup corrects the time of a loss that lies in the future.
    RedatedLoss,
    /// A stopped service stays stopped under a new name.
    StopOutlastsRename,
    /// New build contexts are files, and no longer part of the state.
    ContextFiles,
    /// A friend may know this home by another name than its own.
    OtherNames,
    /// Each backup has its place in an order, and backups go on while a restore fetches files.
    OrderedBackups,
    /// A backup may be spread over friends.
    SpreadBackups,
    /// Each undo of a restore has an event of its own, which says which files are in use.
    UndoEvents,
    /// The keys, modes and records of making heat.
    Heating,
    /// Apps, UDP ports and the recipe `web`.
    Apps,
    /// Mail's further settings, and its records in the state.
    MailFeatures,
    /// The records that guard apps' data and secrets, mail and heaters.
    Safeguards,
    /// What decisions need of the past is in `State::memory`, and is no longer searched for in the events.
    Memory,
    /// A refusal has a code and a hint, and a failed backup says whether the quota is used up.
    Problems,
    /// The further channels of `notify:`, `silence:`, targets that end, weekdays, meters and the limit of the house.
    Verdict,
    /// Jobs, any image as filler, lent computing, and what YaCy crawls.
    Work,
    /// The web page: its key in home.yaml, its logins, and the days of backups.
    Page,
    /// `gateway:`, a vault's `passes:`, and what a gateway offers.
    Gateway,
    /// Apps that share folders and networks, paths in `web:`, one-off commands, and edits of an app's folder.
    LivingApps,
    /// `backup_places:`, which task has failed, and merges that are counted and can be cancelled.
    BackupPlaces,
    /// An event of the state machine says whether a problem begins or ends with it, and each beginning gets its end.
    EventTurns,
    /// Events about a DKIM key ask only for its RSA record.
    OneSignature,
    /// An app password's label may have any printable character.
    FreeLabels,
    /// A volume that was never attached keeps no radiator from being switched off or leaving.
    EmptyVolumes,
}

impl Feature {
    /// The feature level from which a home has it.
    pub const fn level(self) -> u32 {
        match self {
            Self::BackupsFollowRename | Self::ReusedAddresses | Self::SpareImages => 2,
            Self::ContextPieces | Self::ForgottenFuture | Self::FormerHomeName | Self::FormerReplicas => 3,
            Self::RedatedLoss | Self::StopOutlastsRename => 4,
            Self::ContextFiles | Self::OtherNames => 5,
            Self::OrderedBackups | Self::UndoEvents => 6,
            Self::SpreadBackups => 10,
            Self::Heating => 8,
            Self::Apps | Self::MailFeatures => 9,
            Self::Safeguards
            | Self::Memory
            | Self::Problems
            | Self::Verdict
            | Self::Work
            | Self::Page
            | Self::Gateway
            | Self::LivingApps => 10,
            Self::BackupPlaces
            | Self::EventTurns
            | Self::OneSignature
            | Self::EmptyVolumes
            | Self::FreeLabels => 11,
        }
    }
}
