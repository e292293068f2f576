//! Apps: a hostile Compose file gets an error, and neither a panic nor all the memory.

use super::apps::{read, service};

/// Returns the errors of a file, or an empty text if it is accepted. `$A` and the file `b` have 64 KiB each.
fn refusal(compose: &str) -> String {
    let env = format!("A=x\n{}", "A=$A$A\n".repeat(16));
    let other = "#".repeat(1 << 16);
    let files =
        [("w/compose.yaml", compose), ("w/.env", &env), ("w/b", &other), ("w/c", "C=$A"), ("w/empty", "")];
    read("apps: { w: w }", &files).err().map(|errors| errors.render(false)).unwrap_or_default()
}

#[test]
fn what_a_few_words_multiply_has_a_limit() {
    let copies: String = (0..20).map(|n| format!("  s{n}: {{ extends: a }}\n")).collect();
    // These ranges use up most of the budget in little time.
    let ranges: String = (1..=15).map(|first| format!("{first}-65535/udp, ")).collect();
    let ballast = format!("  z: {{ image: x, expose: [ {ranges} ] }}\n");
    assert_eq!(refusal(&(service("") + &copies + &ballast)), "");

    for compose in [
        service("ports: [ 1-65535 ]"),
        service("expose: [ 1-65535/udp ]"),
        service("user: $A") + &copies,
        service("environment: [ A ]") + &copies,
        service("env_file: c") + &copies,
        service("env_file: b") + &copies,
        format!("include: [ {} ]\n", "empty, ".repeat(20)) + &service(""),
    ] {
        assert!(refusal(&format!("{compose}{ballast}")).contains("the project is too large"), "{compose}");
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
