//! Records written to a real name server, and to a provider's HTTP interface.

use crate::fixtures::{Knot, TSIG_SECRET, web_server};
use crate::{DnsError, Kind, Writer};

const ZONE: &str = "example.org";

async fn writer(knot: &Knot, provider: &str, keys: &[(&str, &str)]) -> Result<Writer, DnsError> {
    let keys = keys.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    Writer::new(provider, &keys, &knot.resolver()).await
}

async fn signing(knot: &Knot, secret: &str) -> Result<Writer, DnsError> {
    let server = format!("ns.example.org:{}", knot.server.port());
    writer(knot, "rfc2136", &[("server", &server), ("key_name", "thermidor"), ("key", secret)]).await
}

#[tokio::test]
async fn knot_takes_each_kind_of_record_and_keeps_what_is_not_named() {
    let records = "@ TXT \"site-verification=1\"\n@ TXT \"v=spf1 \" \"include:old.example.net ~all\"\n\
                   @ MX 1 MX.old.example.net.\nnull MX 0 .\nautoconfig CNAME old.example.net.\n\
                   mail CAA 0 iodef \"mailto:marie@example.org\"";
    let knot = Knot::start(&[(ZONE, records)]).await;
    let writer = signing(&knot, TSIG_SECRET).await.unwrap();

    let key = format!("v=DKIM1; k=rsa; p={}", "A".repeat(700));
    let spf =
        ["v=spf1 include:old.example.net ~all", "v=spf1 a:mail.example.org include:old.example.net ~all"];
    let host = "mail.example.org";
    // Each row has the name, its type, what is added, what is removed, and what else stays.
    let changes = [
        (host, Kind::A, Some("192.0.2.1"), None, None),
        (host, Kind::A, Some("192.0.2.2"), Some("192.0.2.1"), None),
        (host, Kind::AAAA, Some("2001:db8::1"), None, None),
        (
            host,
            Kind::CAA,
            Some("0 issue \"letsencrypt.org\""),
            None,
            Some("0 iodef \"mailto:marie@example.org\""),
        ),
        (
            host,
            Kind::CAA,
            Some("0 issue \"letsencrypt.org;accounturi=https://ca.example/acct/1\""),
            Some("0 issue \"letsencrypt.org\""),
            Some("0 iodef \"mailto:marie@example.org\""),
        ),
        (ZONE, Kind::TXT, Some(spf[1]), Some(spf[0]), Some("site-verification=1")),
        (ZONE, Kind::MX, Some("10 mail.example.org"), Some("1 mx.old.example.net"), None),
        ("null.example.org", Kind::MX, Some("10 mail.example.org"), Some("0 ."), None),
        ("autoconfig.example.org", Kind::CNAME, Some(host), Some("old.example.net"), None),
        ("_imaps._tcp.example.org", Kind::SRV, Some("0 1 993 mail.example.org"), None, None),
        ("a._domainkey.example.org", Kind::TXT, Some(&key), None, None),
        ("a._domainkey.example.org", Kind::TXT, None, Some(&key), None),
    ];

    for (name, kind, add, remove, stays) in changes {
        let added: Vec<_> = add.into_iter().map(String::from).collect();
        let removed: Vec<_> = remove.into_iter().map(String::from).collect();
        let expected: Vec<&str> = stays.into_iter().chain(add).collect();
        for _ in 0..2 {
            writer.change((ZONE, name, kind), 300, &added, &removed).await.unwrap();
            assert_eq!(knot.resolver().values(name, kind).await.unwrap(), expected, "{name} {kind}");
            assert_eq!(writer.values(ZONE, name, kind).await.unwrap(), expected, "{name} {kind}");
        }
    }
}

#[tokio::test]
async fn a_wrong_key_changes_nothing_and_is_told() {
    let knot = Knot::start(&[(ZONE, "mail A 192.0.2.1")]).await;
    let place = (ZONE, "mail.example.org", Kind::A);
    let old = ["192.0.2.1".to_owned()];
    let writer = signing(&knot, "d3Jvbmc=").await.unwrap();
    let failure = writer.change(place, 300, &["192.0.2.2".into()], &old).await.unwrap_err().to_string();
    assert!(failure.starts_with("rfc2136 refuses the login"), "{failure}");
    assert_eq!(knot.resolver().values(place.1, Kind::A).await.unwrap(), old);

    let failure = signing(&knot, "hmac-sha256:thermidor:abc").await.err().unwrap();
    assert_eq!(failure.to_string(), "`key` must be the TSIG secret alone, in Base64");
}

