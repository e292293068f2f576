//! The kinds of problems, and how serious each is. Scripts rely on these words, so none is ever renamed.

crate::open_enum! {
    ProblemCode {
        /// A refusal without a code of its own.
        Refused = "refused",
        /// The state has changed since the command was decided.
        Stale = "stale",
        /// A command was proposed, and no answer came. It may have taken effect.
        OutcomeUnknown = "outcome-unknown",
        Usage = "usage",
        UnknownName = "unknown-name",
        NameTaken = "name-taken",
        LastMember = "last-member",
        OlderMember = "older-member",
        NoQuorum = "no-quorum",
        /// The cause of a problem that does not matter until its service runs.
        NotRunning = "not-running",
        /// No other code fits.
        Unclassified = "unclassified",
        /// The home can't bear the loss of another voter.
        Voters = "voters",
        /// Two radiators are left, and the declared tie-breaker does not protect them.
        TieBreakerUnarmed = "tie-breaker-unarmed",
        Superseded = "superseded",
        NotDeclared = "not-declared",
        KeysMissing = "keys-missing",
        SecretMissing = "secret-missing",
        OwnCertificate = "own-certificate",
        NoFloatingAddress = "no-floating-address",
        FloatingAddressMissing = "floating-address-missing",
        ServiceDown = "service-down",
        /// The service is down, and starts by itself as soon as it can.
        ServiceWaiting = "service-waiting",
        ServiceSick = "service-sick",
        ServiceEnded = "service-ended",
        PartUnwell = "part-unwell",
        DeviceMissing = "device-missing",
        DataAwaited = "data-awaited",
        /// An app does not run, because it can't use a shared folder now.
        FolderAwaited = "folder-awaited",
        /// Apps that share a network or a folder are on different radiators.
        AppsApart = "apps-apart",
        NoStandby = "no-standby",
        ImagesDiffer = "images-differ",
        ImageAwaited = "image-awaited",
        /// A recipe has its image from before an upgrade again.
        ImageFailed = "image-failed",
        ImageOld = "image-old",
        VolumeDegraded = "volume-degraded",
        VolumeBehind = "volume-behind",
        VolumeFull = "volume-full",
        /// The volume's file system has errors, or is being repaired.
        VolumeDamaged = "volume-damaged",
        /// The snapshot from before a repair is still there.
        VolumeRepaired = "volume-repaired",
        /// Data on a radiator keeps needing repairs.
        DiskFailing = "disk-failing",
        /// A machine that a rescue or a recovery has left out is on again.
        MachineReturned = "machine-returned",
        ReplicasDiffer = "replicas-differ",
        ReplicaShort = "replica-short",
        DiskTooSmall = "disk-too-small",
        /// A backup is late or fails, or its restore was not tested.
        BackupAtRisk = "backup-at-risk",
        /// Test restores are inconclusive.
        BackupUntested = "backup-untested",
        FriendUnusable = "friend-unusable",
        FriendClock = "friend-clock",
        FriendFull = "friend-full",
        FriendKit = "friend-kit",
        FriendQuiet = "friend-quiet",
        /// The home's gateway is out of reach, or does not do what home.yaml asks for.
        Gateway = "gateway",
        /// The CAA records of a home with a gateway allow another ACME account than its own.
        Caa = "caa",
        Overlent = "overlent",
        HeaterUnwatched = "heater-unwatched",
        AddressMissing = "address-missing",
        DiskRolledBack = "disk-rolled-back",
        DiskFull = "disk-full",
        Engine = "engine",
        /// The disk with the engine's images is nearly full.
        EngineDiskFull = "engine-disk-full",
        /// Containers can't reach the internet: the engine's firewall rules are missing, or others are in the way.
        NoWayOut = "no-way-out",
        /// The radiator's own firewall closes a port that the home needs.
        Firewall = "firewall",
        Guard = "guard",
        /// No ingress runs, or it hangs.
        Ingress = "ingress",
        /// The ingress runs, but can't do all that home.yaml asks for.
        IngressLimited = "ingress-limited",
        Network = "network",
        Heat = "heat",
        /// What `air.mail` asks to be notified of.
        StaleAir = "stale-air",
        DampAir = "damp-air",
        WindowOpen = "window-open",
        Presence = "presence",
        /// The price of power can't be read, or is in doubt.
        Price = "price",
        HomeAssistant = "home-assistant",
        PortBlocked = "port-blocked",
        /// With `router: forward`, the router does not forward a port, or that can't help.
        RouterForwards = "router-forwards",
        ClientsUnseen = "clients-unseen",
        StepFailed = "step-failed",
        /// Files are kept outside of what is replicated or backed up, or in place of delivered ones.
        FilesKept = "files-kept",
        DataMissing = "data-missing",
        RadiatorUnreachable = "radiator-unreachable",
        /// A radiator still answers after `off --power-off`.
        RadiatorStillOff = "radiator-still-off",
        /// The service has not answered since its start, which was long ago.
        ServiceSlow = "service-slow",
        /// The service's container runs, but clients are not accepted.
        ServiceSilent = "service-silent",
        /// A published port leads nowhere, while the rest of its service answers.
        PortClosed = "port-closed",
        /// A site answers only with server errors.
        SiteFailing = "site-failing",
        /// A site for the LAN gets no certificate by the DNS challenge, or no new one.
        SiteCertificate = "site-certificate",
        SiteCertificateAwaited = "site-certificate-awaited",
        /// The home can't make a site's name lead to it.
        SiteRecord = "site-record",
        /// A public site's name leads to another address, which may be that of a proxy.
        SiteElsewhere = "site-elsewhere",
        /// Webmail does not answer, while its mail service runs.
        Webmail = "webmail",
        /// Outgoing mail waits, because its relay does not take it.
        MailRelay = "mail-relay",
        /// The home can't make or publish a DKIM key.
        MailSignature = "mail-signature",
        /// A DNS record of mail is wrong, or can't be written.
        MailRecords = "mail-records",
        /// Mail's certificate expires soon, or has expired.
        MailCertificate = "mail-certificate",
        /// A friend does not hold this home's mail while it is away.
        MailNotHeld = "mail-not-held",
        FriendUnreachable = "friend-unreachable",
        NotifyFails = "notify-fails",
        RestoreStuck = "restore-stuck",
        /// After a rescue or a promotion, a person has to choose between a replica and a backup.
        BackupMayBeNewer = "backup-may-be-newer",
        /// `place:` allows fewer radiators than a volume has `replicas`.
        CopiesWithoutPlace = "copies-without-place",
        /// YaCy's crawler can't be steered, can't go on, or has found nothing at a site.
        Crawler = "crawler",
        /// A radiator can't run the tasks of jobs, its home's or a friend's.
        Jobs = "jobs",
        /// A radiator can't serve the web page.
        Page = "page",
        /// A request to the web page has no valid token.
        NoLogin = "no-login",
        /// The role of the request's token does not allow the request.
        NotAllowed = "not-allowed",
        /// The request would be allowed over HTTPS.
        NeedsTls = "needs-tls",
        NoBackup = "no-backup",
        NoKit = "no-kit",
        NobodyToNotify = "nobody-to-notify",
        RadiatorUndeclared = "radiator-undeclared",
        TargetUnfollowed = "target-unfollowed",
        HeatingIncomplete = "heating-incomplete",
        NoFailover = "no-failover",
        AppCaveat = "app-caveat",
        InheritedCertificate = "inherited-certificate",
        DnsProviderWithdrawn = "dns-provider-withdrawn",
    }
}

