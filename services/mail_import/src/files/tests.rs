//! The formats, as the programs write them.

use super::*;
use std::fs;

fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

fn read(path: &Path) -> Vec<FileEntry> {
    let files = survey(path).unwrap();
    let read: Vec<FileEntry> = files.files.iter().flat_map(|file| entries(&files, file)).collect();
    let counted = read.iter().filter(|entry| entry.is_counted()).count();
    assert_eq!(count_messages(&files), counted as u64);
    read
}

/// Folder, flags and date of each message.
fn placed(path: &Path) -> Vec<String> {
    let describe = |entry: FileEntry| match entry {
        FileEntry::Message(_, message) => format!("{} {}", message.folder, message.arguments().trim_end()),
        FileEntry::Deleted => "deleted".into(),
        FileEntry::Unreadable(what) | FileEntry::Encrypted(what) | FileEntry::Note(what) => {
            what.replace(path.to_str().unwrap(), "")
        }
    };
    read(path).into_iter().map(describe).collect()
}

fn texts(mbox: &str) -> Vec<String> {
    let text = |entry: FileEntry| match entry {
        FileEntry::Message(_, message) => String::from_utf8(message.bytes).unwrap(),
        other => panic!("{other:?}"),
    };
    read(&tree(&[("Inbox", mbox)]).path().join("Inbox")).into_iter().map(text).collect()
}

#[test]
fn an_mbox_is_split_alike_with_any_line_ends_and_a_byte_order_mark() {
    let mbox = "From a@b Mon Mar  1 10:00:00 2021\nSubject: 1\n\n>From me\n>>From you\n\nFrom here on, at 10:30\n\n\
                From \nSubject: 2\n\nno empty line\nFrom c@d Tue Mar 02 11:00 +0100 2021\nSubject: 3\n\ncut o";
    let wanted = [
        "Subject: 1\n\nFrom me\n>From you\n\nFrom here on, at 10:30\n",
        "Subject: 2\n\nno empty line\n",
        "Subject: 3\n\ncut o",
    ];

    assert_eq!(texts(mbox), wanted);
    assert_eq!(texts(&format!("\u{feff}\n{mbox}")), wanted);
    assert_eq!(
        texts(&format!("\u{feff}{}", mbox.replace('\n', "\r\n"))),
        wanted.map(|t| t.replace('\n', "\r\n"))
    );
}

#[test]
fn a_line_without_the_usual_date_begins_a_message_only_before_a_header() {
    let first = "Subject: 1\n\nFrom - Jean\nwith love\n\nFrom a@b\n\nthe end\n";
    let mbox = format!("From -\n{first}\nFrom marie Mon, 1 Mar 2021 10:00:00 +0100\nSubject: 2\n");
    assert_eq!(texts(&mbox), [first, "Subject: 2\n"]);
}

#[test]
fn no_word_of_a_person_hides_or_deletes_a_message() {
    let mbox = "From a@b Mon Mar  1 10:00:00 2021\nStatus: RO\nX-Status: Delivered\n\n";
    let dir = tree(&[("courier.sbd/2021", mbox)]);
    assert_eq!(placed(dir.path()), ["courier/2021 (\\Seen) \"01-Mar-2021 10:00:00 +0000\""]);
}

#[test]
fn the_rest_of_a_long_line_begins_no_message() {
    let text = format!("Subject: 1\n\n{}From a@b Mon Mar  1 10:00:00 2021\n", "x".repeat(64 << 10));
    assert_eq!(texts(&format!("From -\n{text}\n")), [text]);
}

#[test]
fn thunderbirds_folders_keep_their_flags_and_leave_out_what_was_deleted() {
    let message = |status: &str| {
        format!(
            "From - Sat Jan  1 00:00:00 2022\nX-Mozilla-Status: {status}\nX-Mozilla-Keys: $label1   \n\
             Date: Mon, 1 Mar 2021 10:00:00 +0100\n\nhello\n\n"
        )
    };
    let dir = tree(&[
        ("Inbox", &[message("0003"), message("0009")].concat()),
        ("Inbox.msf", "// <!-- <mdb:mork:z v=\"1.4\"/> -->"),
        ("Work", ""),
        ("Work.sbd/example.org", &message("0004")),
        ("notes.txt", "buy milk"),
    ]);

    let mut actual = placed(dir.path());
    actual.sort();
    assert_eq!(
        actual,
        [
            "/notes.txt: it is neither an mbox nor a message",
            "INBOX (\\Seen \\Answered $label1) \"01-Mar-2021 09:00:00 +0000\"",
            "Work/example.org (\\Flagged $label1) \"01-Mar-2021 09:00:00 +0000\"",
            "deleted",
        ]
    );
    assert_eq!(survey(dir.path()).unwrap().empty_folders, ["Work"]);
}

