//! `thermidor mail dns` and `thermidor mail check`.

use crate::console::output::{Format, Output, print, print_line, print_list};
use crate::console::question::confirmed;
use crate::every_day::checks::{print_obstacle, print_step};
use clap::Args;
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_api::mail::dns::{Check, CheckBefore, DnsReport, DnsRequest, Show, Write};
use thermidor_api::status::VERSION;
use thermidor_api::{CommandError, TypedRequest, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::ServiceName;
use thermidor_model::mail::Unseen;
use thermidor_model::mail::dns_plan::{PlannedRecord, RecordStanding};
use thermidor_model::mail::dns_records::RecordKind;
use thermidor_model::mail::findings::{ADDRESS_FINDING, CheckFinding, CheckVerdict};
use thermidor_model::spec::MailSpec;

const PARAGRAPH_WIDTH: usize = 100;

#[derive(Debug, Args)]
pub struct DnsArgs {
    /// Write the records at the provider that `dns:` names. What the old mail provider needs stays.
    #[arg(long)]
    write: bool,
    /// Also write the records that bring mail here instead of to the old provider.
    #[arg(long, requires = "write")]
    turn_mx: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(serde::Serialize)]
struct VersionedReport<'a> {
    version: u32,
    #[serde(flatten)]
    report: &'a DnsReport,
}

fn send_request<A: TypedRequest<Table = DnsRequest>>(
    paths: &Paths,
    service: &ServiceName,
    request: A,
) -> Result<A::Response, CommandError> {
    client::wait_for(paths, request::Mail { service: service.clone(), request })
}

/// Returns the records as they are, after writing them if that is asked for.
fn report(paths: &Paths, service: &ServiceName, write: Option<Write>) -> Result<DnsReport, CommandError> {
    match write {
        Some(write) => send_request(paths, service, write),
        None => send_request(paths, service, Show),
    }
}

pub fn dns(paths: &Paths, service: ServiceName, args: DnsArgs) -> Result<(), CommandError> {
    let write = args.write.then_some(Write { turn_mx: args.turn_mx });
    if args.output.format == Format::Table {
        return records(paths, &service, write);
    }

    let report = report(paths, &service, write)?;
    // The keys are printed in sorted order, which going through a JSON value gives them.
    print(&serde_json::json!(VersionedReport { version: VERSION, report: &report }), args.output.format)?;
    ensure_all_written(&report)
}

/// Shows the records, after writing them if that is asked for. On a terminal it then offers to turn the MX.
pub(super) fn records(
    paths: &Paths,
    service: &ServiceName,
    write: Option<Write>,
) -> Result<(), CommandError> {
    let may_ask = matches!(write, Some(Write { turn_mx: false }));
    let mut report = report(paths, service, write)?;
    print_line(&zone_file(&report));
    print_written(&report)?;

    let question = "Mail for an address without an account here would be returned, and the router must forward port 25.\n\
        Write the records that wait, so that mail comes here and no longer to the old provider?";
    if may_ask && has_waiting(&report) && confirmed(question)? {
        report = send_request(paths, service, Write { turn_mx: true })?;
        print_written(&report)?;
    }

    if has_waiting(&report) {
        print_obstacle(match report.provider {
            Some(_) => "when mail is to come here, run `thermidor mail dns --write --turn-mx`",
            None => "enter the records that wait only when mail is to come here",
        });
    }
    Ok(())
}

fn has_waiting(report: &DnsReport) -> bool {
    report.items.iter().any(|planned| planned.standing == RecordStanding::Waits)
}

fn print_written(report: &DnsReport) -> Result<(), CommandError> {
    report.written.iter().for_each(|what| print_step(&format!("wrote {what}")));
    ensure_all_written(report)
}

fn ensure_all_written(report: &DnsReport) -> Result<(), CommandError> {
    if report.failures.is_empty() {
        return Ok(());
    }
    Err(CommandError::new(format!("not all records are right: {}", report.failures.join("; ")))
        .with_hint("mend that at the provider or under `dns:`, then run `thermidor mail dns --write`"))
}

fn zone_line(name: &str, kind: RecordKind, value: &str) -> String {
    format!("{name}. {} IN {} {}", kind.ttl_s(), kind.as_str(), kind.in_zone_file(value))
}

