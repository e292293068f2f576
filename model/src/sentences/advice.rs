//! Finds the advice at the end of a refusal or a problem that has come as one string.

/// How advice begins, in lower case. A verb that is also a noun in errors ("write error") has its next word with it.
const OPENINGS: &str = "`thermidor |did you mean |add |ask |bring |check that |check with |choose |compare |copy it |\
    copy the |create |declare |delete |give |install |make |name it |name one |pair |pass |put |raise |remove |rename a |run |\
    see |set the |switch |try |type its |upgrade the |upgrade those |use |wait |watch |write it |write the |write `";

/// This is part of what happened, although it closes the text.
const UNCHANGED: &str = "; nothing was changed";

/// Splits a text into what happened and what to do. The advice is everything from the first clause on that follows
/// `: `, `; ` or `. `, outside of code and parentheses, and that begins with a `thermidor` command or an imperative, or
/// that leads up to one ("if …, run …", "to …, run …"). A text of several lines is a list, and is not split.
pub fn split(text: &str) -> Option<(String, String)> {
    if text.contains('\n') {
        return None;
    }
    let (text, unchanged) = text.strip_suffix(UNCHANGED).map_or((text, ""), |text| (text, UNCHANGED));
    let (error, advice) = clauses(text).find(|(_, rest)| is_advice(rest))?;
    Some((format!("{error}{unchanged}"), advice))
}

/// For each clause but the first: the text before it, and the text from it on, beginning in lower case.
fn clauses(text: &str) -> impl Iterator<Item = (&str, String)> {
    let (mut is_code, mut depth) = (false, 0_usize);
    text.char_indices().filter_map(move |(at, c)| {
        match c {
            '`' => is_code = !is_code,
            '(' if !is_code => depth += 1,
            ')' if !is_code => depth = depth.saturating_sub(1),
            ':' | ';' | '.' if !is_code && depth == 0 && at > 0 => {
                let mut rest = text[at + 1..].strip_prefix(' ')?.chars();
                let first = rest.next()?.to_ascii_lowercase();
                return Some((&text[..at], format!("{first}{}", rest.as_str())));
            }
            _ => {}
        }
        None
    })
}

fn is_advice(rest: &str) -> bool {
    match rest.starts_with("if ") || rest.starts_with("to ") {
        true => rest.split(", ").any(has_opening),
        false => has_opening(rest),
    }
}

fn has_opening(clause: &str) -> bool {
    // restic and the engines report "remove /some/file: busy" and "use of closed network connection".
    let is_foreign = |object: &str| object.starts_with('/') || object.starts_with("of ");
    OPENINGS.split('|').filter_map(|opening| clause.strip_prefix(opening)).any(|object| !is_foreign(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_is_split_off() {
        for (error, separator, advice) in [
            ("there is no radiator x", ": ", "`thermidor radiator ls` lists all radiators"),
            (
                "there is no service mial",
                ": ",
                "did you mean `mail`? `thermidor service ls` lists all services",
            ),
            ("cave is off", ": ", "run `thermidor on cave` first"),
            ("a witness has no keys", ": ", "run this on a radiator"),
            ("interrupted: its radiator is off", "; ", "run the command again"),
            ("it is damaged: no index", ". ", "`thermidor backup repair mail` repairs it"),
            ("it is not a token, which begins with `thermidor-1/`", ": ", "copy the whole line"),
            ("91 °C is out of range", ": ", "give 0 to 90"),
            ("cave alone has it", ": ", "wait for a resync. If it is gone, see `thermidor volume promote`"),
            ("alpes refuses", "; ", "if the kit was replaced, try the other paper: it accepts only one"),
            ("alpes has a newer one", "; ", "to restore the older one, of today, run `thermidor restore`"),
            ("no radiator has all (a: salon; b: see below)", ": ", "raise `replicas`"),
        ] {
            assert_eq!(split(&format!("{error}{separator}{advice}")), Some((error.into(), advice.into())));
        }
    }

    #[test]
    fn a_sentence_of_advice_begins_in_lower_case_like_every_hint() {
        let parts = split("this token has expired. Ask for a new one");
        assert_eq!(parts, Some(("this token has expired".into(), "ask for a new one".into())));
    }

    #[test]
    fn that_nothing_was_changed_stays_with_the_error() {
        let parts = split("`x` is not a domain: write it as in example.org; nothing was changed");
        let error = "`x` is not a domain; nothing was changed";
        assert_eq!(parts, Some((error.into(), "write it as in example.org".into())));
    }

    #[test]
    fn a_text_without_advice_stays_whole() {
        for text in [
            "",
            ": ",
            ": run it",
            "it ends with a colon:",
            "can't read home.yaml: No such file or directory (os error 2)",
            "run `thermidor secret set key`",
            "this is not the code that `thermidor invite` printed last",
            "can't finish: an interrupted `thermidor rescue` is in the way",
            "`command: run it` is not valid",
            "restic failed: write error; écrit",
            "restic failed: remove /data/lock: use of closed network connection",
            "it failed: if anything was kept, it is old",
            "2 errors:\n  a: run this\n  b: run that",
        ] {
            assert_eq!(split(text), None, "{text}");
        }
    }
}
