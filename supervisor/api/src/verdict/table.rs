//! What people read of each kind of problem. `docs/reference/problems.md` is generated from this table.

use thermidor_model::ProblemCode;

/// The texts of one kind of problem. In each of them, `{}` stands for the name of the problem's subject.
pub(super) struct ProblemTexts {
    /// The title in English, French and German.
    pub titles: [&'static str; 3],
    pub meaning: &'static str,
    /// The usual remedy. A feature that knows more gives its own.
    pub remedy: &'static str,
}

macro_rules! table {
    ($($code:ident: $english:literal, $french:literal, $german:literal, $meaning:literal, $remedy:literal;)*) => {
        #[cfg(test)]
        pub(super) const CODES: &[ProblemCode] = &[$(ProblemCode::$code,)*];

        pub(super) fn texts(code: &ProblemCode) -> ProblemTexts {
            use ProblemCode::*;
            match code {
                $($code => ProblemTexts { titles: [$english, $french, $german], meaning: $meaning, remedy: $remedy },)*
                // The verdict says this as a to-do.
                Voters => texts(&NoFailover),
                // Refusals are never in a verdict.
                Refused | Stale | OutcomeUnknown | Usage | UnknownName | NameTaken | LastMember | NoLogin | NotAllowed | NeedsTls
                | NotRunning                | Other(_) => texts(&Unclassified),
            }
        }
    };
}

table! {
    // The home
    NoQuorum: "The home is at a standstill", "La maison est à l’arrêt", "Das Haus steht still",
        "Services can't run, and nothing can be changed.",
        "switch on what is off, and check the network";
    TieBreakerUnarmed: "The tie-breaker is not armed", "L’arbitre n’est pas prêt", "Der Schiedsrichter ist nicht bereit",
        "Only one of the two radiators votes, and the home stops if that one fails.",
        "run `thermidor add tie-breaker`, which tests the place from both radiators";
    NotDeclared: "The home is not set up yet", "La maison n’est pas encore configurée", "Das Haus ist noch nicht eingerichtet",
        "It runs no service.",
        "run `thermidor add mail`, `thermidor add ./PROJECT` or `thermidor apply home.yaml`";
    FloatingAddressMissing: "The home's address does not work", "L’adresse de la maison ne fonctionne pas", "Die Adresse des Hauses funktioniert nicht",
        "Clients that use this address get no answer.",
        "set `address:` to a free address of the radiators' network with `thermidor edit`";
    SecretMissing: "A password is missing: {}", "Il manque un mot de passe : {}", "Ein Passwort fehlt: {}",
        "Whatever needs it can't start, or keeps its old settings.",
        "run `thermidor secret set {}`";
    NotifyFails: "Notifications can't be sent", "Les notifications ne partent pas", "Benachrichtigungen kommen nicht an",
        "You may not hear of other problems.",
        "correct `notify:` with `thermidor edit`, then run `thermidor notify test`";
    OlderMember: "An upgrade is not finished", "Une mise à jour n’est pas terminée", "Ein Upgrade ist nicht abgeschlossen",
        "The home waits for a machine before it switches, or a machine has missed the switch.",
        "run `thermidor upgrade FILE`, which sends the package to the machines that lack it, and shows what the home waits for";
    KeysMissing: "The home's keys are not fully replaced", "Les clés ne sont pas toutes remplacées", "Die Schlüssel sind nicht ganz ersetzt",
        "A radiator without the new keys still trusts the stolen machine.",
        "make sure that the stolen machine is not in your network, then switch all radiators on";
    Superseded: "A newer copy of this home exists", "Une copie plus récente de la maison existe", "Es gibt eine neuere Kopie des Hauses",
        "Friends accept backups only from the newer copy.",
        "if you have recovered the home, let this machine join the new one with `thermidor join`";
    MachineReturned: "A replaced computer is on again", "Un ordinateur remplacé est rallumé", "Ein ersetzter Computer läuft wieder",
        "It may have mail or other data that the home lacks.",
        "let it join again with `thermidor invite`: the home then compares its copies";
    RouterForwards: "The router does not let connections in", "Le routeur bloque les connexions entrantes", "Der Router lässt keine Verbindungen herein",
        "Mail and visitors from the internet may not reach the home.",
        "forward the ports in the router's settings, and remove `router: forward` with `thermidor edit`";
    Gateway: "The connection through a friend is down", "L’accès par un ami ne fonctionne pas", "Der Zugang über einen Freund ist gestört",
        "Mail and visitors from the internet may not reach the home.",
        "ask your friend to run `thermidor status`, and compare your `gateway:` with what that home passes on";
    Caa: "A DNS record for certificates is wrong", "Un enregistrement DNS (CAA) est incorrect", "Ein DNS-Eintrag für Zertifikate ist falsch",
        "Your gateway could get a certificate for your names, or the home can't get one.",
        "set the CAA record that `thermidor status` gives";
    HomeAssistant: "The MQTT broker is not connected", "Le broker MQTT n’est pas connecté", "Der MQTT-Broker ist nicht verbunden",
        "Its sensors and plugs can't be used, and Home Assistant can't show or change the rooms' temperatures.",
        "start the MQTT broker, or correct `mqtt:` with `thermidor edit`";
    Unclassified: "Something needs a look: {}", "Quelque chose est à vérifier : {}", "Etwas muss geprüft werden: {}",
        "A radiator with another version of Thermidor has reported this.",
        "run `thermidor doctor` on that radiator";

    // Radiators
    RadiatorUnreachable: "{} does not answer", "{} ne répond pas", "{} antwortet nicht",
        "It can't take over a service.",
        "check its power and network. If it is off on purpose, run `thermidor off {} --power-off`";
    RadiatorStillOff: "{} is plugged in, but not in use", "{} est branché, mais inutilisé", "{} hat Strom, wird aber nicht genutzt",
        "It runs no service, and only keeps its room from freezing.",
        "to use it again, run `thermidor on {}`";
    AddressMissing: "{} has no network address", "{} n’a pas d’adresse réseau", "{} hat keine Netzwerkadresse",
        "The other radiators can't reach it.",
        "check its network cable and the router";
    Engine: "{} can't run apps", "{} ne peut pas lancer d’applis", "{} kann keine Apps starten",
        "No service can start on this radiator.",
        "run `systemctl restart docker` on {}; with Podman, restart podman.socket";
    Guard: "{} can't run apps safely", "{} ne peut plus lancer d’applis", "{} kann keine Apps sicher starten",
        "No service can start on this radiator.",
        "run `systemctl restart thermidor-guard` on {}; if the details say that no leader answers, check its network instead";
    Ingress: "{} accepts no connections", "{} n’accepte aucune connexion", "{} nimmt keine Verbindungen an",
        "Clients that connect to this radiator may get no answer.",
        "run `systemctl restart thermidor-ingress` on {}";
    IngressLimited: "{} accepts only some connections", "{} refuse certaines connexions", "{} nimmt nur manche Verbindungen an",
        "Some ports or sites don't work through this radiator.",
        "run `systemctl restart thermidor-ingress` on {}";
    Firewall: "The firewall of {} is in the way", "Le pare-feu de {} bloque l’accès", "Die Firewall von {} ist im Weg",
        "Clients that connect to this radiator may get no answer.",
        "run the command that `thermidor doctor` gives on {}";
    NoWayOut: "Apps on {} can't reach the internet", "Pas d’internet pour les applis de {}", "Apps auf {} haben kein Internet",
        "Services on this radiator can't download anything or send mail.",
        "run the command that `thermidor doctor` gives on {}";
    Network: "Check what apps on {} may reach", "Vérifiez l’accès réseau des applis de {}", "Prüfe den Netzzugriff der Apps auf {}",
        "A service was kept out of your network, or can't start because nothing would keep it out.",
        "give that service `lan: true` or `lan: false` with `thermidor edit`. If the rules are missing, install nftables on {} and reboot it";
    DiskFull: "{} is running out of space", "{} manque de place", "Auf {} wird der Platz knapp",
        "A radiator with a full disk can't keep its copies up to date.",
        "free some space on that disk, but delete nothing in Thermidor's data folder";
    EngineDiskFull: "{} has little space left for apps", "{} manque de place pour les applis", "{} hat kaum noch Platz für Apps",
        "Images can't be downloaded there, and containers may fail to start.",
        "free some space on that disk; `docker system df` shows what the engine uses";
    DiskTooSmall: "A disk is too small for another copy", "Un disque est trop petit pour une copie", "Eine Festplatte ist zu klein für eine Kopie",
        "Some data has fewer copies than you have asked for.",
        "make room on that disk, or lower `replicas:` with `thermidor edit`";
    DiskFailing: "The disk of {} is failing", "Le disque de {} est défaillant", "Die Festplatte von {} fällt aus",
        "The home has repaired the damage so far, but more is likely.",
        "run `thermidor leave {}`, replace the disk, and let the machine join again";
    DiskRolledBack: "{} is out of step with the home", "Les données de {} ont divergé", "{} hat einen abweichenden Datenstand",
        "This radiator takes no part, because it would serve old data.",
        "run the command in the details, on the radiator that they name";
    Page: "{} can't show the web page", "{} ne peut pas afficher la page", "{} kann die Webseite nicht anzeigen",
        "The home's page does not open at this radiator.",
        "choose a free `port:` under `page:` with `thermidor edit`";
    Jobs: "Some computing jobs can't run on {}", "Des calculs sont bloqués sur {}", "Manche Rechenjobs laufen nicht auf {}",
        "Their tasks wait, or run on other radiators.",
        "run `thermidor doctor` on {}, and install what it finds missing";

    // Heating
    Heat: "{} may not be heated properly", "Chauffage à vérifier : {}", "{} wird vielleicht nicht richtig geheizt",
        "The temperature there may not follow its target.",
        "check the battery and the connection of its sensors and its plug, then run `thermidor sensor test {}`";
    Price: "{} lacks a reliable price of power", "Prix de l’électricité à vérifier : {}", "{} fehlt ein verlässlicher Strompreis",
        "It still heats, but may miss the cheap hours, and costs may be wrong.",
        "correct `energy.price` with `thermidor edit`, or start its source, then run `thermidor sensor test {}`";
    HeaterUnwatched: "A heater is not under control", "Un chauffage n’est plus contrôlé", "Eine Heizung wird nicht mehr geregelt",
        "Its radiator does not answer, so the room may get too warm or too cold.",
        "check the heater in that room, and switch its radiator on";
    StaleAir: "{} needs airing", "Il faut aérer : {}", "{} muss gelüftet werden",
        "Its air has more CO2 than the limit that you have set.",
        "open a window for a few minutes";
    DampAir: "The air in {} is damp", "L’air est humide : {}", "Die Luft in {} ist feucht",
        "Its humidity is above the limit that you have set.",
        "open a window for a few minutes";
    WindowOpen: "A window is open in {}", "Une fenêtre est ouverte : {}", "In {} steht ein Fenster offen",
        "The room is losing its heat.",
        "close the window";
    Presence: "Somebody is in {}", "Il y a quelqu’un : {}", "Jemand ist in {}",
        "You have asked to be told of that at this time.",
        "find out who it is";

    // Services and apps
    ServiceDown: "{} can't start", "{} ne peut pas démarrer", "{} kann nicht starten",
        "Every radiator lacks something for it, such as its image or its data.",
        "run `thermidor explain {}`, which shows what each radiator lacks. If its image or Compose file is wrong, correct that and run `thermidor apply home.yaml`";
    ServiceWaiting: "{} is waiting to start", "{} attend de démarrer", "{} wartet auf den Start",
        "Nobody can use it yet.",
        "wait: it starts as soon as a radiator can run it. `thermidor explain {}` shows what it waits for";
    StepFailed: "{} can't be set up on a computer", "Impossible d’installer {}", "{} lässt sich nicht einrichten",
        "That radiator keeps trying, and can't run it as declared until then.",
        "run `thermidor doctor` on that radiator. If the image or a Compose file is wrong, correct that and run `thermidor apply home.yaml`";
    ServiceEnded: "{} has stopped by itself", "{} s’est arrêté tout seul", "{} hat sich selbst beendet",
        "Nobody can use it while its program does not run.",
        "read `thermidor logs {}`, and correct what it complains about";
    PartUnwell: "{} is not working properly", "{} fonctionne mal", "{} funktioniert nicht richtig",
        "A container of the app crashes, or is unhealthy.",
        "read `thermidor logs {}`, and correct what it complains about";
    ServiceSick: "{} is not working properly", "{} fonctionne mal", "{} funktioniert nicht richtig",
        "It runs, but fails the home's regular test.",
        "read `thermidor logs {}`, and correct what it complains about";
    ServiceSilent: "{} does not answer", "{} ne répond pas", "{} antwortet nicht",
        "It runs, but nobody can use it.",
        "read `thermidor logs {}`, then run `thermidor restart {}`";
    ServiceSlow: "{} takes too long to start", "{} met trop de temps à démarrer", "{} braucht zu lange zum Starten",
        "Nobody can use it yet.",
        "read `thermidor logs {}`, and compare its `ports:` with the port that it listens on";
    SiteFailing: "{} shows only an error page", "{} n’affiche qu’une page d’erreur", "{} zeigt nur eine Fehlerseite",
        "It runs, but nobody can use its site.",
        "read `thermidor logs {}`, and correct what it complains about";
    SiteCertificate: "A site of {} gets no certificate", "Un site de {} n’obtient pas de certificat", "Eine Website von {} erhält kein Zertifikat",
        "Browsers and apps refuse a site that has no valid certificate.",
        "correct the web server's `dns:` or `acme:` as `thermidor status` says";
    SiteCertificateAwaited: "A site of {} waits for its certificate", "Un site de {} attend son certificat", "Eine Website von {} wartet auf ihr Zertifikat",
        "It can't be opened until then.",
        "wait: with some DNS providers it takes a quarter of an hour";
    SiteRecord: "A site's DNS record is not right", "L’enregistrement DNS d’un site est incorrect", "Der DNS-Eintrag einer Website stimmt nicht",
        "Devices may not find the site.",
        "correct the record or `dns:` as `thermidor status` says";
    SiteElsewhere: "A name of {} leads elsewhere", "Un nom de {} mène ailleurs", "Ein Name von {} führt woandershin",
        "The home leaves that record alone, so visitors arrive only if that address passes them on.",
        "give the name the home's address, or write `dns: manual` in the web server's settings";
    Webmail: "Webmail is not working", "Le webmail ne fonctionne pas", "Webmail funktioniert nicht",
        "Mail still arrives, and mail programs can read it.",
        "read `thermidor logs {}`, then run `thermidor restart {}`";
    MailRelay: "Outgoing mail is waiting", "Le courrier sortant attend", "Ausgehende Mail wartet",
        "The server that sends it on does not take it.",
        "check `relay:` in home.yaml and its password, then run `thermidor mail queue retry`";
    MailSignature: "Mail gets no new key for its signatures", "Le courrier n’a pas de nouvelle clé de signature", "Mail bekommt keinen neuen Signaturschlüssel",
        "An older key goes on signing, and without one no account can send.",
        "read `thermidor logs {}`. With `dkim: false`, mail is sent without a signature";
    MailRecords: "Mail has a problem with its DNS or its line", "Le courrier a un problème de DNS ou de connexion", "Mail hat ein Problem mit DNS oder Anschluss",
        "Mail may not arrive, or be taken for spam.",
        "run `thermidor mail check`, and follow its advice";
    MailCertificate: "The certificate of {} needs renewing", "Le certificat de {} est à renouveler", "Das Zertifikat von {} muss erneuert werden",
        "Mail programs refuse a certificate that has expired.",
        "put the renewed files in place, and run `thermidor apply home.yaml`";
    MailNotHeld: "Holding mail does not work with {}", "La garde du courrier avec {} ne marche pas", "Mail-Aufbewahrung mit {} klappt nicht",
        "While a home is off, senders have to try again later.",
        "see `thermidor friend ls`, and compare `held_by` and `holds_for` in the two homes";
    Crawler: "{} is not indexing all its sites", "{} n’indexe pas tous ses sites", "{} erfasst nicht alle Websites",
        "Search results may be missing or out of date.",
        "read `thermidor logs {}`, and correct its sites with `thermidor edit`";
    PortBlocked: "Another program is in the way of {}", "Un autre programme gêne {}", "Ein anderes Programm blockiert {}",
        "Clients that connect to this radiator may get no answer.",
        "stop the program that has the port; the details name it and its radiator";
    PortClosed: "A part of {} can't be reached", "Une partie de {} est inaccessible", "Ein Teil von {} ist nicht erreichbar",
        "Clients of one of its ports get no answer.",
        "correct its `ports:`, or read `thermidor logs {}`";
    ClientsUnseen: "{} can't tell its visitors apart", "{} ne distingue pas ses visiteurs", "{} unterscheidet Besucher nicht",
        "Clients get through, but several seem to have the same address.",
        "unless it is behind a VPN, compare IPv6, `ip rule` and the firewall with \"On the radiator\" in the manual's page on networks";
    DeviceMissing: "{} is missing a device or a folder", "Il manque un appareil ou un dossier à {}", "{} fehlt ein Gerät oder Ordner",
        "The app can't work until that is back.",
        "plug the device in, or switch the file server on and mount its folder again";
    DataAwaited: "{} is waiting for its data", "{} attend ses données", "{} wartet auf seine Daten",
        "It does not start until its files have been copied into the home.",
        "on the machine that has them, run `thermidor import {}` for a project in Docker, or else `thermidor apply home.yaml`";
    DataMissing: "{} is missing some of its files", "Il manque des fichiers à {}", "{} fehlen einige Dateien",
        "It runs without files that were once copied into it.",
        "bring them back with `thermidor restore {}`";
    FolderAwaited: "{} is waiting for a shared folder", "{} attend un dossier partagé", "{} wartet auf einen geteilten Ordner",
        "It does not run until it can use that folder.",
        "if the folder is stopped, run `thermidor start FOLDER`; otherwise fix the folder's own problem first";
    AppsApart: "Linked apps run on different computers", "Des applis liées sont séparées", "Zusammengehörige Apps sind getrennt",
        "They can't share their network or folder until they run on one radiator.",
        "run `thermidor explain APP`, and provide what the other radiator lacks";
    FilesKept: "Some files need a decision: {}", "Des fichiers attendent une décision : {}", "Dateien brauchen eine Entscheidung: {}",
        "They are kept, but may be in no backup, or differ from yours.",
        "copy what you need and delete the rest, with the commands in the details";
    NoStandby: "No other computer can take over {}", "Aucun ordinateur ne peut reprendre {}", "Kein Computer kann {} übernehmen",
        "It would stop if its radiator failed now.",
        "run `thermidor doctor` on the other radiators, and check their internet connection";
    ImagesDiffer: "{} differs between the computers", "{} diffère selon l’ordinateur", "{} ist nicht überall gleich",
        "After a move, another version of it would open its data.",
        "load one image with a new tag on each, and name that tag in home.yaml";
    ImageAwaited: "{} is getting a new version", "{} reçoit une nouvelle version", "{} bekommt eine neue Version",
        "The old one runs until the new one is ready.",
        "nothing needs to be done";
    ImageFailed: "The update of {} has failed", "La mise à jour de {} a échoué", "Das Update von {} ist fehlgeschlagen",
        "It runs its previous version.",
        "run `thermidor update {}` to try again";
    ImageOld: "{} needs security updates", "{} a besoin de mises à jour", "{} braucht Sicherheitsupdates",
        "Its programs may have known vulnerabilities.",
        "run `thermidor apply --pull`";
    OwnCertificate: "{} has no public certificate", "{} n’a pas de certificat public", "{} hat kein öffentliches Zertifikat",
        "Mail programs ask whether to trust it.",
        "run `thermidor mail setup DOMAIN`";

    // Volumes
    VolumeFull: "{} is running out of space", "{} manque de place", "Für {} wird der Platz knapp",
        "A service with a full volume can store nothing more.",
        "raise its `size:` with `thermidor edit`, or delete files in it";
    VolumeDegraded: "The data of {} has too few copies", "Les données de {} manquent de copies", "Die Daten von {} haben zu wenige Kopien",
        "If another disk fails, data may be lost.",
        "switch on another radiator that has a copy, or accept the risk and lower `durability:` with `thermidor edit`";
    VolumeBehind: "A copy of {} is out of date", "Une copie de {} n’est pas à jour", "Eine Kopie von {} ist veraltet",
        "Copies catch up only while their service runs, so only `status --wide` and JSON list this.",
        "start its service. If you no longer need the data, run `thermidor volume rm {}`";
    CopiesWithoutPlace: "{} can't have all its copies", "{} ne peut pas avoir toutes ses copies", "{} kann nicht alle Kopien haben",
        "New copies are made only on radiators that may run the service.",
        "lower its `replicas:` with `thermidor edit`";
    ReplicaShort: "A copy of {} can't be kept current", "Une copie de {} reste en retard", "Eine Kopie von {} ist nicht aktuell",
        "That radiator can't take the service over, or the volume can't grow.",
        "run `thermidor doctor` on that radiator, which checks its disk and its ports";
    ReplicasDiffer: "The copies of {} don't match", "Les copies de {} diffèrent", "Die Kopien von {} sind verschieden",
        "A disk has damaged some data, and the home can't repair it by itself.",
        "follow \"Disks\" in the manual's page on troubleshooting";
    VolumeDamaged: "The data of {} is damaged", "Les données de {} sont endommagées", "Die Daten von {} sind beschädigt",
        "Its service may fail until the file system is repaired.",
        "run the `thermidor volume repair {}` command that `thermidor status` gives";
    VolumeRepaired: "Check {} for missing files", "Vérifiez qu’il ne manque rien dans {}", "Prüfe {} auf fehlende Dateien",
        "Its file system was repaired, and the snapshot from before takes up space.",
        "restore what is missing from the backup that the details name, then run `thermidor volume rm-snapshot {} SNAPSHOT`";

    // Backups and friends
    BackupAtRisk: "Backups need attention: {}", "Sauvegardes à vérifier : {}", "Backups müssen geprüft werden: {}",
        "You can't rely on these backups until this is fixed.",
        "`thermidor status` names the step for the cause, and `thermidor backup run` tries again";
    BackupUntested: "Backups can't be tested", "Les sauvegardes ne peuvent pas être testées", "Backups können nicht getestet werden",
        "Backups are still made and verified, but no test shows that the service starts on them.",
        "run `thermidor doctor`, which checks the engine and the free space, then `thermidor backup check --drill`";
    RestoreStuck: "The restore of {} is stuck", "La restauration de {} est bloquée", "Die Wiederherstellung von {} hängt",
        "The home keeps trying.",
        "plug the backup disk in or switch its server on. If the volume is too small, raise its `size:` with `thermidor edit`";
    BackupMayBeNewer: "A backup of {} may be newer", "Sauvegarde de {} peut-être plus récente", "Ein Backup von {} ist vielleicht neuer",
        "The service stays stopped, so that it serves no old data.",
        "choose between the backup and the replica with the commands that `thermidor status` gives";
    FriendUnusable: "No backups can go to {}", "Aucune sauvegarde ne peut aller chez {}", "Backups zu {} sind nicht möglich",
        "It is not yet set up as a place for backups.",
        "correct the name with `thermidor edit`, or set it up with `thermidor add backup`";
    FriendUnreachable: "Your friend {} can't be reached", "Votre ami {} est injoignable", "Dein Freund {} ist nicht erreichbar",
        "No new backup gets there.",
        "ask there whether the address has changed, then run `thermidor friend readdress {} ADDRESS`";
    FriendFull: "{} has no room for more backups", "{} n’a plus de place pour sauvegarder", "{} hat keinen Platz mehr für Backups",
        "Backups of a former service take up the space.",
        "delete them with `thermidor backup forget SERVICE --at {}`";
    FriendClock: "The clock here or at {} is wrong", "L’heure est fausse ici ou chez {}", "Die Uhr hier oder bei {} geht falsch",
        "Old backups there are not deleted, and will fill the space.",
        "run `thermidor doctor` in both homes, set the wrong clock, then run `thermidor backup run`";
    FriendKit: "{} has a new recovery kit", "{} a un nouveau kit de secours", "{} hat ein neues Notfall-Kit",
        "The old kit can fetch that home's backups until you confirm the new one.",
        "call your friend, then run `thermidor friend confirm {}`";
    FriendQuiet: "A friend has stopped sending backups", "Un ami n’envoie plus de sauvegardes", "Ein Freund schickt keine Backups mehr",
        "That home may be off, or unable to reach yours.",
        "ask your friend to run `thermidor status`";
    Overlent: "You lend more space than you have", "Vous prêtez plus de place que vous n’en avez", "Du verleihst mehr Platz, als du hast",
        "One friend's backups may take the room of another's.",
        "raise the `size:` of the vault's volume, or lower `lend:`, with `thermidor edit`";

    // To do
    NoBackup: "Some data has no backup", "Des données ne sont pas sauvegardées", "Manche Daten haben kein Backup",
        "A fire, a theft or a mistake would destroy it.",
        "run `thermidor add backup`";
    NoKit: "The recovery kit is not printed", "Le kit de secours n’est pas imprimé", "Das Notfall-Kit ist nicht gedruckt",
        "The backups can't be read if all radiators are lost.",
        "run `thermidor kit print`";
    NobodyToNotify: "Nobody is notified of problems", "Personne n’est prévenu des problèmes", "Niemand erfährt von Problemen",
        "A failure may go unnoticed for days.",
        "add `notify: { ntfy: URL }` with `thermidor edit`";
    NoFloatingAddress: "The home has no address of its own", "La maison n’a pas sa propre adresse", "Das Haus hat keine eigene Adresse",
        "Clients depend on one radiator.",
        "add a free `address:` of your network with `thermidor edit`";
    RadiatorUndeclared: "A new computer is not in use yet", "Un nouvel ordinateur est inutilisé", "Ein neuer Computer ist ungenutzt",
        "Only radiators in home.yaml run services and keep copies.",
        "add it under `radiators:` with `thermidor edit`";
    TargetUnfollowed: "A room's temperature can't be controlled", "Une pièce ne peut pas suivre sa consigne", "Eine Raumtemperatur lässt sich nicht regeln",
        "A radiator needs a sensor, and something that makes heat on demand.",
        "give it a `sensor:`, and add `filler: [load]` at the top level, with `thermidor edit`";
    AppCaveat: "An app works differently than its authors meant", "Une appli ne fonctionne pas comme prévu", "Eine App arbeitet anders als vorgesehen",
        "It lacks a VPN, a login or a common folder that it would have under Docker Compose.",
        "run `thermidor apply`, which says how to change or accept that";
    HeatingIncomplete: "A setting for the heating is missing", "Il manque un réglage du chauffage", "Eine Einstellung der Heizung fehlt",
        "A heater may stay on, costs may be wrong, or others may control the heating.",
        "add the line that `thermidor status` names with `thermidor edit`";
    NoFailover: "One failure would stop the home", "Une seule panne arrêterait la maison", "Ein Ausfall würde das Haus stoppen",
        "Failover needs three radiators, or two with a tie-breaker or a witness.",
        "add a machine with `thermidor invite`";
    InheritedCertificate: "Mail has an old certificate", "Le courrier a un ancien certificat", "Die Mail hat ein altes Zertifikat",
        "It is from an earlier release, and the home's root does not vouch for it.",
        "remove the secret that `thermidor status` names, and install the root from `thermidor web`";
    DnsProviderWithdrawn: "The DNS provider is not supported", "Le fournisseur DNS n’est pas pris en charge", "Der DNS-Anbieter wird nicht unterstützt",
        "The home still writes its address and DKIM keys there, but not MX and SPF.",
        "move the domain's DNS to another provider, or write `dns: manual`";
}