/// Returns a record's lines. What must not be entered yet is a comment, so that the whole can be pasted.
fn zone_entry(planned: &PlannedRecord, is_reason_new: bool) -> String {
    let record = &planned.record;
    let reason = planned.reason.as_deref().unwrap_or_default();
    let (standing, mark) = match planned.standing {
        RecordStanding::Right => ("is there".into(), ""),
        RecordStanding::Missing => ("is missing".into(), ""),
        RecordStanding::Differs => ("differs".into(), ""),
        RecordStanding::Waits => (format!("waits: {reason}"), "; then: "),
        RecordStanding::ByHand => (format!("needs you: {reason}"), "; then: "),
        RecordStanding::Unknown if !is_reason_new => {
            ("could not be read either".into(), "; if there is none: ")
        }
        RecordStanding::Unknown => (format!("could not be read: {reason}"), "; if there is none: "),
    };

    let mut lines = vec![format!("; {} ({standing})", record.purpose.describe())];
    for edit in &planned.edits {
        lines.extend(
            edit.remove
                .iter()
                .map(|value| format!("; replaces: {}", zone_line(&record.name, edit.kind, value))),
        );
    }
    lines.extend(
        record.values.iter().map(|value| format!("{mark}{}", zone_line(&record.name, record.kind, value))),
    );
    lines.join("\n")
}

fn zone_file(report: &DnsReport) -> String {
    let shown =
        report.items.iter().filter(|planned| !planned.record.values.is_empty() || !planned.edits.is_empty());
    let mut reasons = BTreeSet::new();
    let mut entries: Vec<String> =
        shown.map(|planned| zone_entry(planned, reasons.insert(planned.reason.as_deref()))).collect();

    for address in &report.addresses {
        let IpAddr::V4(address) = address else { continue };
        let [a, b, c, d] = address.octets();
        entries.push(format!(
            "; the reverse name (only your internet provider can set it)\n; {d}.{c}.{b}.{a}.in-addr.arpa. IN PTR {}.",
            report.hostname
        ));
    }
    entries.join("\n\n")
}

pub fn check(paths: &Paths, service: ServiceName, format: Format) -> Result<(), CommandError> {
    let findings: Vec<CheckFinding> = send_request(paths, &service, Check)?;
    let problems = findings.iter().filter(|finding| finding.verdict == CheckVerdict::Problem).count();
    let is_blind = findings.iter().all(is_inconclusive);
    match format {
        Format::Table => paragraphs(&findings).iter().for_each(|text| print_line(text)),
        format => print_list(findings, format)?,
    }

    match problems {
        0 if is_blind => Err(CommandError::new("nothing could be checked")
            .with_hint("see that the home reaches the internet, and that its resolver answers")),
        0 => Ok(()),
        1 => Err(CommandError::new("1 check has found a problem")),
        _ => Err(CommandError::new(format!("{problems} checks have found a problem"))),
    }
}

/// Whether a finding proves nothing. The ticks for the address and for a relay may only repeat the settings.
fn is_inconclusive(finding: &CheckFinding) -> bool {
    finding.verdict == CheckVerdict::Unchecked || [ADDRESS_FINDING, "relay"].contains(&finding.key.as_str())
}

/// Checks the line and the domains for settings that are not applied yet, and shows the findings as steps.
pub(super) fn check_before(
    paths: &Paths,
    service: &ServiceName,
    settings: MailSpec,
) -> Result<Vec<CheckFinding>, CommandError> {
    let findings = send_request(paths, service, CheckBefore { settings: Box::new(settings) })?;
    show_as_steps(&findings);
    Ok(findings)
}

/// Shows all findings about a service as steps. A problem is no error.
pub(super) fn check_again(paths: &Paths, service: &ServiceName) -> Result<(), CommandError> {
    let findings = send_request(paths, service, Check)?;
    show_as_steps(&findings);
    Ok(())
}

fn show_as_steps(findings: &[CheckFinding]) {
    paragraphs(findings).iter().for_each(|text| eprintln!("{text}"));
}

