//! Apps: a hostile Compose file gets an error, and neither a panic nor all the memory.

use super::apps::{read, service};

/// `$A` and the file `b` have half a MiB each.
fn refusal(compose: &str) -> String {
    let (env, other) = (format!("A=x\n{}", "A=$A$A\n".repeat(19)), "#".repeat(1 << 19));
    let files = [("w/compose.yaml", compose), ("w/.env", &env), ("w/b", &other), ("w/empty", "")];
    read("apps: { w: w }", &files).map(drop).unwrap_err().render(false)
}

#[test]
fn what_a_few_words_multiply_has_a_limit() {
    let copies: String = (0..200).map(|n| format!("  s{n}: {{ extends: a }}\n")).collect();
    for compose in [
        service(&format!("ports: [ {} ]", "1-65535, ".repeat(20))),
        service("expose: [ 1-65535/udp ]") + &copies,
        service("user: $A") + &copies,
        service("environment: [ A ]") + &copies,
        service("env_file: .env") + &copies,
        service("env_file: { path: b, format: raw }") + &copies,
        format!("include: [ {} ]", "empty, ".repeat(200)),
    ] {
        assert!(refusal(&compose).contains("the project is too large"), "{compose}");
    }
}

#[test]
fn nested_anchors_and_long_keys_have_limits() {
    let anchors = format!("x-a: {}{}{}\n", "&a [".repeat(40), "a,".repeat(6000), "]".repeat(40));
    assert!(refusal(&(anchors + &service(""))).contains("too large or too deep"));
    let hosts = format!("extra_hosts: {{ ? {} : [ 192.0.2.1 ] }}", "a".repeat(2000));
    assert!(refusal(&service(&hosts)).contains("this key is longer than 1024 bytes"));
}

#[test]
fn an_error_far_to_the_right_is_shown_without_its_line() {
    for gap in [" ".repeat(70_000), "\t".repeat(20_000)] {
        let shown = refusal(&service(&format!("command: [ '{gap}' ], imgae: y")));
        assert!(shown.starts_with("w/compose.yaml:2:") && shown.contains("did you mean `image`?"), "{shown}");
    }
}
