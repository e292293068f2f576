//! The demo's claims and whether they were true, and its measured times.

use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Claim {
    text: String,
    observed: String,
    held: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    claims: Vec<Claim>,
    times: Vec<(String, u64)>,
}

impl Claims {
    /// Prints and records a claim with what was observed; returns whether it was true.
    pub fn claim(&mut self, text: &str, held: bool, observed: impl Into<String>) -> bool {
        let observed = observed.into();
        println!("  {} {text}{}", mark(held), detail(&observed));
        self.claims.push(Claim { text: text.to_owned(), observed, held });
        held
    }

    /// Records a measured time, in milliseconds.
    pub fn time(&mut self, text: &str, ms: u64) {
        self.times.push((text.to_owned(), ms));
    }

    pub fn failed(&self) -> usize {
        self.claims.iter().filter(|claim| !claim.held).count()
    }

    /// Whether there are claims and all of them were true.
    pub fn all_held(&self) -> bool {
        self.failed() == 0 && !self.claims.is_empty()
    }
}

fn mark(held: bool) -> &'static str {
    if held { "[ok]  " } else { "[FAIL]" }
}

fn detail(observed: &str) -> String {
    if observed.is_empty() { String::new() } else { format!(": {observed}") }
}

impl fmt::Display for Claims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for claim in &self.claims {
            writeln!(f, "  {} {}{}", mark(claim.held), claim.text, detail(&claim.observed))?;
        }
        for (text, ms) in &self.times {
            writeln!(f, "  {:>7.2} s  {text}", *ms as f64 / 1000.0)?;
        }
        write!(f, "  {} claims, {} failed", self.claims.len(), self.failed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_claim_fails_the_demo_and_no_claim_at_all_does_too() {
        let mut ledger = Claims::default();
        assert!(!ledger.all_held());
        ledger.claim("mail arrives", true, "200 of 200");
        ledger.time("failover", 1500);

        assert!(ledger.all_held());
        ledger.claim("nothing is lost", false, "missing m-7");
        assert!(!ledger.all_held());

        let text = ledger.to_string();
        assert!(text.contains("[FAIL] nothing is lost: missing m-7") && text.contains("1.50 s  failover"));
        assert!(text.ends_with("2 claims, 1 failed"));
    }
}