/// Of the checks that failed for one reason, such as a dead resolver, the first is shown and the others are counted.
fn paragraphs(findings: &[CheckFinding]) -> Vec<String> {
    let mut groups: Vec<(&CheckFinding, usize)> = Vec::new();
    for finding in findings {
        let same = groups.iter_mut().find(|(first, _)| {
            shared_reason(first).is_some_and(|reason| Some(reason) == shared_reason(finding))
        });
        match same {
            Some((_, more)) => *more += 1,
            None => groups.push((finding, 0)),
        }
    }

    let shown = groups.into_iter().map(|(first, more)| match more {
        0 => paragraph(first),
        _ => format!("{}\n  ({more} more could not be checked for the same reason)", paragraph(first)),
    });
    shown.collect()
}

/// The finding about the address stands alone, because it has advice of its own.
fn shared_reason(finding: &CheckFinding) -> Option<&Unseen> {
    if finding.key == ADDRESS_FINDING { None } else { finding.unseen.as_ref() }
}

/// Formats a good finding as one line with a tick, and any other as a wrapped paragraph.
fn paragraph(finding: &CheckFinding) -> String {
    let mut text = match finding.verdict {
        CheckVerdict::Good => return format!("✓ {}", finding.text),
        CheckVerdict::Problem => String::from("!"),
        CheckVerdict::Unchecked => String::from("?"),
    };

    let mut width = 1;
    for word in finding.text.split(' ') {
        if width + 1 + word.len() > PARAGRAPH_WIDTH && width > 1 {
            text.push_str("\n ");
            width = 1;
        }
        text.extend([" ", word]);
        width += 1 + word.len();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_waits_is_a_comment_and_says_what_it_replaces() {
        let report = json!({
            "provider": null, "hostname": "mail.example.org", "addresses": ["192.0.2.1"], "written": [], "failures": [],
            "items": [
                { "purpose": "address", "name": "mail.example.org", "type": "A", "values": ["192.0.2.1"],
                  "standing": "right", "edits": [] },
                { "purpose": "address", "name": "mail.example.org", "type": "AAAA", "values": [],
                  "standing": "right", "edits": [] },
                { "purpose": "mx", "name": "example.org", "type": "MX", "values": ["10 mail.example.org"],
                  "standing": "waits", "why": "it names another mail server",
                  "edits": [{ "type": "MX", "add": ["10 mail.example.org"], "remove": ["1 mx.example.net"] }] },
            ],
        });
        let expected = "\
; the mail server's address (is there)
mail.example.org. 300 IN A 192.0.2.1

; MX: where mail is delivered (waits: it names another mail server)
; replaces: example.org. 3600 IN MX 1 mx.example.net.
; then: example.org. 3600 IN MX 10 mail.example.org.

; the reverse name (only your internet provider can set it)
; 1.2.0.192.in-addr.arpa. IN PTR mail.example.org.";
        assert_eq!(zone_file(&serde_json::from_value(report).unwrap()), expected);
    }

    #[test]
    fn a_tick_has_one_line_and_advice_is_wrapped() {
        let a = "a".repeat(60);
        let b = "b".repeat(60);
        let shown = |verdict| paragraph(&CheckFinding::new("key", verdict, format!("{a} {b} c")));
        assert_eq!(shown(CheckVerdict::Good), format!("✓ {a} {b} c"));
        assert_eq!(shown(CheckVerdict::Problem), format!("! {a}\n  {b} c"));
        assert_eq!(shown(CheckVerdict::Unchecked), format!("? {a}\n  {b} c"));
    }

    #[test]
    fn a_dead_resolver_is_named_once_and_nothing_counts_as_checked() {
        use thermidor_model::mail::findings::{of_domain_list, of_registration};
        let reason = "the name server is silent";
        let mut all = of_registration("example.org", &Err(Unseen::failed(reason)), 0);
        all.extend(
            ["a.example", "b.example"]
                .map(|list| of_domain_list("example.org", list, &Err(Unseen::failed(reason)))),
        );
        let shown = paragraphs(&all).concat();
        assert!(shown.matches(reason).count() == 1 && shown.contains("(3 more"), "{shown}");
        assert!(all.iter().all(is_inconclusive));
        assert!(!of_registration("example.org", &Ok((Some(0), None)), 0).iter().any(is_inconclusive));
    }
}
