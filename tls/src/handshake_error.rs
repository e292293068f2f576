//! Why a handshake with a server has failed, in plain language. The messages of rustls quote the names of its types.

use crate::Distrust;
use rustls::Error;
use std::io;

/// Rewords an error of TLS, and leaves any other as it is.
pub fn plain_handshake_error(error: io::Error) -> io::Error {
    let text = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(refusal @ Error::InvalidCertificate(_)) => format!("its certificate {}", Distrust::of(refusal)),
        Some(Error::InvalidMessage(_)) => "it does not speak TLS on this port".to_owned(),
        Some(Error::PeerIncompatible(_)) => "it offers no kind of TLS that is still safe".to_owned(),
        Some(Error::AlertReceived(_)) => {
            "it refuses the TLS handshake, perhaps because its TLS is too old".to_owned()
        }
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{CertificateError, InvalidMessage};

    #[test]
    fn only_an_error_of_tls_is_reworded() {
        let of_tls = |error: Error| io::Error::new(io::ErrorKind::InvalidData, error);
        for (error, text) in [
            (
                of_tls(CertificateError::UnknownIssuer.into()),
                "its certificate is not signed by a known authority",
            ),
            (of_tls(InvalidMessage::InvalidContentType.into()), "it does not speak TLS on this port"),
            (io::Error::other("no route"), "no route"),
        ] {
            assert_eq!(plain_handshake_error(error).to_string(), text);
        }
    }
}