#[tokio::test]
async fn a_providers_answer_is_read_and_its_errors_show_no_secret() {
    let knot = Knot::start(&[(ZONE, "")]).await;
    let port = web_server(|path, _| {
        let set = r#"{"name":"example.org.","type":"MX","ttl":60,"records":[{"content":"5 MX.example.net.","disabled":false}]}"#;
        Some(if path.contains("=MX") { format!(r#"{{"rrsets":[{set}]}}"#) } else { "bad token sesame".into() })
    })
    .await;
    let url = format!("http://127.0.0.1:{port}");
    let writer = writer(&knot, "powerdns", &[("url", &url), ("token", "sesame\n")]).await.unwrap();

    assert_eq!(writer.values(ZONE, ZONE, Kind::MX).await.unwrap(), ["5 mx.example.net"]);
    let failure = writer.values(ZONE, ZONE, Kind::TXT).await.unwrap_err().to_string();
    assert!(failure.contains("bad token ***") && !failure.contains("sesame"), "{failure}");
}

#[tokio::test]
async fn a_provider_that_lists_none_of_the_public_mx_records_is_not_believed() {
    let knot = Knot::start(&[(ZONE, "@ MX 1 mx.example.com."), ("example.net", "")]).await;
    let url = format!("http://127.0.0.1:{}", web_server(|_, _| Some(r#"{"rrsets":[]}"#.into())).await);
    let writer = writer(&knot, "powerdns", &[("url", &url), ("token", "sesame")]).await.unwrap();
    writer.ensure_lists("example.net", &knot.resolver()).await.unwrap();
    let failure = writer.ensure_lists(ZONE, &knot.resolver()).await.unwrap_err().to_string();
    assert!(failure.starts_with("powerdns lists no MX record of example.org"), "{failure}");
}

#[tokio::test]
async fn a_change_that_is_accepted_but_not_kept_is_a_failure() {
    let knot = Knot::start(&[(ZONE, "")]).await;
    let set = r#"{"name":"mail.example.org.","type":"A","ttl":60,"records":[{"content":"192.0.2.1","disabled":false}]}"#;
    let port = web_server(move |_, _| Some(format!(r#"{{"rrsets":[{set}]}}"#))).await;
    let url = format!("http://127.0.0.1:{port}");
    let writer = writer(&knot, "powerdns", &[("url", &url), ("token", "sesame")]).await.unwrap();

    let changed = writer.change((ZONE, "mail.example.org", Kind::A), 300, &["192.0.2.2".into()], &[]).await;
    assert_eq!(
        changed.unwrap_err().to_string(),
        "powerdns has accepted the change, but then lists `192.0.2.1`"
    );
}

#[tokio::test]
async fn an_alias_counts_as_removed_although_a_wildcard_has_the_same_target() {
    let knot = Knot::start(&[(ZONE, "* CNAME old.example.net.\nmail CNAME old.example.net.")]).await;
    let writer = signing(&knot, TSIG_SECRET).await.unwrap();
    let host = "mail.example.org";
    writer.change((ZONE, host, Kind::CNAME), 3600, &[], &["old.example.net".into()]).await.unwrap();
    writer.change((ZONE, host, Kind::A), 300, &["192.0.2.1".into()], &[]).await.unwrap();
    assert_eq!(knot.resolver().values(host, Kind::A).await.unwrap(), ["192.0.2.1"]);
}

#[tokio::test]
async fn a_long_ttl_that_cannot_be_lowered_is_a_failure() {
    let knot = Knot::start(&[(ZONE, "mail 86400 A 192.0.2.1\nwww CNAME mail")]).await;
    let writer = signing(&knot, TSIG_SECRET).await.unwrap();
    let host = (ZONE, "mail.example.org", Kind::A);

    let failure = writer.limit_ttl(host, 300, 3600).await.unwrap_err().to_string();
    assert!(failure.starts_with("rfc2136 publishes it with a TTL of 86400 s"), "{failure}");
    // An alias is not followed.
    writer.limit_ttl((ZONE, "www.example.org", Kind::A), 300, 3600).await.unwrap();

    writer.change(host, 300, &["192.0.2.2".into()], &["192.0.2.1".into()]).await.unwrap();
    writer.limit_ttl(host, 300, 3600).await.unwrap();
}

/// Gandi, Hostinger and PowerDNS keep the TTL of a set to which a value is added.
#[tokio::test]
async fn a_set_is_replaced_to_lower_its_ttl() {
    let knot = Knot::start(&[(ZONE, "mail 10800 A 192.0.2.1")]).await;
    let (sender, mut bodies) = tokio::sync::mpsc::unbounded_channel();
    let port = web_server(move |_, body| {
        if !body.is_empty() {
            sender.send(body.to_owned()).unwrap();
        }
        let set = r#"{"name":"mail.example.org.","type":"A","ttl":10800,"records":[{"content":"192.0.2.1","disabled":false}]}"#;
        Some(format!(r#"{{"rrsets":[{set}]}}"#))
    })
    .await;
    let url = format!("http://127.0.0.1:{port}");
    let writer = writer(&knot, "powerdns", &[("url", &url), ("token", "sesame")]).await.unwrap();
    let host = (ZONE, "mail.example.org", Kind::A);

    // The provider passes what it is sent on to its name server.
    let publish = async {
        let sent: serde_json::Value = serde_json::from_str(&bodies.recv().await.unwrap()).unwrap();
        let set = &sent["rrsets"][0];
        let ttl_s = u32::try_from(set["ttl"].as_u64().unwrap()).unwrap();
        let values = [set["records"][0]["content"].as_str().unwrap().to_owned()];
        let server = signing(&knot, TSIG_SECRET).await.unwrap();
        server.change(host, ttl_s, &[], &["192.0.2.1".into()]).await.unwrap();
        server.change(host, ttl_s, &values, &[]).await.unwrap();
    };

    let both = async { tokio::join!(writer.limit_ttl(host, 300, 3600), publish) };
    let (limited, ()) = tokio::time::timeout(std::time::Duration::from_secs(60), both).await.unwrap();
    limited.unwrap();
    assert_eq!(knot.resolver().ttl_s(host.1, Kind::A).await.unwrap(), Some(300));
    assert_eq!(knot.resolver().values(host.1, Kind::A).await.unwrap(), ["192.0.2.1"]);
}
