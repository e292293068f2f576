//! What to do when the old provider does not let an import in.

use super::logins::LoginError;
use thermidor_mail_import::ImportError;

/// The domains of Microsoft's IMAP servers, which take only OAuth.
const MICROSOFT_DOMAINS: [&str; 4] = ["outlook.com", "office365.com", "hotmail.com", "live.com"];

/// Advice for the providers that need an app password, by the domains of their IMAP servers.
const APP_PASSWORD_ADVICE: [(&[&str], &str); 4] = [
    (
        &["gmail.com", "googlemail.com"],
        "Gmail takes only an app password: turn on 2-Step Verification, make one at \
         https://myaccount.google.com/apppasswords, and enter it here. If that page offers none, export Mail at \
         https://takeout.google.com, unpack it, and give its folder to `--from`",
    ),
    (
        &["me.com", "icloud.com"],
        "iCloud takes only an app password: make one at https://account.apple.com, under Sign-In and Security, \
         App-Specific Passwords, and enter it here",
    ),
    (
        &["yahoo.com"],
        "Yahoo takes only an app password: make one at https://login.yahoo.com/account/security, and enter it here",
    ),
    (
        &["aol.com"],
        "AOL takes only an app password: make one at https://login.aol.com/account/security, and enter it here",
    ),
];

const GENERAL_ADVICE: &str = "check the password, and that IMAP is turned on in the provider's settings; with two-factor login, \
                      make an app password there and enter that";
const USER_ADVICE: &str = "The name for logging in, usually the old address, goes in `--user`";

/// Returns the hint for a login at `host` that has failed.
pub fn after_failed_login(host: &str, account: &str, error: &LoginError) -> String {
    let is_at = |domains: &[&str]| {
        domains.iter().any(|domain| host == *domain || host.ends_with(&format!(".{domain}")))
    };
    let known = APP_PASSWORD_ADVICE.iter().find(|(domains, _)| is_at(domains)).map(|(_, advice)| *advice);
    let only_oauth = || {
        format!(
            "{host} takes only OAuth, which the import lacks; an app password does not help. Add the old account to \
             Thunderbird, have it download all folders (File, Offline, Download/Sync Now), and close it. Copy the \
             account's folder below `ImapMail` in its profile to this machine, and run \
             `thermidor mail import {account} --from FOLDER`. Have the provider forward what arrives later"
        )
    };

    match error {
        LoginError::OnlyOauth(_) => only_oauth(),
        LoginError::Imap(ImportError::Refused(_)) if is_at(&MICROSOFT_DOMAINS) => only_oauth(),
        LoginError::Imap(ImportError::Refused(_)) => {
            format!("{}. {USER_ADVICE}", known.unwrap_or(GENERAL_ADVICE))
        }
        LoginError::Imap(ImportError::Later(_)) => match known {
            Some(advice) => format!("try again later. {advice}"),
            None => "try again later".into(),
        },
        LoginError::Imap(ImportError::Broken(_)) => {
            "check the name of the provider's IMAP server; another port is `--from HOST:PORT`".into()
        }
        LoginError::Untrusted { .. } => {
            "on the server, `openssl x509 -noout -fingerprint -sha256 -in FILE` shows the right one".into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_what_this_provider_takes() {
        let refusal = || ImportError::Refused("NO LOGIN failed.".into());
        for (host, error, words) in [
            ("imap.gmail.com", refusal().into(), "myaccount.google.com/apppasswords"),
            ("imap.mail.me.com", refusal().into(), "App-Specific Passwords"),
            ("export.imap.mail.yahoo.com", refusal().into(), "login.yahoo.com"),
            ("outlook.office365.com", refusal().into(), "`thermidor mail import marie --from FOLDER`"),
            ("imap.example.net", LoginError::OnlyOauth(refusal()), "only OAuth"),
            ("imap.home.com", refusal().into(), "check the password"),
        ] {
            let advice = after_failed_login(host, "marie", &error);
            assert!(advice.contains(words), "{host}: {advice}");
        }
        let unreached =
            after_failed_login("imap.gmail.com", "marie", &ImportError::Broken("no answer".into()).into());
        assert!(unreached.starts_with("check the name"), "{unreached}");
    }
}
