//! schemathesis tries the HTTP API of a real home with what its OpenAPI document allows, and with what it forbids.

use std::process::Command;
use thermidor_lab::command::output;
use thermidor_tests::homes::page::{PORT, page_command};
use thermidor_tests::homes::three_radiators::RecordHome;

/// These routes get names that exist. A followed log, like the stream, has no end.
const SETTINGS: &str = r#"
[[operations]]
include-path-regex = "/history/|/target$"
parameters = { "path.name" = "salon" }

[[operations]]
include-path-regex = "/(explanation|logs|move|start)$"
parameters = { "path.name" = "record", "query.follow" = "false" }
"#;

const CHECKS: &str =
    "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance";

#[test]
fn schemathesis_finds_no_server_error_and_no_answer_that_differs_from_the_document() {
    let program =
        output(&mut Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/schemathesis"))).unwrap();
    let RecordHome { home, .. } = RecordHome::form("openapi").unwrap();
    let created = page_command(&home, &["token", "schemathesis", "--role", "admin"]).unwrap();

    let settings = home.lab.dir().join("schemathesis.toml");
    std::fs::write(&settings, SETTINGS).unwrap();
    let document =
        format!("https://{}:{PORT}/api/v1/openapi.json", home.lab.radiator("bureau").unwrap().address());

    let mut run = home.lab.client("env");
    run.arg("-C")
        .arg(home.lab.dir())
        .args(["no_proxy=*", program.trim(), "--config-file"])
        .arg(settings)
        .args(["run", &document]);
    run.args(["-H", &format!("Authorization: Bearer {}", created["token"].as_str().unwrap())]);
    run.args([
        "--tls-verify",
        "false",
        "--checks",
        CHECKS,
        "--exclude-path",
        "/api/v1/stream",
        "--wait-for-schema",
        "30",
    ]);
    // The rate is below the page's limit, which would otherwise be all that is tested.
    run.args(["--phases", "coverage,fuzzing", "--max-examples", "10", "--seed", "1", "--rate-limit", "4/s"]);
    let done = run
        .args(["--request-timeout", "60", "--suppress-health-check", "all", "--no-color"])
        .output()
        .unwrap();

    let report = String::from_utf8_lossy(&done.stdout);
    println!("{report}{}", String::from_utf8_lossy(&done.stderr));
    assert!(done.status.success() && report.contains("Tested: 20"));
    home.lab.ensure_no_panic().unwrap();
}