crate::open_enum! {
    Severity {
        /// Something does not work.
        Error = "error",
        /// Something works, but is at risk.
        Warning = "warning",
        /// The problem passes by itself, or is a matter of choice.
        Notice = "notice",
    }
}

impl ProblemCode {
    pub fn severity(&self) -> Severity {
        use ProblemCode::*;
        match self {
            Refused
            | Stale
            | OutcomeUnknown
            | Usage
            | NoLogin
            | NotAllowed
            | NeedsTls
            | UnknownName
            | NameTaken
            | LastMember
            | NoQuorum
            | Superseded
            | SecretMissing
            | FloatingAddressMissing
            | ServiceDown
            | ServiceWaiting
            | ServiceSick
            | ServiceSlow
            | ServiceSilent
            | SiteFailing
            | ServiceEnded
            | VolumeDamaged
            | BackupMayBeNewer
            | PartUnwell
            | DeviceMissing
            | AddressMissing
            | Engine
            | NoWayOut
            | Firewall
            | Guard
            | Ingress
            | PortBlocked
            | StepFailed => Severity::Error,
            OlderMember
            | NotDeclared
            | OwnCertificate
            | InheritedCertificate
            | DnsProviderWithdrawn
            | NoFloatingAddress
            | ImageAwaited
            | NoBackup
            | NoKit
            | NobodyToNotify
            | RadiatorUndeclared
            | TargetUnfollowed
            | HeatingIncomplete
            | AppCaveat
            | NoFailover
            | CopiesWithoutPlace
            | RadiatorStillOff
            | StaleAir
            | DampAir
            | WindowOpen
            | Presence
            | SiteCertificateAwaited
            | SiteElsewhere => Severity::Notice,
            _ => Severity::Warning,
        }
    }
}