#[test]
fn a_message_of_takeout_goes_to_one_folder() {
    let labels = [
        "Important,Inbox,Unread,Category Updates,Work",
        "Archived,Opened,\"Bills, old/2020\",\n Starred",
        "=?UTF-8?Q?Bo=C3=AEte_de_r=C3=A9ception,Non_lus?=",
        "=?UTF-8?B?w4l0w6k=?=",
        "Archived",
    ];
    let mbox =
        labels.map(|l| format!("From 1@xxx Mon Mar 01 10:00:00 +0000 2021\r\nX-Gmail-Labels: {l}\r\n\r\n"));
    let dir = tree(&[("Takeout/Mail/All mail Including Spam and Trash.mbox", &mbox.concat())]);

    let wanted = [
        "INBOX (Work)",
        "Bills, old/2020 (\\Flagged \\Seen Bills,_old/2020)",
        "INBOX ()",
        "&AMk-t&AOk- (\\Seen &AMk-t&AOk-)",
        "Archive (\\Seen)",
    ];
    assert_eq!(placed(dir.path()), wanted.map(|start| format!("{start} \"01-Mar-2021 10:00:00 +0000\"")));
}

fn assert_begin(actual: &[String], starts: &[&str]) {
    assert_eq!(actual.len(), starts.len(), "{actual:#?}");
    assert!(actual.iter().zip(starts).all(|(line, start)| line.starts_with(*start)), "{actual:#?}");
}

/// The files in `thunderbird` were written by Thunderbird 153.
const INBOX: &str = include_str!("thunderbird/INBOX");
const INBOX_INDEX: &str = include_str!("thunderbird/INBOX.msf");

#[test]
fn an_imap_account_of_thunderbird_is_read_with_its_indexes() {
    // Messages are found by their offsets alone, and by their IDs alone.
    for inbox in [INBOX.to_owned(), INBOX.replace("Message-ID", "Message-No"), format!("\n{INBOX}")] {
        let dir = tree(&[
            ("INBOX", &inbox),
            ("INBOX.msf", INBOX_INDEX),
            ("Junk.msf", include_str!("thunderbird/Junk.msf")),
            ("Wer079e8361", include_str!("thunderbird/Wer079e8361")),
            ("Wer079e8361.msf", include_str!("thunderbird/Wer079e8361.msf")),
            ("Wer079e8361.sbd/Entw&APw-rfe", "From -\nSubject: 1\n"),
        ]);

        let wanted = [
            "INBOX (\\Seen)",
            "INBOX ()",
            "INBOX (\\Seen \\Answered \\Flagged)",
            "deleted",
            "deleted",
            "INBOX (\\Seen)",
            "/INBOX: Thunderbird's index doesn't list 2 of its messages. They are left out",
            "/Junk: Thunderbird has not downloaded 1 of its messages",
            "Wer? Was: Wo (\\Seen)",
            "Wer? Was: Wo/Entw&APw-rfe ()",
        ];
        assert_begin(&placed(dir.path()), &wanted);
    }
}

#[test]
fn a_doubtful_index_costs_no_message() {
    for (index, note) in [
        (&INBOX_INDEX[..2000], "/INBOX: can't read its .msf file"),
        (INBOX_INDEX.replace("(^A1=4)", "(^A1=6)").as_str(), "They are copied"),
        (INBOX_INDEX.replace("(^A4^BA)", "").as_str(), "They are copied"),
    ] {
        let actual = placed(tree(&[("INBOX", INBOX), ("INBOX.msf", index)]).path());
        assert_begin(&actual[..6], &["INBOX ("; 6]);
        assert!(actual[6].contains(note), "{actual:#?}");
    }
}

#[test]
fn mail_that_is_newer_than_the_index_is_not_taken_for_deleted() {
    let inbox = format!("{INBOX}From - Wed Dec 30 03:50:13 2026\nMessage-ID: <o7@old.example>\n\nnew\n");
    let actual = placed(tree(&[("INBOX", inbox.as_str()), ("INBOX.msf", INBOX_INDEX)]).path());
    let wanted = [
        "deleted",
        "deleted",
        "INBOX (\\Seen)",
        "INBOX ()",
        "/INBOX: Thunderbird's index doesn't list 2 of its messages. They are left out",
        "/INBOX: Thunderbird's index doesn't list 1 of its messages. They are copied",
    ];
    assert_begin(&actual[3..], &wanted);
}

