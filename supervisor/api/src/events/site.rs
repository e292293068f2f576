//! The sentences for events about sites, their names and their certificates.

use super::Wording;
use thermidor_model::event::SiteEvent;

pub(super) fn wording(event: &SiteEvent) -> Wording {
    match event {
        SiteEvent::CertificateObtained { site } => Wording::new(format!("{site} has a new certificate")),
        SiteEvent::OwnCertificateReplaced { host } => Wording::new(format!(
            "{host} has a new certificate: mail programs ask whether to trust it, unless their device has the home's \
             present root certificate"
        ))
        .advise("`thermidor web` shows how to install that"),
        SiteEvent::RecordLeft { name } => Wording::new(format!(
            "the DNS record of {name} stays, because the home has no provider for it any more"
        ))
        .advise("remove it yourself"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_has_its_line() {
        let name = || "a.example".to_owned();
        for (event, line) in [
            (SiteEvent::CertificateObtained { site: name() }, "a.example has a new certificate"),
            (
                SiteEvent::OwnCertificateReplaced { host: name() },
                "a.example has a new certificate: mail programs ask whether to trust it, unless their device has the \
                 home's present root certificate; `thermidor web` shows how to install that",
            ),
            (
                SiteEvent::RecordLeft { name: name() },
                "the DNS record of a.example stays, because the home has no provider for it any more; remove it yourself",
            ),
        ] {
            assert_eq!(wording(&event).to_string(), line);
        }
    }
}
