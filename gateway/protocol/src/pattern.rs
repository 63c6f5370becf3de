//! Regular expressions that clients send.

use crate::error::{Failure, Refusal};
use regex_lite::{Regex, RegexBuilder};

/// The size of a compiled pattern, to which the time of a match is proportional.
const COMPILED_BYTES_MAX: usize = 256 << 10;

/// Compiles a pattern that, as in Kafka, must match a whole name.
pub fn compile(pattern: &str) -> Result<Regex, Failure> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build();
    // Compile it alone first, since `a)|(b` would be valid inside the brackets.
    let compiled = build(pattern).and_then(|_| build(&format!("^(?:{pattern})$")));
    compiled
        .map_err(|error| Failure::new(Refusal::InvalidPattern, format!("the regular expression is not valid: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names_and_has_a_limit() {
        let pattern = compile("orders|returns-.*").unwrap();
        assert_eq!(["orders", "orders-eu", "returns-eu"].map(|name| pattern.is_match(name)), [true, false, true]);
        assert!(["(", "a)|(b", "(a{1000}){1000}"].iter().all(|pattern| compile(pattern).is_err()));
    }
}