#[test]
fn a_bare_separator_needs_no_empty_line_before_it() {
    let wanted = ["Subject: 1\n\none\n", "Subject: 2\n\ntwo\nFrom -\nto +\n", "Subject: 3\n\nthree\n"];
    assert_eq!(texts(&wanted.map(|text| format!("From - \n{text}")).concat()), wanted);
    let quoting = "Subject: 1\n\nShe wrote:\nFrom a@b\nTo: c@d\n";
    assert_eq!(texts(&format!("From a@b Mon Mar  1 10:00:00 2021\n{quoting}")), [quoting]);
}

fn takeout_with(labels: &[&str]) -> tempfile::TempDir {
    let message =
        |labels: &&str| format!("From 1@xxx Mon Mar 01 10:00:00 +0000 2021\nX-Gmail-Labels: {labels}\n\n");
    let mbox: String = labels.iter().map(message).collect();
    tree(&[("Mail/All.mbox", &mbox), ("Mail/Paramètres/Filtres.json", "{}")])
}

#[test]
fn a_takeout_is_read_in_its_own_language() {
    let dir = takeout_with(&[
        "Archivés,Envoyé",
        "Messages archivés,Ouvert,Impôts",
        "Boîte de réception,Favoris,Non lus,Catégorie\u{a0}: Forums",
        "Ouvert,Important,Concept",
    ]);
    let wanted =
        ["Sent (\\Seen)", "Imp&APQ-ts (\\Seen Imp&APQ-ts)", "INBOX (\\Flagged)", "Concept (\\Seen Concept)"];
    assert_begin(&placed(dir.path()), &wanted);

    let files = survey(dir.path()).unwrap();
    let notes = files.notes();
    assert!(
        notes[0].contains("Filtres.json") && notes[1].ends_with(": `Concept` (1), `Impôts` (1)"),
        "{notes:?}"
    );
    assert!(!files.needs_label_rules());
}

#[test]
fn an_unknown_language_swallows_no_folder() {
    let dir = takeout_with(&["Arkistoitu,Verot", "Koulu,Arkistoitu"]);
    assert_begin(
        &placed(dir.path()),
        &["Verot (\\Seen Arkistoitu Verot)", "Koulu (\\Seen Koulu Arkistoitu)"],
    );
    let files = survey(dir.path()).unwrap();
    assert!(files.needs_label_rules());
    assert!(files.notes()[1].ends_with(": `Arkistoitu` (2), `Koulu` (1), `Verot` (1)"));
}

#[test]
fn a_person_can_say_what_the_labels_of_a_takeout_mean() {
    let dir = takeout_with(&["Postilaatikko,Lukematon,Luokka: Foorumit", "Lähetetyt,Tähti,Verot"]);
    let with = |rules: &str| {
        let rules = rules.split(' ').map(|rule| rule.parse::<LabelRule>().unwrap()).collect();
        survey(dir.path()).unwrap().with_label_rules(rules)
    };

    let files =
        with("postilaatikko=inbox Lukematon=unread Luokka*=ignore Lähetetyt=sent Tähti=starred").unwrap();
    let actual = Vec::from_iter(entries(&files, &files.files[0]).map(|entry| match entry {
        FileEntry::Message(_, message) => format!("{} {}", message.folder, message.arguments()),
        other => panic!("{other:?}"),
    }));
    assert_begin(&actual, &["INBOX ()", "Sent (\\Flagged \\Seen Verot)"]);
    assert!(!files.needs_label_rules());

    assert!(matches!(with("Posti=inbox"), Err(LabelError::Unused(_))));
    for wrong in ["Verot", "Verot=", "Verot=taxes"] {
        assert!(wrong.parse::<LabelRule>().is_err(), "{wrong}");
    }
}

#[test]
fn a_content_length_counts_only_if_it_ends_where_a_message_can() {
    let from = "From a@b Mon Mar  1 10:00:00 2021\n";
    let body = format!(">From me\n\n{from}Subject: enclosed\n\nthe end\n");
    let message = |length: usize| format!("Content-Length: {length}\n\n{body}");
    let whole = message(body.len());

    let actual = read(tree(&[("Inbox", format!("{from}{whole}\n{from}{whole}").as_str())]).path());
    let [
        FileEntry::Message(_, first),
        FileEntry::Message(place, last),
        FileEntry::Note(_),
        FileEntry::Note(_),
    ] = &actual[..]
    else {
        panic!("{actual:?}")
    };
    assert_eq!(first.bytes, whole.as_bytes());
    assert_eq!(last.bytes, whole.as_bytes());
    assert!(place.ends_with("line 11"), "{place}");

    for wrong in [
        message(0),
        message(body.len() - 4),
        message(body.len() + 9),
        message(9000),
        format!("X-GM-THRID: 1\n{whole}"),
    ] {
        assert_eq!(texts(&format!("{from}{wrong}\n{from}Subject: last\n")).len(), 3, "{wrong}");
    }
}

