//! An export of mail. The parts of an input are an mbox, Thunderbird's index of it, a name in a Maildir, and its keywords.

#![no_main]

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use thermidor_fuzz::{file, literals, parts, seed};
use thermidor_mail_import::files::{count_messages, survey};

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    let (export, parts) = (tempfile::tempdir().unwrap(), parts(input));
    for (name, content) in ["INBOX", "INBOX.msf"].into_iter().zip(&parts) {
        fs::write(export.path().join(name), content).unwrap();
    }
    if let [_, _, name, keywords, ..] = parts[..] {
        let folder = export.path().join(file_name(b".a", name));
        fs::create_dir_all(folder.join("cur")).unwrap();
        fs::write(folder.join("cur").join(file_name(b"1", name)), parts[0]).unwrap();
        fs::write(folder.join("dovecot-keywords"), keywords).unwrap();
    }
    if let Ok(files) = survey(export.path()) {
        count_messages(&files);
    }
});

/// A name that stays within its folder.
fn file_name(start: &[u8], rest: &[u8]) -> OsString {
    OsString::from_vec(
        start.iter().chain(rest).copied().filter(|byte| !b"/\0".contains(byte)).take(255).collect(),
    )
}

fn seeds() {
    let source = "services/mail_import/src/files";
    for name in ["INBOX", "Wer079e8361"] {
        seed(&["", ".msf"].map(|end| file(&format!("{source}/thunderbird/{name}{end}"))));
    }
    let separator = "From a@example.org Mon Mar  1 10:00:00 2021\n";
    for text in literals(&format!("{source}/tests.rs")) {
        seed(&[format!("{separator}X-Gmail-Labels: {text}\n\n{separator}{text}")]);
        seed(&[text]);
    }
    seed(&[format!("{separator}Content-Length: {}\n\n{separator}\n{separator}", separator.len())]);
    seed(&["Subject: a\n\n", "", "614592800.&AOk-.b,S=12:2,FSa", "0 $Work\n"]);
}
