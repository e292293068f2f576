//! What came after the first release. A home uses a feature once every member has a version that knows it.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A volume may be declared smaller than a size that it never reached.
    ShrinkingDeclaration,
    /// Backups follow a service to its new name.
    BackupsFollowRename,
    /// What a health check leaves out is taken from the image.
    HealthDefaultsOfImage,
    /// The home pins the versions of images.
    ImageVersions,
    /// A member may take an address that another one had.
    ReusedAddresses,
    /// A restore ends if what was asked for does not exist.
    RestoresEnd,
    /// The state lists the images that stay when their replicas are removed.
    SpareImages,
    /// A person can stop a service.
    StoppedServices,
    /// A mount may have a `subpath`. An older member would mount the volume's root.
    Subpaths,
    /// A backup may have `while:`.
    BackupModes,
    /// A start forgets times from a clock that was far ahead. They would keep moves for heat from being counted.
    ForgottenFuture,
    /// A home may have `formerly:`.
    FormerHomeName,
    /// The state lists the replicas of members that have left.
    FormerReplicas,
    /// A restore records which backup it uses, and can be limited to deleted files.
    RestoreSources,
    /// A sensor may have `token:` and `headers:`.
    SensorLogins,
    /// A backup's record has its size, and says if only a part was restored as a test.
    BackupSizes,
    /// A restore can finish without damaged files, and its source can have a remark.
    DamagedRestores,
    /// A backup corrects the time of a loss that lies in the future.
    RedatedLoss,
    /// A stopped service stays stopped under a new name.
    StopOutlastsRename,
    /// Backups keep to `backup.up`.
    UploadLimits,
    /// A backup's record says if old snapshots stay because of a clock.
    BackupClocks,
    /// New build contexts are files, and no longer part of the state.
    ContextFiles,
    /// A friend may know this home by another name than its own.
    OtherNames,
    /// Every member signs its announcements.
    SignedAnnouncements,
    /// A friend's `up` may differ by spans of the day.
    FriendsUploadSpans,
    /// Each backup has its place in an order, and backups go on while a restore fetches files.
    OrderedBackups,
    /// A backup may be spread over friends.
    SpreadBackups,
    /// Services have networks of their own, and `lan:`.
    OwnNetworks,
    /// Each undo of a restore has an event of its own, which says which files are in use.
    UndoEvents,
    /// The home's log is a file of records, and no longer in redb.
    LogFile,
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
    /// Leases outlast a planned restart of the only voter.
    LeaseExtension,
    /// `backup_places:`, which task has failed, and merges that are counted and can be cancelled.
    BackupPlaces,
    /// An event of the state machine says whether a problem begins or ends with it, and each beginning gets its end.
    EventTurns,
    /// Events about a DKIM key ask only for its RSA record.
    OneSignature,
    /// A person can stop one part of an app.
    StoppedParts,
    /// An app password's label may have any printable character.
    FreeLabels,
    /// An app records what its project and its networks were called under Compose.
    ComposeNames,
    /// A volume that was never attached keeps no radiator from being switched off or leaving.
    EmptyVolumes,
}

impl Feature {
    /// The feature level from which a home has it.
    pub const fn level(self) -> u32 {
        match self {
            Self::ShrinkingDeclaration => 1,
            Self::BackupsFollowRename
            | Self::HealthDefaultsOfImage
            | Self::ImageVersions
            | Self::ReusedAddresses
            | Self::RestoresEnd
            | Self::SpareImages
            | Self::StoppedServices
            | Self::Subpaths => 2,
            Self::BackupModes
            | Self::ForgottenFuture
            | Self::FormerHomeName
            | Self::FormerReplicas
            | Self::RestoreSources
            | Self::SensorLogins => 3,
            Self::BackupSizes
            | Self::DamagedRestores
            | Self::RedatedLoss
            | Self::StopOutlastsRename
            | Self::UploadLimits => 4,
            Self::BackupClocks | Self::ContextFiles | Self::OtherNames | Self::SignedAnnouncements => 5,
            Self::FriendsUploadSpans | Self::OrderedBackups | Self::OwnNetworks | Self::UndoEvents => 6,
            Self::SpreadBackups => 10,
            Self::LogFile => 7,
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
            Self::LeaseExtension
            | Self::BackupPlaces
            | Self::EventTurns
            | Self::OneSignature
            | Self::ComposeNames
            | Self::EmptyVolumes
            | Self::StoppedParts
            | Self::FreeLabels => 11,
        }
    }
}