#[test]
fn a_maildir_has_its_flags_and_dates_in_the_names() {
    let dir = tree(&[
        ("cur/1614592800.M1.host,S=12,W=14:2,RSb", "Subject: 1\n\n"),
        ("new/1614592801.M2.host,S=12,W=14", "Subject: 2\n\n"),
        ("tmp/1614592802.M3.host", "Subject: half"),
        ("dovecot-keywords", "0 old\n1 $Work\n"),
        ("dovecot-uidlist", "3 V1 N3"),
        (".Sent Items.&AMk-t&AOk-/cur/1614592803.M4.host;2,F", "Subject: 4\n\n"),
    ]);
    assert_eq!(
        placed(dir.path()),
        [
            "INBOX (\\Answered \\Seen $Work) \"01-Mar-2021 10:00:00 +0000\"",
            "INBOX () \"01-Mar-2021 10:00:01 +0000\"",
            "Sent/&AMk-t&AOk- (\\Flagged) \"01-Mar-2021 10:00:03 +0000\"",
        ]
    );
}

#[test]
fn single_messages_go_to_the_folder_that_they_are_in() {
    let message = "\u{feff}Date: 1 Mar 2021 10:00 GMT\r\n\r\nhello\r\n";
    let dir = tree(&[("Letters/a.EML", message), ("Letters/2020/b.eml", message)]);
    let wanted =
        ["2020", "Letters"].map(|folder| format!("{folder} (\\Seen) \"01-Mar-2021 10:00:00 +0000\""));
    assert_eq!(placed(&dir.path().join("Letters")), wanted);
}

#[test]
fn what_is_no_mail_is_refused_with_what_to_do() {
    let dir =
        tree(&[("a.zip", "PK\x03\x04"), ("a.pst", "!BDN"), ("mac", "From a\rb: c\r"), ("empty/Inbox", "")]);
    for (name, expected) in [
        ("a.zip", "a.zip: it is an archive: unpack it first"),
        ("a.pst", "readpst"),
        ("mac", "CR alone"),
        ("empty", "there is no mail in"),
        ("missing", "can't read"),
    ] {
        let refusal = survey(&dir.path().join(name)).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn only_what_is_a_message_is_imported_wherever_it_lies() {
    let messages = [
        "Subject: a draft",
        "from: a@b\nsubject: in lower case\n",
        "X-Spam: no,\n really\nFrom : a@b\nbroken line\n\nnul \0 here\n",
        ">From a@b Mon Mar  1 10:00:00 2021\nReceived: by c\n\n",
    ];
    let others = [
        "",
        "\0\0\0\0",
        "UNHEARD-OF\x01\x02: \x03\nSubject: a\n",
        "%PDF-1.7\nDate: today\n",
        "from: a\nto: b\nsubject: c\n",
        "Note: buy milk\nDate: tomorrow\n\nx\n",
        "name: value\nother: value\n\nSubject: in the body\n",
        "Subject: \0\x01",
        "2 M1e C5f8d\n\x01\x02N 0000\nSubject: in dbox\n",
    ];

    for name in ["cur/1614592800.M1.host:2,S", "one.eml", "loose"] {
        for (text, is_message) in
            messages.map(|it| (it, true)).into_iter().chain(others.map(|it| (it, false)))
        {
            let dir = tree(&[(name, text), ("other.eml", "Subject: other\n")]);
            let count = read(dir.path()).iter().filter(|it| matches!(it, FileEntry::Message(..))).count();
            assert_eq!(count, 1 + usize::from(is_message), "{name}: {text:?}");
        }
    }

    let from = "From a@b Mon Mar  1 10:00:00 2021\n";
    let mbox = format!("{from}\x01\x02\n\n{from}Subject: 2\n\n\n{from}>{from}Subject: 3\n");
    let actual = placed(tree(&[("Inbox", mbox.as_str())]).path());
    assert_begin(&actual, &["/Inbox, line 1: what follows is no message", "INBOX (", "INBOX ("]);
}
