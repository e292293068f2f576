//! Tests of the findings for the kinds of lines that homes have.

use super::Unseen;
use super::*;

fn business_line() -> LineFacts {
    let address = [192, 0, 2, 1].into();
    LineFacts {
        hostname: "mail.example.org".into(),
        relayed: Relayed::Nothing,
        gateway: None,
        outgoing: Ok(Ok("mx.example.com".into())),
        ipv4: Ok(AddressFacts {
            address,
            reverse: Ok(Some(("mail.example.org".into(), true))),
            lists: vec![("zen".into(), Ok(ListEntry::Clean))],
            incoming: Some(Ok("220 mail.example.org ESMTP".into())),
            router: Some(Ok((address, false))),
            changed_ago_ms: Some(RECENT_MS),
        }),
        ipv6: Some(("2001:db8::1".parse().unwrap(), Ok(None))),
    }
}

/// Lists the keys of the findings that are not good: `!` marks a problem, `?` what could not be checked.
fn marks(findings: &[CheckFinding]) -> String {
    let mark = |finding: &CheckFinding| match finding.verdict {
        CheckVerdict::Good => None,
        CheckVerdict::Problem => Some(format!("!{}", finding.key)),
        CheckVerdict::Unchecked => Some(format!("?{}", finding.key)),
    };
    findings.iter().filter_map(mark).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_trait_of_an_address_has_its_finding() {
    let with = |change: fn(&mut AddressFacts)| {
        let mut line = business_line();
        change(line.ipv4.as_mut().unwrap());
        marks(&of_line(&line))
    };

    assert_eq!(with(|_| ()), "");
    assert_eq!(with(|a| a.reverse = Ok(None)), "!reverse-name");
    let before_setup = with(|a| {
        a.reverse = Ok(Some(("mail.example.org".into(), false)));
        a.expect_record_of("mail.example.org");
    });
    assert_eq!(before_setup, "?reverse-name");
    assert_eq!(with(|a| a.reverse = Ok(Some(("mail.example.org".into(), false)))), "!reverse-name");
    assert_eq!(with(|a| a.reverse = Ok(Some(("liverpool.example.net".into(), true)))), "!reverse-name");
    assert_eq!(
        with(|a| a.reverse = Ok(Some(("1.dyn7.example.net".into(), true)))),
        "!reverse-name !dynamic-address"
    );
    assert_eq!(with(|a| a.reverse = Err(Unseen::failed("no answer"))), "?reverse-name");

    assert_eq!(with(|a| a.lists[0].1 = Ok(ListEntry::HomeLine)), "!dynamic-address");
    assert_eq!(with(|a| a.lists[0].1 = Ok(ListEntry::Listed)), "!block-list/zen");
    assert_eq!(with(|a| a.lists[0].1 = Err(Unseen::failed("refused"))), "?block-list/zen");
    assert_eq!(with(|a| a.changed_ago_ms = Some(DAY_MS)), "!dynamic-address");

    assert_eq!(with(|a| a.incoming = Some(Err(Unseen::failed("no answer")))), "?port-25-in");
    assert_eq!(with(|a| a.incoming = Some(Ok("220 nas.lan ESMTP".into()))), "!port-25-in");
    assert_eq!(with(|a| a.router = Some(Ok(([100, 64, 0, 1].into(), true)))), "!carrier-nat");
    assert_eq!(with(|a| a.router = Some(Err(Unseen::failed("silent")))), "?carrier-nat");
}

#[test]
fn a_gateway_is_offered_behind_a_carriers_nat_or_a_blocked_port_and_not_behind_a_vpn() {
    let is_offered = |router: ([u8; 4], bool), outgoing| {
        let mut line = LineFacts { outgoing: Ok(outgoing), ..business_line() };
        line.ipv4.as_mut().unwrap().router = Some(Ok((router.0.into(), router.1)));
        of_line(&line).iter().any(|finding| finding.needs_gateway)
    };
    assert!(is_offered(([100, 64, 0, 1], true), Ok("mx".into())));
    assert!(is_offered(([192, 0, 2, 1], false), Err(Unseen::failed("no answer"))));
    assert!(!is_offered(([203, 0, 113, 1], false), Ok("mx".into())));
}

#[test]
fn a_relay_mends_what_only_concerns_sending() {
    let mut line = LineFacts { outgoing: Ok(Err(Unseen::failed("no answer"))), ..business_line() };
    line.ipv4.as_mut().unwrap().reverse = Ok(None);
    for (relayed, found) in [
        (Relayed::Nothing, "!reverse-name !port-25-out"),
        (Relayed::Refused, "!reverse-name"),
        (Relayed::All, ""),
    ] {
        line.relayed = relayed;
        assert_eq!(marks(&of_line(&line)), found);
    }
}

#[test]
fn a_home_off_the_net_has_no_problem_but_nothing_checked() {
    let line = LineFacts {
        outgoing: Err(Unseen::failed("off")),
        ipv4: Err(Unseen::failed("off")),
        ..business_line()
    };
    assert_eq!(marks(&of_line(&line)), "?address ?port-25-out");
    assert!(of_line(&line)[0].text.contains("`dns: { addresses: [ "));
}

#[test]
fn a_domain_is_new_or_about_to_expire() {
    let on_day = |day| marks(&of_registration("a.org", &Ok((Some(0), Some(365 * DAY_MS))), day * DAY_MS));
    assert_eq!([29, 30, 336, 400].map(on_day), ["!age/a.org", "", "!expiry/a.org", "!expiry/a.org"]);
    assert_eq!(marks(&of_registration("a.org", &Ok((None, None)), 0)), "?age/a.org");
    assert_eq!(marks(&of_registration("a.org", &Err(Unseen::failed("off")), 0)), "?age/a.org ?expiry/a.org");
}

#[test]
fn an_old_policy_is_a_problem_if_senders_enforce_it_and_it_lacks_the_host() {
    let of = |found| of_other_policy("a.org", "mail.a.org", &Ok(found));
    let with = |mode: &str, mx: &str| {
        let policy =
            format!("version: STSv1\r\nmode: {mode}\r\nmx: old.net\r\nmx:{mx}\r\nmax_age: 604800\r\n");
        of(OtherPolicy::Announced(Ok(policy)))
    };

    for (mode, mx, verdict) in [
        ("enforce", "*.old.net", CheckVerdict::Problem),
        ("enforce", "*.org", CheckVerdict::Problem),
        ("enforce", "*.a.org", CheckVerdict::Good),
        ("enforce", "Mail.a.org", CheckVerdict::Good),
        ("testing", "*.old.net", CheckVerdict::Good),
    ] {
        assert_eq!(with(mode, mx).verdict, verdict, "{mode} {mx}");
    }

    assert!(with("enforce", "b.net").text.contains("168 hours"));
    let others = [OtherPolicy::Absent, OtherPolicy::Announced(Err(Unseen::failed("no answer")))];
    assert_eq!(marks(&others.map(of)), "?old-mta-sts/a.org");
}

#[test]
fn a_tlsa_record_is_a_problem_unless_it_may_be_for_a_persons_own_certificate() {
    let records = Ok(vec!["3 1 1 00ff".to_owned()]);
    let cases = [(false, &Ok(Vec::new())), (false, &records), (true, &records)];
    let found = cases.map(|(is_own, found)| marks(&[of_tlsa("mail.a.org", is_own, found)]));
    assert_eq!(found, ["", "!old-tlsa", "?old-tlsa"]);
}

#[test]
fn through_a_gateway_a_closed_port_25_is_a_problem_and_no_guess() {
    let found = |sends, seen_from| {
        let gateway =
            GatewayFacts { name: "porte".parse().unwrap(), receives: true, sends, sender: None, seen_from };
        let mut line = LineFacts { gateway: Some(gateway), ..business_line() };
        line.ipv4.as_mut().unwrap().incoming = Some(Err(Unseen::failed("no answer")));
        marks(&of_line(&line))
    };
    assert_eq!(found(true, Vantage::Outside), "!port-25-in");
    assert_eq!(found(true, Vantage::GatewayItself), "?port-25-in");
    assert_eq!(found(false, Vantage::Home), "?port-25-in !port-25-sender");
}

#[test]
fn an_address_that_is_cached_for_more_than_an_hour_is_a_problem() {
    let found = |published_s| Vec::from_iter(of_ttl("mail.example.org", RecordKind::A, published_s));
    assert_eq!(found(Ok(None)), []);
    assert_eq!(found(Ok(Some(3600)))[0].verdict, CheckVerdict::Good);
    assert_eq!(marks(&found(Ok(Some(3601)))), "!ttl/mail.example.org/A");
    assert_eq!(marks(&found(Err(Unseen::failed("no answer")))), "?ttl/mail.example.org/A");
}
