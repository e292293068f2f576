//! Certificates, keys and sealed secrets.

use super::*;

fn home() -> HomeName {
    HomeName::new("maison").unwrap()
}

#[test]
fn a_secret_can_be_decrypted_only_with_its_name_and_key() {
    let key = HomeKey::generate().unwrap();
    let sealed = key.seal("mail/marie", b"hunter2").unwrap();
    assert_eq!(key.open("mail/marie", &sealed).unwrap().as_slice(), b"hunter2");
    assert!(key.open("mail/paul", &sealed).is_err());
    assert!(HomeKey::generate().unwrap().open("mail/marie", &sealed).is_err());

    let mut damaged = sealed;
    damaged.bytes[0] ^= 1;
    assert!(key.open("mail/marie", &damaged).is_err());
}

#[test]
fn a_certificate_names_its_member_regardless_of_the_request() {
    let authority = Authority::generate(&home()).unwrap();
    let again = Authority::load(authority.pem(), authority.key_pem()).unwrap();
    let request = MemberKey::generate().unwrap().request().unwrap();
    let pem = again.issue_for(&request, &home(), 7, 3).unwrap();

    let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    assert_eq!(peer_of(&der), Some((7, 3)));
    let own = CertificateDer::from_pem_slice(authority.pem().as_bytes()).unwrap();
    assert_eq!(peer_of(&own), None);

    assert!(again.issue_for("no request", &home(), 7, 3).is_err());
}

#[test]
fn an_identity_is_readable_only_by_its_owner() {
    use std::os::unix::fs::PermissionsExt;
    let data = tempfile::tempdir().unwrap();
    assert!(matches!(Identity::load(data.path()), Err(IdentityError::Missing(_))));

    let authority = Authority::generate(&home()).unwrap();
    let key = MemberKey::generate().unwrap();
    let parts = IdentityParts {
        own: LocalMember {
            node: 2,
            home: home(),
            role: Role::Radiator,
            advertise_ip: "127.0.0.1".parse().unwrap(),
            timing: Timing::default(),
            keys: 0,
        },
        certificate_pem: authority.issue(&key, &home(), 2, 1).unwrap(),
        authority_pem: authority.pem().to_string(),
        authority_key_pem: Some(authority.key_pem().to_string()),
        home_keys: [(0, HomeKey::generate().unwrap())].into(),
    };
    parts.store(&key.pem(), &identity_dir(data.path())).unwrap();

    let identity = Identity::load(data.path()).unwrap();
    assert_eq!((identity.node(), identity.generation), (2, 1));
    assert!(identity.authority().is_ok() && identity.home_key.is_some());
    assert!(identity.server_config(true).is_ok() && identity.client_config().is_ok());

    for file in std::fs::read_dir(identity_dir(data.path())).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

pub(crate) mod testing {
    use super::*;

    /// Returns a new certificate of member 1, with its key.
    pub(crate) fn own(authority: &Authority) -> Arc<CertifiedKey> {
        let key = MemberKey::generate().unwrap();
        let pem = authority.issue(&key, &home(), 1, 1).unwrap();
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let key = PrivatePkcs8KeyDer::from_pem_slice(key.pem().as_bytes()).unwrap();
        thermidor_tls::certified_key(vec![der], PrivateKeyDer::Pkcs8(key)).unwrap()
    }

    /// The hash by which the state knows the key of this certificate.
    pub(crate) fn key_hash(own: &CertifiedKey) -> String {
        crate::identity::certificate::key_of(&own.cert[0]).unwrap()
    }
}

#[test]
fn known_members_are_verified_by_key_and_new_ones_by_the_authority() {
    use rustls::pki_types::UnixTime;
    let old = Authority::generate(&home()).unwrap();
    let new = Authority::generate(&home()).unwrap();
    let marie = MemberKey::generate().unwrap();
    let thief = MemberKey::generate().unwrap();

    let shows = |authority: &Authority, key: &MemberKey, node| {
        let pem = authority.issue(key, &home(), node, 1).unwrap();
        CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    };
    let known = |authority: &Authority| TrustedKeys {
        authority_pem: authority.pem().to_string(),
        next_node: 4,
        members: [1, 2].into(),
        keys: [(1, MemberKey::generate().unwrap().hash()), (2, marie.hash())].into(),
    };
    let credentials = Credentials::new(testing::own(&old), known(&old)).unwrap();
    let check_certificate = |certificate: &CertificateDer<'_>, accept_former_members| {
        credentials.check_certificate(certificate, UnixTime::now(), accept_former_members).is_ok()
    };

    assert!(
        check_certificate(&shows(&old, &marie, 2), false)
            && check_certificate(&shows(&new, &marie, 2), false)
    );
    assert!(!check_certificate(&shows(&old, &thief, 2), true), "signed by the authority, but another key");

    // Member 3 has left: only the home's own port accepts it, to answer that it has.
    assert!(
        check_certificate(&shows(&old, &thief, 3), true)
            && !check_certificate(&shows(&old, &thief, 3), false)
    );
    assert!(check_certificate(&shows(&old, &thief, 4), false), "a newcomer as far as we know");

    credentials.set_trusted(known(&new)).unwrap();
    assert!(check_certificate(&shows(&old, &marie, 2), false), "its own key has not changed");
    for node in [1, 2, 3, 4, 99] {
        assert!(
            !check_certificate(&shows(&old, &thief, node), true),
            "{node}: the old authority's word is nothing"
        );
    }

    let newcomer = shows(&old, &marie, 5);
    assert!(!check_certificate(&newcomer, false));
    credentials.vouch(5, marie.hash());
    assert!(check_certificate(&newcomer, false) && !check_certificate(&shows(&old, &thief, 5), false));

    // Mail may still show such a certificate of an earlier release.
    let issuer = rcgen::Issuer::from_ca_cert_pem(new.pem(), rcgen::KeyPair::from_pem(new.key_pem()).unwrap());
    let service = rcgen::CertificateParams::new(["mail.example.org".to_owned()]).unwrap();
    let service = service.signed_by(&rcgen::KeyPair::generate().unwrap(), &issuer.unwrap()).unwrap();
    assert!(!check_certificate(service.der(), true), "a service's certificate names no member");
}

#[test]
fn an_authority_with_a_wrong_key_is_refused() {
    let one = Authority::generate(&home()).unwrap();
    let other = Authority::generate(&home()).unwrap();
    assert!(Authority::load(one.pem(), one.key_pem()).is_ok());
    assert!(Authority::load(one.pem(), other.key_pem()).is_err());
}
