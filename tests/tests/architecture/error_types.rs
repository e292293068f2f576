//! A public function's error is a type, so that a caller can tell its cases apart without reading a sentence.

use super::{code, rust};

/// The text of each `pub fn` from its name to its body, without white space.
fn public_signatures(text: &str) -> Vec<String> {
    let text = code(text);
    let starts =
        ["pub fn ", "pub async fn ", "pub const fn "].into_iter().flat_map(|start| text.split(start).skip(1));
    starts.map(|rest| rest.split('{').next().unwrap_or(rest).split_whitespace().collect()).collect()
}

/// Splits what stands between the text's opening bracket and its partner at the commas of that level. Returns the
/// parts and the text after the closing bracket.
fn bracketed(text: &str) -> (Vec<&str>, &str) {
    let mut depth = 0;
    let mut from = 1;
    let mut parts = Vec::new();

    for (at, character) in text.char_indices() {
        match character {
            '(' | '<' | '[' => depth += 1,
            '>' if text[..at].ends_with('-') => {}
            ')' | '>' | ']' => depth -= 1,
            _ => {}
        }

        if depth == 0 || (depth == 1 && character == ',') {
            parts.push(&text[from..at]);
            from = at + 1;
        }
        if depth == 0 {
            break;
        }
    }

    (parts, &text[from..])
}

fn fails_with_a_string(signature: &str) -> bool {
    let mut rest = signature.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
    // The generic parameters and the arguments may have results of their own.
    while rest.starts_with(['<', '(']) {
        rest = bracketed(rest).1;
    }

    let returned = rest.split("where").next().unwrap_or(rest);
    let mut results = returned.match_indices("Result<").map(|(at, _)| &returned[at + "Result".len()..]);
    results.any(|result| bracketed(result).0.get(1) == Some(&"String"))
}

#[test]
fn no_public_function_fails_with_a_string() {
    let mut seen = 0;
    let mut untyped = Vec::new();
    let is_product = |path: &std::path::Path| {
        !path.starts_with("tests") && !path.starts_with("lab") && path.iter().any(|part| part == "src")
    };

    for (path, text) in rust().filter(|(path, _)| is_product(path)) {
        let signatures = public_signatures(&text);
        seen += signatures.len();
        let failing = signatures.into_iter().filter(|signature| fails_with_a_string(signature));
        untyped.extend(failing.map(|signature| format!("{}: {signature}", path.display())));
    }

    assert!(seen > 500, "only {seen} functions were found");
    assert_eq!(untyped, Vec::<String>::new());
}

#[test]
fn a_string_is_seen_where_it_is_the_error_and_only_there() {
    let fails = |text: &str| public_signatures(text).iter().any(|signature| fails_with_a_string(signature));
    assert!(fails("pub fn a() -> Result<(), String> {"));
    assert!(fails("pub async fn a(\n    b: u8,\n) -> Option<Result<(u8, Vec<u8>), String>> {"));
    assert!(!fails("pub fn a() -> anyhow::Result<BTreeMap<String, String>> {"));
    assert!(!fails("pub fn a<T>(b: impl Fn() -> Result<T, String>) -> Result<String, Error> {"));
    assert!(!fails("fn a() -> Result<(), String> {"));
}
