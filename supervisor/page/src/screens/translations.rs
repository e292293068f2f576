//! Every text that the family sees, in English, French and German. `{}` stands for a value, in the same order in all
//! three.

macro_rules! words {
    ($($word:ident: $english:literal, $french:literal, $german:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Word { $($word,)* }

        impl Word {
            #[cfg(test)]
            const ALL: &[Self] = &[$(Self::$word,)*];

            pub(super) fn texts(self) -> [&'static str; 3] {
                match self { $(Self::$word => [$english, $french, $german],)* }
            }
        }
    };
}

words! {
    // The frame
    Home: "Home", "Accueil", "Start";
    Mail: "Mail", "Courrier", "E-Mail";
    Apps: "Apps", "Applis", "Apps";
    Backups: "Backups", "Sauvegardes", "Backups";
    System: "System", "Système", "System";
    ThisDevice: "This device", "Cet appareil", "Dieses Gerät";
    Live: "Live · {}", "En direct · {}", "Live · {}";
    NoContact: "No contact since {}", "Aucun contact depuis {}", "Kein Kontakt seit {}";
    StateIsUnknown: "Mail and apps may be down.", "Le courrier et les applis sont peut-être arrêtés.", "E-Mail und Apps sind vielleicht ausgefallen.";
    KeepsTrying: "The page keeps trying, so don’t reload it.", "La page réessaie toute seule : ne la rechargez pas.", "Die Seite versucht es von selbst weiter. Lade sie nicht neu.";
    AppsMayBeDown: "The apps may be down.", "Les applis sont peut-être arrêtées.", "Die Apps sind vielleicht ausgefallen.";
    CheckWifi: "No computer answers. Check first that this device is in the home’s network.", "Aucun ordinateur ne répond. Vérifiez d’abord que cet appareil est sur le réseau de la maison.", "Kein Computer antwortet. Prüfe zuerst, ob dieses Gerät im Netz des Hauses ist.";
    SwitchOnWhatIsOff: "If one of these computers is off, switch it on:", "Si l’un de ces ordinateurs est éteint, allumez-le :", "Wenn einer dieser Computer aus ist, schalte ihn ein:";
    Answers: "Answers", "Répond", "Antwortet";
    MayAnswerAt: "The home may also answer at", "La maison répond peut-être aussi sur", "Das Haus antwortet vielleicht auch unter";
    NotSent: "The home did not answer. Check whether the change has arrived.", "La maison n’a pas répondu. Vérifiez si le changement est arrivé.", "Das Haus hat nicht geantwortet. Prüfe, ob die Änderung angekommen ist.";
    Working: "Working on it …", "En cours…", "Wird ausgeführt …";
    Close: "Close", "Fermer", "Schließen";
    Back: "Back", "Retour", "Zurück";
    Copy: "Copy", "Copier", "Kopieren";
    Copied: "Copied", "Copié", "Kopiert";
    Weekdays: "Mon Tue Wed Thu Fri Sat Sun", "lun. mar. mer. jeu. ven. sam. dim.", "Mo Di Mi Do Fr Sa So";
    Months: "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec", "janv. févr. mars avr. mai juin juil. août sept. oct. nov. déc.", "Jan Feb Mär Apr Mai Jun Jul Aug Sep Okt Nov Dez";
    Date: "{} {}", "{} {}", "{}. {}";

    // The first sentence
    AllRunning: "Mail and apps are running.", "Le courrier et les applis fonctionnent.", "E-Mail und Apps laufen.";
    AllStopped: "Mail and apps are stopped.", "Le courrier et les applis sont arrêtés.", "E-Mail und Apps sind gestoppt.";
    MailRunning: "Mail is running.", "Le courrier fonctionne.", "E-Mail läuft.";
    MailChanging: "Mail is starting or moving.", "Le courrier démarre ou se déplace.", "E-Mail startet oder zieht um.";
    MailFailing: "Mail is not working.", "Le courrier ne fonctionne pas.", "E-Mail funktioniert nicht.";
    MailStopped: "Mail is stopped.", "Le courrier est arrêté.", "E-Mail ist gestoppt.";
    MailUnknown: "The state of mail is unknown.", "L’état du courrier est inconnu.", "Der Zustand der E-Mail ist unbekannt.";
    AppsRunning: "The apps are running.", "Les applis fonctionnent.", "Die Apps laufen.";
    AppsChanging: "An app is starting or moving.", "Une appli démarre ou se déplace.", "Eine App startet oder zieht um.";
    AppFailing: "One app is not working.", "Une appli ne fonctionne pas.", "Eine App funktioniert nicht.";
    AppsFailing: "{} apps are not working.", "{} applis ne fonctionnent pas.", "{} Apps funktionieren nicht.";
    AppsStopped: "The apps are stopped.", "Les applis sont arrêtées.", "Die Apps sind gestoppt.";
    AppsUnknown: "The state of some apps is unknown.", "L’état de certaines applis est inconnu.", "Der Zustand einiger Apps ist unbekannt.";
    HomeIsReady: "The home is ready.", "La maison est prête.", "Das Haus ist bereit.";
    OneIsSilent: "One of {} computers does not answer.", "Un ordinateur sur {} ne répond pas.", "Einer von {} Computern antwortet nicht.";
    ManyAreSilent: "{} of {} computers don’t answer.", "{} ordinateurs sur {} ne répondent pas.", "{} von {} Computern antworten nicht.";
    Electing: "The computers are getting in touch again. If this lasts, switch all of them on.",
        "Les ordinateurs reprennent contact. Si cela dure, allumez-les tous.",
        "Die Computer nehmen wieder Kontakt auf. Falls das andauert, schalte alle ein.";
    NeedsALook: "{} needs a look.", "À vérifier : {}.", "Bitte nachsehen: {}.";
    SomethingNeedsALook: "Something needs a look.", "Quelque chose est à vérifier.", "Etwas muss geprüft werden.";

    // Problems
    RoomIsSilent: "{} does not answer", "{} ne répond pas", "{} antwortet nicht";
    MayBeUnheated: "The room may be without heat.", "La pièce n’est peut-être plus chauffée.", "Der Raum wird vielleicht nicht geheizt.";
    CheckCables: "Check the computer’s power and network cables.", "Vérifiez l’alimentation et le câble réseau de l’ordinateur.", "Prüfe Strom- und Netzwerkkabel des Computers.";
    UnplugHeater: "{}: unplug the heater", "{} : débranchez le chauffage", "{}: Zieh den Stecker des Heizgeräts";
    HeaterMayBeOn: "Its computer does not answer, so it may stay on and overheat the room.", "Son ordinateur ne répond pas : il risque de rester allumé et de surchauffer la pièce.", "Sein Computer antwortet nicht. Es bleibt vielleicht an und überheizt den Raum.";
    OpenAWindow: "Open a window for a few minutes.", "Ouvrez une fenêtre quelques minutes.", "Öffne für ein paar Minuten ein Fenster.";
    CloseTheWindow: "Close it, because the room is losing its heat.", "Fermez-la, car la pièce perd sa chaleur.", "Schließe es, denn der Raum verliert seine Wärme.";
    KeepOn: "Keep {} on.", "N’éteignez pas {}.", "Lass {} eingeschaltet.";
    MaySwitchOff: "You can switch {} off.", "Vous pouvez éteindre {}.", "Du kannst {} ausschalten.";
    SwitchOneOff: "You can switch {} or {} off, but not both.", "Vous pouvez éteindre {} ou {}, mais pas les deux.", "Du kannst {} oder {} ausschalten, aber nicht beide.";
    SurvivesEither: "The home keeps running if one of its two computers fails.", "La maison continue de fonctionner si l’un de ses deux ordinateurs tombe en panne.", "Das Haus läuft weiter, wenn einer seiner beiden Computer ausfällt.";
    NotArmed: "At the moment, one failure can stop the home.", "Pour l’instant, une seule panne peut arrêter la maison.", "Im Moment kann ein einziger Ausfall das Haus stoppen.";
    TooFew: "Too few computers answer", "Trop peu d’ordinateurs répondent", "Zu wenige Computer antworten";
    SwitchOn: "Switch on what is off, and check the network: {}. Everything then starts by itself.", "Allumez ce qui est éteint et vérifiez le réseau : {}. Tout redémarre ensuite seul.", "Schalte ein, was aus ist, und prüfe das Netzwerk: {}. Danach startet alles von selbst.";
    HeatingGoesOn: "Heating goes on where a computer is running.", "Le chauffage continue là où un ordinateur est allumé.", "Wo ein Computer läuft, wird weiter geheizt.";
    ForTheAdmin: "There is a problem for the admin", "Un problème attend l’admin", "Ein Problem wartet auf den Admin";
    AdminIsTold: "The home sends the admin a message if it lasts.", "La maison prévient l’admin si cela dure.", "Das Haus benachrichtigt den Admin, wenn es anhält.";
    TellTheAdmin: "Please tell the admin.", "Merci de prévenir l’admin.", "Bitte sag dem Admin Bescheid.";
    NoChangesNow: "Nothing can be changed until more computers answer.", "Rien ne peut être modifié tant que d’autres ordinateurs ne répondent pas.", "Änderungen gehen erst wieder, wenn mehr Computer antworten.";
    Refused: "That did not work", "Cela n’a pas fonctionné", "Das hat nicht geklappt";
    NotAllowed: "This device may not do that. Ask the admin.", "Cet appareil n’en a pas le droit. Demandez à l’admin.", "Dieses Gerät darf das nicht. Frag den Admin.";
    CannotBeShown: "This can’t be shown now.", "Impossible d’afficher ceci pour l’instant.", "Das kann gerade nicht angezeigt werden.";
    NoLongerThere: "The home does not have that, or no longer has it.", "Cela n’existe pas, ou plus, dans la maison.", "Das gibt es im Haus nicht oder nicht mehr.";
    MayHaveWorked: "The home did not confirm that. Check whether it has worked before you try again.", "La maison n’a pas confirmé. Vérifiez si cela a fonctionné avant de réessayer.", "Das Haus hat das nicht bestätigt. Prüfe, ob es geklappt hat, bevor du es noch einmal versuchst.";
    TryAgain: "Something has changed meanwhile. Try again.", "Quelque chose a changé entre-temps. Réessayez.", "Inzwischen hat sich etwas geändert. Versuche es noch einmal.";
    FillThisIn: "Fill this in.", "Remplissez ce champ.", "Fülle dieses Feld aus.";
    NoNumber: "Enter a number.", "Saisissez un nombre.", "Gib eine Zahl ein.";
    OnlyOneLine: "Use only letters, digits, symbols and spaces.", "Utilisez seulement des lettres, des chiffres, des symboles et des espaces.", "Verwende nur Buchstaben, Ziffern, Sonderzeichen und Leerzeichen.";
    ChooseBetween: "Choose a temperature from {} to {}.", "Choisissez une température entre {} et {}.", "Wähle eine Temperatur von {} bis {}.";
    ChooseEarlierDay: "Choose a day within the next two years.", "Choisissez un jour dans les deux ans à venir.", "Wähle einen Tag in den nächsten zwei Jahren.";
    ChooseLaterDay: "Choose a day after today.", "Choisissez un jour après aujourd’hui.", "Wähle einen Tag nach heute.";
    HomeModeHasNoEnd: "“At home” has no end.", "« Présent » n’a pas de fin.", "„Zu Hause“ hat kein Ende.";
    BadName: "Enter a name of at most {} characters that is no number.", "Saisissez un nom de {} caractères au plus, qui ne soit pas un nombre.", "Gib einen Namen mit höchstens {} Zeichen ein, der keine Zahl ist.";
    TooManyLogins: "The home has too many logins. The admin can revoke some under System.", "La maison a trop d’appareils connectés. L’admin peut en retirer.", "Das Haus hat zu viele Anmeldungen. Der Admin kann welche entfernen.";

    // The house
    Rooms: "Rooms", "Pièces", "Räume";
    Outside: "outside", "dehors", "draußen";
    HeatOfOne: "of heat, from 1 radiator", "de chaleur, 1 radiateur", "Wärme aus 1 Heizkörper";
    HeatOfMany: "of heat, from {} radiators", "de chaleur, {} radiateurs", "Wärme aus {} Heizkörpern";
    ModeOfHome: "Mode of the home", "Mode de la maison", "Modus des Hauses";
    AtHome: "At home", "Présent", "Zu Hause";
    Away: "Away", "Absent", "Abwesend";
    Holiday: "Holiday", "Vacances", "Urlaub";
    Summer: "Summer", "Été", "Sommer";
    HolidayUntil: "Holiday until a date", "Vacances jusqu’à une date", "Urlaub bis zu einem Datum";
    DayOfReturn: "Day of your return", "Jour de votre retour", "Tag der Rückkehr";
    WarmOnReturn: "From now on the rooms are only kept from freezing. They are heated again in time for that day.", "Dès maintenant, les pièces seront seulement maintenues hors gel. Elles seront réchauffées à temps pour ce jour-là.", "Ab sofort werden die Räume nur frostfrei gehalten. Rechtzeitig zu diesem Tag werden sie wieder geheizt.";
    GoOnHoliday: "Go on holiday", "Partir en vacances", "Urlaub beginnen";
    OnlyFrost: "The rooms are then only kept from freezing, until somebody chooses “At home”.", "Les pièces seront seulement maintenues hors gel, jusqu’à ce que quelqu’un choisisse « Présent ».", "Die Räume werden dann nur frostfrei gehalten, bis jemand „Zu Hause“ wählt.";
    Cooler: "{}: cooler", "{} : moins chaud", "{}: kühler";
    Warmer: "{}: warmer", "{} : plus chaud", "{}: wärmer";
    Until: "until {}", "jusqu’à {}", "bis {}";
    UntilDate: "until {}", "jusqu’au {}", "bis {}";
    AllDay: "all day", "toute la journée", "ganztägig";
    ByHand: "set by hand", "réglé à la main", "von Hand";
    RunsHere: "Runs here", "Tourne ici", "Läuft hier";
    NoAnswer: "No answer", "Sans réponse", "Keine Antwort";
    LastHeard: "Last heard: {}", "Dernier contact : {}", "Letzter Kontakt: {}";
    LastReading: "Last reading: {}", "Dernière mesure : {}", "Letzter Messwert: {}";
    NotKnownNow: "Not known at the moment", "Inconnu pour le moment", "Zurzeit unbekannt";
    NotJoined: "Its computer has not joined yet", "Son ordinateur n’est pas encore ajouté", "Der Computer ist noch nicht verbunden";
    SwitchedOff: "Switched off", "Éteint", "Ausgeschaltet";
    HeatIsOff: "The heat is off", "Le chauffage est coupé", "Die Heizung ist aus";
    NoSensor: "No thermometer yet", "Pas encore de thermomètre", "Noch kein Thermometer";
    SensorSilent: "The thermometer is silent", "Le thermomètre ne répond pas", "Das Thermometer meldet sich nicht";
    AddSensor: "Add a sensor", "Ajouter un capteur", "Sensor einrichten";
    NoTarget: "It has no target", "Aucune consigne", "Kein Sollwert";
    OnlyApps: "Only its apps give heat", "Seules ses applis chauffent", "Nur die Apps geben Wärme";
    WarmEnough: "Warm enough", "Assez chaud", "Warm genug";
    Keeping: "Keeping {}", "Maintien à {}", "Hält {}";
    NotHeating: "Not heating at the moment", "Ne chauffe pas pour le moment", "Heizt gerade nicht";
    HeatingTo: "Heating to {}", "Chauffe vers {}", "Heizt auf {}";
    FullPower: "Heating at full power", "Chauffe à pleine puissance", "Heizt mit voller Leistung";
    WarmAt: "{} at about {}", "{} vers {}", "{} gegen {}";
    WillReach: "At full power, it will reach about {}", "À pleine puissance, environ {} au mieux", "Mit voller Leistung werden es etwa {}";
    TooWeak: "At full power, but too weak for {}", "À pleine puissance, mais trop faible pour {}", "Volle Leistung, aber zu schwach für {}";
    Preheating: "Heating ahead of the schedule", "Préchauffage en cours", "Heizt vor";
    Storing: "Storing cheap heat", "Stocke de la chaleur bon marché", "Speichert günstige Wärme";
    Disinfecting: "Disinfecting the water", "Désinfection de l’eau", "Desinfiziert das Wasser";
    Frost: "Protecting against frost", "Mode hors gel", "Frostschutz";
    WindowOpen: "A window is open", "Une fenêtre est ouverte", "Ein Fenster ist offen";
    TooHot: "Too hot to heat more", "Trop chaud pour chauffer plus", "Zu heiß zum Weiterheizen";
    OnBattery: "On battery", "Sur batterie", "Im Akkubetrieb";
    LastDay: "Last 24 hours: {} to {}", "Dernières 24 heures : de {} à {}", "Letzte 24 Stunden: {} bis {}";
    HeatToday: "Heat today", "Chaleur du jour", "Wärme heute";
    Given: "given", "fournis", "abgegeben";
    UsefulNow: "useful now", "utile en ce moment", "jetzt nützlich";
    PriceNow: "a kWh now", "le kWh en ce moment", "je kWh jetzt";
    ByTheHour: "Heat by the hour; at most {}", "Chaleur par heure ; au plus {}", "Wärme je Stunde; höchstens {}";
    BaseLoad: "Base load and apps", "Charge de base et applis", "Grundlast und Apps";
    UsefulWork: "Search and science", "Recherche et science", "Suche und Forschung";
    PlainLoad: "Plain load", "Charge simple", "Reine Last";
    Element: "Heater", "Résistance", "Heizgerät";
    NoAppsYet: "Nothing runs here yet.", "Rien ne tourne encore ici.", "Hier läuft noch nichts.";
    Running: "Running", "En marche", "Läuft";
    Changing: "One moment", "Un instant", "Einen Moment";
    Failing: "Not working", "En panne", "Gestört";
    Stopped: "Stopped", "Arrêté", "Gestoppt";
    Unknown: "Unknown", "Inconnu", "Unbekannt";

    // A room
    Day: "Day", "Jour", "Tag";
    Week: "Week", "Semaine", "Woche";
    Year: "Year", "Année", "Jahr";
    History: "History", "Historique", "Verlauf";
    NoHistory: "There are no readings for this time yet.", "Il n’y a pas encore de mesures pour cette période.", "Für diese Zeit gibt es noch keine Messwerte.";
    Temperature: "Temperature", "Température", "Temperatur";
    Target: "Target", "Consigne", "Sollwert";
    Heat: "Heat", "Chaleur", "Wärme";
    FromTo: "{}: {} to {}", "{} : de {} à {}", "{}: {} bis {}";
    ChangeFor: "Change it for a while", "Modifier temporairement", "Für eine Weile ändern";
    HowLong: "How long", "Durée", "Wie lange";
    UntilNextStep: "Until the next step", "Jusqu’au prochain palier", "Bis zum nächsten Wechsel";
    ForAnHour: "For 1 hour", "Pendant 1 heure", "Für 1 Stunde";
    ForHours: "For {} hours", "Pendant {} heures", "Für {} Stunden";
    Set: "Set", "Régler", "Einstellen";
    BackToSchedule: "Back to schedule", "Revenir au programme", "Zurück zum Zeitplan";
    ModeComesFirst: "The home’s mode sets this room’s target now. Choose “At home” first.", "Le mode de la maison fixe la consigne de cette pièce. Choisissez d’abord « Présent ».", "Der Modus des Hauses bestimmt gerade den Sollwert. Wähle zuerst „Zu Hause“.";
    NoTargetWhileOff: "The heat is switched off here. The admin can switch it on again.", "Le chauffage est coupé ici. L’admin peut le rallumer.", "Die Heizung ist hier ausgeschaltet. Der Admin kann sie wieder einschalten.";
    Schedule: "The week’s schedule", "Programme de la semaine", "Zeitplan der Woche";
    ChangeSchedule: "Change the schedule", "Modifier le programme", "Zeitplan ändern";
    UsualTarget: "Usual target", "Consigne habituelle", "Üblicher Sollwert";
    HowPeriodsWork: "A period has a target of its own. From 00:00 to 00:00 is the whole day. To remove a period, clear its target.", "Une plage a sa propre consigne. De 00:00 à 00:00, elle dure toute la journée. Pour la supprimer, effacez sa consigne.", "Ein Zeitraum hat einen eigenen Sollwert. Von 00:00 bis 00:00 gilt er den ganzen Tag. Um ihn zu entfernen, lösche seinen Sollwert.";
    PeriodNumber: "Period {}", "Plage {}", "Zeitraum {}";
    NewPeriod: "New period", "Nouvelle plage", "Neuer Zeitraum";
    PeriodFrom: "From", "Début", "Von";
    PeriodTo: "To", "Fin", "Bis";
    PeriodHasNoDay: "Choose at least one day.", "Choisissez au moins un jour.", "Wähle mindestens einen Tag.";
    PeriodHasNoTarget: "Give the new period a target.", "Donnez une consigne à la nouvelle plage.", "Gib dem neuen Zeitraum einen Sollwert.";
    TooManyPeriods: "A schedule may have {} periods.", "Un programme peut avoir {} plages au plus.", "Ein Zeitplan kann höchstens {} Zeiträume haben.";
    ScheduleHasChanged: "Somebody has changed this schedule meanwhile, so yours is not saved.", "Quelqu’un a modifié ce programme entre-temps : le vôtre n’est pas enregistré.", "Jemand hat diesen Zeitplan inzwischen geändert. Deiner ist deshalb nicht gespeichert.";
    LoadNewSchedule: "Start again from the new schedule", "Repartir du nouveau programme", "Mit dem neuen Zeitplan neu beginnen";
    PeriodsOverlap: "This period overlaps period {}. Let one end where the other begins, or choose other days.", "Cette plage chevauche la plage {}. Faites finir l’une là où l’autre commence, ou choisissez d’autres jours.", "Dieser Zeitraum überschneidet sich mit Zeitraum {}. Lass den einen enden, wo der andere beginnt, oder wähle andere Tage.";
    SaveSchedule: "Save", "Enregistrer", "Speichern";
    Air: "Air", "Air", "Luft";
    Humidity: "Humidity", "Humidité", "Luftfeuchte";
    Window: "Window", "Fenêtre", "Fenster";
    Open: "open", "ouverte", "offen";
    Closed: "closed", "fermée", "geschlossen";

    // Mail
    NoMail: "This home has no mail service yet.", "Cette maison n’a pas encore de courrier.", "Dieses Haus hat noch keine E-Mail.";
    SetUpDevice: "Set up this device", "Configurer cet appareil", "Dieses Gerät einrichten";
    TypeThese: "Most mail programs need only your address and password. If yours asks for more:", "La plupart des logiciels demandent seulement votre adresse et votre mot de passe. Sinon :", "Den meisten Programmen genügen Adresse und Passwort. Falls deines mehr wissen will:";
    TypeAll: "Enter these in your mail program:", "Saisissez ceci dans votre logiciel de courrier :", "Trage das in dein E-Mail-Programm ein:";
    AppleProfile: "Get the profile for iPhone, iPad or Mac", "Obtenir le profil pour iPhone, iPad ou Mac", "Profil für iPhone, iPad oder Mac holen";
    Server: "Server", "Serveur", "Server";
    Incoming: "Incoming (IMAP)", "Réception (IMAP)", "Posteingang (IMAP)";
    Outgoing: "Outgoing (SMTP)", "Envoi (SMTP)", "Postausgang (SMTP)";
    Filters: "Filters (Sieve)", "Filtres (Sieve)", "Filter (Sieve)";
    Port: "port {}, {}", "port {}, {}", "Port {}, {}";
    Calendars: "Calendars and contacts", "Agendas et contacts", "Kalender und Kontakte";
    Webmail: "Mail in the browser", "Courrier dans le navigateur", "E-Mail im Browser";
    Address: "Your address", "Votre adresse", "Deine Adresse";
    AnotherDevice: "Set up another device", "Configurer un autre appareil", "Ein anderes Gerät einrichten";
    ScanThis: "Scan this code with its camera.", "Scannez ce code avec son appareil photo.", "Scanne diesen Code mit seiner Kamera.";
    QrCode: "QR code", "Code QR", "QR-Code";
    SpaceUsed: "{} of {} used", "{} utilisés sur {}", "{} von {} belegt";
    AppPasswords: "App passwords", "Mots de passe d’application", "App-Passwörter";
    AppPasswordsAre: "Give each device its own, so that a lost one does not have your password.", "Donnez le sien à chaque appareil : s’il est perdu, il n’a pas votre mot de passe.", "Gib jedem Gerät ein eigenes, damit ein verlorenes dein Passwort nicht kennt.";
    YouHave: "You have: {}. If a device is lost, the admin can remove its password.", "Vous avez : {}. Si un appareil est perdu, l’admin peut supprimer son mot de passe.", "Du hast: {}. Geht ein Gerät verloren, kann der Admin sein Passwort löschen.";
    DeviceName: "Name of the device", "Nom de l’appareil", "Name des Geräts";
    YourPassword: "Your password", "Votre mot de passe", "Dein Passwort";
    MakeAppPassword: "Make an app password", "Créer un mot de passe", "App-Passwort erstellen";
    ChangePassword: "Change the password", "Changer le mot de passe", "Passwort ändern";
    NewPassword: "New password", "Nouveau mot de passe", "Neues Passwort";
    NewPasswordAgain: "New password again", "Nouveau mot de passe, encore une fois", "Neues Passwort wiederholen";
    PasswordsDiffer: "The two new passwords differ.", "Les deux nouveaux mots de passe sont différents.", "Die beiden neuen Passwörter sind verschieden.";
    PasswordTooShort: "A password needs at least {} characters.", "Un mot de passe doit avoir au moins {} caractères.", "Ein Passwort braucht mindestens {} Zeichen.";
    PasswordGuessable: "This password is too easy to guess.", "Ce mot de passe est trop facile à deviner.", "Dieses Passwort ist zu leicht zu erraten.";
    ChooseAnotherPassword: "This password can’t be set. Choose another one, or ask the admin.", "Ce mot de passe ne peut pas être enregistré. Choisissez-en un autre, ou demandez à l’admin.", "Dieses Passwort lässt sich nicht setzen. Wähle ein anderes oder frag den Admin.";
    NameTooLong: "A name may have {} characters.", "Un nom peut avoir {} caractères au plus.", "Ein Name darf höchstens {} Zeichen haben.";
    DeviceNameTaken: "You have an app password with this name already.", "Vous avez déjà un mot de passe d’application de ce nom.", "Du hast schon ein App-Passwort mit diesem Namen.";
    TooManyAppPasswords: "You can have no more app passwords. The admin can remove some.", "Vous ne pouvez plus en créer. L’admin peut en supprimer.", "Mehr App-Passwörter kannst du nicht haben. Der Admin kann welche löschen.";
    ChooseAnotherName: "No app password with this name can be made. Choose another name, or ask the admin.", "Impossible de créer un mot de passe de ce nom. Choisissez un autre nom, ou demandez à l’admin.", "Mit diesem Namen lässt sich kein App-Passwort erstellen. Wähle einen anderen oder frag den Admin.";
    WrongPassword: "The address or the password is wrong. An app password does not work here.", "L’adresse ou le mot de passe est incorrect. Un mot de passe d’application ne convient pas ici.", "Adresse oder Passwort ist falsch. Ein App-Passwort gilt hier nicht.";
    TooManyTries: "Too many wrong passwords came from this device. Try again in {} seconds.", "Trop de mots de passe incorrects. Réessayez dans {} secondes.", "Zu viele falsche Passwörter. Versuche es in {} Sekunden wieder.";
    TryLater: "Try again in a few minutes.", "Réessayez dans quelques minutes.", "Versuche es in ein paar Minuten wieder.";
    PasswordChanged: "Your password is changed", "Votre mot de passe est changé", "Dein Passwort ist geändert";
    EnterItAgain: "Your mail programs are logged out in a few seconds, and your app passwords are deleted. Enter the new password on each device.", "Vos logiciels de courrier seront déconnectés dans quelques secondes, et vos mots de passe d’application supprimés. Saisissez le nouveau sur chaque appareil.", "Deine E-Mail-Programme werden gleich abgemeldet und deine App-Passwörter gelöscht. Gib das neue Passwort auf jedem Gerät ein.";
    YourAppPassword: "Your app password", "Votre mot de passe d’application", "Dein App-Passwort";
    ShownOnce: "Enter it on the device in place of your password. It is shown only now.", "Saisissez-le sur l’appareil à la place de votre mot de passe. Il ne s’affiche qu’une fois.", "Gib es auf dem Gerät statt deines Passworts ein. Es wird nur jetzt angezeigt.";

    // Getting in
    HowToGetIn: "To see the rooms, you need a link", "Pour voir les pièces, il vous faut un lien", "Für die Räume brauchst du einen Link";
    AskForLink: "Ask whoever looks after the home’s computers for an invitation.", "Demandez une invitation à la personne qui s’occupe des ordinateurs.", "Bitte die Person, die sich um die Computer kümmert, um eine Einladung.";
    IfThatIsYou: "If that is you, run this on one of them:", "Si c’est vous, lancez ceci sur l’un d’eux :", "Wenn du das bist, führe dies auf einem davon aus:";
    Welcome: "Welcome, {}", "Bienvenue, {}", "Willkommen, {}";
    LinkWorksOnce: "This link works once. This device then stays logged in.", "Ce lien ne sert qu’une fois. Cet appareil reste ensuite connecté.", "Dieser Link gilt einmal. Dieses Gerät bleibt dann angemeldet.";
    NeedsScript: "Switch JavaScript on to log in.", "Activez JavaScript pour vous connecter.", "Zum Anmelden muss JavaScript eingeschaltet sein.";
    LogIn: "Log in on this device", "Se connecter sur cet appareil", "Auf diesem Gerät anmelden";
    DeadLink: "This link was used already, or has expired", "Ce lien a déjà servi ou a expiré", "Dieser Link wurde schon benutzt oder ist abgelaufen";
    RoomsOnly: "Without HTTPS, this device sees only the rooms and the mail settings.", "Sans HTTPS, cet appareil ne voit que les pièces et les réglages du courrier.", "Ohne HTTPS sieht dieses Gerät nur die Räume und die E-Mail-Einstellungen.";
    NeedsHttps: "For more, it must trust the home’s certificate and log in with a new link that begins with https.", "Pour le reste, il doit faire confiance au certificat de la maison et se connecter avec un nouveau lien en https.", "Für mehr muss es dem Zertifikat des Hauses vertrauen und sich mit einem neuen https-Link anmelden.";
    Trust: "Trust this home", "Faire confiance à cette maison", "Diesem Haus vertrauen";
    TrustMeans: "With this certificate, the browser opens the home’s pages without a warning. It is good for no name outside of the home.", "Avec ce certificat, le navigateur ouvre les pages de la maison sans avertissement. Il ne vaut pour aucun nom extérieur.", "Mit diesem Zertifikat öffnet der Browser die Seiten des Hauses ohne Warnung. Für Namen außerhalb des Hauses gilt es nicht.";
    Download: "Download the certificate", "Télécharger le certificat", "Zertifikat herunterladen";
    Compare: "Before you install it, compare its fingerprint on your device with the admin’s:", "Avant de l’installer, comparez son empreinte sur votre appareil avec celle de l’admin :", "Vergleiche vor der Installation den Fingerabdruck auf deinem Gerät mit dem des Admins:";
    OnApple: "iPhone and iPad: install the profile in Settings, then turn it on under General, About, Certificate Trust Settings.", "iPhone et iPad : installez le profil dans Réglages, puis activez-le dans Général, Informations, Réglages des certificats.", "iPhone und iPad: Installiere das Profil in den Einstellungen und aktiviere es unter Allgemein, Info, Zertifikatsvertrauenseinstellungen.";
    OnAndroid: "Android: search Settings for “CA certificate”, and choose the file.", "Android : cherchez « certificat CA » dans les paramètres, puis choisissez le fichier.", "Android: Suche in den Einstellungen nach „CA-Zertifikat“ und wähle die Datei.";
    OnComputer: "A computer: import it as an authority in the browser’s or the system’s certificates.", "Ordinateur : importez-le comme autorité dans les certificats du navigateur ou du système.", "Computer: Importiere es als Zertifizierungsstelle im Browser oder im System.";
    AfterTrust: "Then open your link that begins with https. If you have none, ask the admin for one.", "Ouvrez ensuite votre lien qui commence par https. Si vous n’en avez pas, demandez-en un à l’admin.", "Öffne danach deinen Link, der mit https beginnt. Wenn du keinen hast, bitte den Admin darum.";
    LoggedInAs: "This device is logged in as {}, with the role {}.", "Cet appareil est connecté en tant que {}, avec le rôle {}.", "Dieses Gerät ist als {} angemeldet, mit der Rolle {}.";
    FamilyRole: "family", "famille", "Familie";
    ReadRole: "read", "lecture", "Lesen";
    Language: "Language", "Langue", "Sprache";
    LogOut: "Log out", "Se déconnecter", "Abmelden";
    LogOutNow: "Log out now?", "Se déconnecter maintenant ?", "Jetzt abmelden?";
    LogOutMeans: "To get in again, you need a new link.", "Pour revenir, il vous faudra un nouveau lien.", "Danach brauchst du einen neuen Link.";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_language_has_the_same_values_and_no_word_of_the_cluster() {
        for word in Word::ALL {
            let [english, others @ ..] = word.texts();
            assert!(
                others.iter().all(|text| text.matches("{}").count() == english.matches("{}").count()),
                "{word:?}"
            );

            let jargon = ["quorum", "epoch", "replica", "lease", "generation"];
            assert!(
                english.to_lowercase().split(' ').all(|said| jargon.iter().all(|it| !said.starts_with(it))),
                "{word:?}"
            );
        }

        assert_eq!(Word::Weekdays.texts().map(|all| all.split(' ').count()), [7; 3]);
        assert_eq!(Word::Months.texts().map(|all| all.split(' ').count()), [12; 3]);
    }
}
