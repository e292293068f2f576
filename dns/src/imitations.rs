//! The library's own clients for Infomaniak and netcup, against imitations of these providers. A client's address
//! can't be changed, so each test runs again in a process whose HTTPS proxy is the imitation. That proxy passes
//! nothing on.

use crate::fixtures::{Knot, answer_http};
use crate::{Kind, Writer};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

const ZONE: &str = "example.org";
const IS_CLIENT: &str = "THERMIDOR_TEST_IS_CLIENT";

/// Imitates a provider: it gets the records in the provider's own form and a request's path and body, and returns the
/// response.
type Provider = fn(&mut Vec<Value>, &str, &str) -> Value;

fn with_new_id(mut record: Value, records: &[Value], id_of: fn(u64) -> Value) -> Value {
    let is_free = |id: &Value| records.iter().all(|other| other["id"] != *id);
    record["id"] = (1..).map(id_of).find(is_free).unwrap();
    record
}

/// Infomaniak lists the zone's own name as `.`, and the priority of an MX record within its target.
fn infomaniak(records: &mut Vec<Value>, path: &str, body: &str) -> Value {
    if let Ok(id) = path.rsplit('/').next().unwrap().parse::<u64>() {
        records.retain(|record| record["id"] != id);
    } else if body.is_empty() {
        return json!({ "result": "success", "data": records });
    } else {
        let mut record = with_new_id(serde_json::from_str(body).unwrap(), records, |id| json!(id));
        if record["source"] == "" {
            record["source"] = json!(".");
        }
        records.push(record);
    }
    json!({ "result": "success", "data": true })
}

/// netcup lists all four fields of an SRV record as the destination, and knows no TTL of a record.
fn netcup(records: &mut Vec<Value>, _: &str, body: &str) -> Value {
    let request: Value = serde_json::from_str(body).unwrap();
    for record in request["param"]["dnsrecordset"]["dnsrecords"].as_array().into_iter().flatten() {
        if record["deleterecord"] == true {
            records.retain(|other| other["id"] != record["id"]);
        } else {
            let mut record = with_new_id(record.clone(), records, |id| json!(id.to_string()));
            if record["type"] != "MX" {
                record["priority"] = json!("0");
            }
            records.push(record);
        }
    }

    let data = json!({ "apisessionid": "session", "dnsrecords": records });
    json!({ "status": "success", "statuscode": 2000, "responsedata": data })
}

/// Runs the test of this name as the provider's client. Returns the records that the provider has afterwards.
async fn serve_client(test: &str, host: &str, provider: Provider, records: Vec<Value>) -> Vec<Value> {
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    let roots = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&roots, made.cert.pem()).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let config =
        rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let records = Mutex::new(records);
    let page = |path: &str, body: &str| Some(provider(&mut records.lock().unwrap(), path, body).to_string());
    let proxy = async {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            while stream.read_line(&mut String::new()).await.unwrap() > 2 {}
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            answer_http(acceptor.accept(stream).await.unwrap(), &page).await;
        }
    };

    let mut client = tokio::process::Command::new(std::env::current_exe().unwrap());
    client.args(["--exact", &format!("imitations::{test}")]).env_clear().env(IS_CLIENT, "1");
    client.env("HTTPS_PROXY", format!("http://{}", listener.local_addr().unwrap()));
    client.env("SSL_CERT_FILE", roots.path()).kill_on_drop(true);
    tokio::select! {
        ended = client.output() => {
            let output = String::from_utf8(ended.unwrap().stdout).unwrap();
            assert!(output.contains("ok. 1 passed"), "{output}");
        }
        () = proxy => {}
    }
    records.lock().unwrap().clone()
}

async fn writer(provider: &str, keys: &[&str], knot: &Knot) -> Writer {
    let keys = keys.iter().map(|name| (name.to_string(), "12345".to_owned())).collect();
    Writer::new(provider, &keys, &knot.resolver()).await.unwrap()
}

fn column<'a>(records: &'a [Value], field: &str) -> Vec<&'a str> {
    records.iter().map(|record| record[field].as_str().unwrap()).collect()
}

#[tokio::test]
async fn infomaniak_follows_the_address_and_its_apex_is_left_alone() {
    if std::env::var_os(IS_CLIENT).is_none() {
        let records = vec![
            json!({ "id": 1, "source": ".", "type": "MX", "target": "10 mail.example.org" }),
            json!({ "id": 2, "source": "mail", "type": "A", "target": "203.0.113.7" }),
        ];
        let test = "infomaniak_follows_the_address_and_its_apex_is_left_alone";
        let records = serve_client(test, "api.infomaniak.com", infomaniak, records).await;
        return assert_eq!(column(&records, "target"), ["10 mail.example.org", "203.0.113.8"]);
    }

    let knot = Knot::start(&[(ZONE, "@ MX 10 mail\nmail A 203.0.113.7")]).await;
    let writer = writer("infomaniak", &["token"], &knot).await;
    writer.ensure_lists(ZONE, &knot.resolver()).await.unwrap();
    assert_eq!(writer.values(ZONE, ZONE, Kind::MX).await.unwrap(), ["10 mail.example.org"]);

    let host = (ZONE, "mail.example.org", Kind::A);
    writer.change(host, 300, &["203.0.113.8".into()], &["203.0.113.7".into()]).await.unwrap();

    let refused = writer.change((ZONE, ZONE, Kind::MX), 300, &["20 alpes.example.net".into()], &[]).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("by hand"), "{refused}");
}

#[tokio::test]
async fn netcup_takes_an_srv_record_and_it_is_read_whole() {
    if std::env::var_os(IS_CLIENT).is_none() {
        let old = json!({
            "id": "1", "hostname": "_imaps._tcp", "type": "SRV", "priority": "0", "destination": "0 1 993 old.example.net",
        });
        let test = "netcup_takes_an_srv_record_and_it_is_read_whole";
        let records = serve_client(test, "ccp.netcup.net", netcup, vec![old]).await;
        return assert_eq!(column(&records, "destination"), ["0 1 993 mail.example.org."]);
    }

    let knot =
        Knot::start(&[(ZONE, "_imaps._tcp SRV 0 1 993 old.example.net.\nmail 86400 A 203.0.113.7")]).await;
    let writer = writer("netcup", &["customer", "key", "password"], &knot).await;
    let name = "_imaps._tcp.example.org";
    let old = writer.values(ZONE, name, Kind::SRV).await.unwrap();
    assert_eq!(old, ["0 1 993 old.example.net"]);

    // The name server is not updated, so the second change finds the zone as netcup publishes it for some minutes.
    for _ in 0..2 {
        writer
            .change((ZONE, name, Kind::SRV), 3600, &["0 1 993 mail.example.org".into()], &old)
            .await
            .unwrap();
    }

    let refused = writer.limit_ttl((ZONE, "mail.example.org", Kind::A), 300, 3600).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("netcup publishes it with a TTL of 86400 s"), "{refused}");
}
