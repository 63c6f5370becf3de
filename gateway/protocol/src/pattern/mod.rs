//! Compiles the regular expressions that clients send. Kafka reads them with RE2/J, so we [`translate`] that syntax for
//! our matcher.

mod translate;

use crate::error::{Failure, Refusal};
use crate::wire::request::TEXT_BYTES_MAX;
use regex_lite::{Regex, RegexBuilder};

/// The size limit of a compiled pattern, to which the time of a match is proportional. A pattern of the maximum length
/// that only lists names still fits.
const COMPILED_BYTES_MAX: usize = 2 << 20;
/// How deep groups may be nested: once for each character of a topic's name.
/// The matcher's parser recurses, so this also protects the stack.
const DEPTH_MAX: usize = 250;
/// The nesting limit for patterns in the matcher's own syntax, which is its default.
const FALLBACK_NESTING_MAX: u32 = 50;

/// Compiles a pattern that, as in Kafka, must match a whole name.
pub fn compile(pattern: &str) -> Result<Regex, Failure> {
    let invalid =
        |reason: &str| Failure::new(Refusal::InvalidPattern, format!("the regular expression is not valid: {reason}"));
    if pattern.len() > TEXT_BYTES_MAX {
        return Err(invalid(&format!("it has {} bytes, and the limit is {TEXT_BYTES_MAX}", pattern.len())));
    }
    let build = |pattern: &str, nesting: u32| {
        // Compile the pattern alone first, since `a)|(b` would be valid inside the brackets.
        let build = |text: &str| RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).nest_limit(nesting).build();
        build(pattern).and_then(|_| build(&format!("^(?:{pattern})$")))
    };
    match translate::translate(pattern) {
        Ok(translated) => build(&translated, 4 * DEPTH_MAX as u32).map_err(|error| invalid(&error.to_string())),
        // Fall back to the matcher's own syntax, which release 0.2 accepted and which has a few more features.
        Err(reason) => build(pattern, FALLBACK_NESTING_MAX).map_err(|_| invalid(reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn patterns_mean_what_they_mean_to_re2() {
        for (pattern, matching, other) in [
            ("orders|returns-.*", "returns-eu", "orders-eu"),
            (r"\Qa.b\E-.*", "a.b-1", "axb-1"),
            (r"\Qa.+", "a.+", "a.."),
            (r"\pL+\p{^Greek}\PN", "aé1x", "aéλx"),
            (r"(?i)straße[k]\W", "STRAẞE\u{212a}-", "strassek-"),
            (r"a(?i)b|c", "C", "Ab"),
            (r"[a&&b][[x][--/][]~~]", "&[.]", "c[.]"),
            (r"[[:^alpha:]\d-z]+", "1-z", "a"),
            (r"a{,2}b{01}c{", "a{,2}b{01}c{", "abc"),
            (r"\101\x42\x{43}\0\_\<", "ABC\0_<", "abc"),
            (r"(?P<1st>a)(?<b>b){2,}?^*\z", "abb", "ab"),
            (r"a.(?s).", "ab\n", "a\nb"),
            (r"[^\x00-\x{10FFFF}]|\x{d800}|", "", "a"),
            (r"a{1000}|a+(?i){2}", "aaa", "a"),
        ] {
            let compiled = compile(pattern).unwrap_or_else(|failure| panic!("{pattern}: {failure:?}"));
            assert!(compiled.is_match(matching) && !compiled.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn a_wrong_or_huge_pattern_is_refused() {
        let huge = ["a".repeat(TEXT_BYTES_MAX + 1), r"\pL".repeat(10_000), "(".repeat(10_000) + &")".repeat(10_000)];
        let wrong = ["(", "a)|(b", "(a{1000}){1000}", "*", "[b-a]", "[a", r"\1", r"\pX", "(?=a)", r"a\"];
        for pattern in wrong.into_iter().chain(huge.iter().map(String::as_str)) {
            assert!(compile(pattern).is_err(), "{pattern:.20}");
        }
        let names = (0..2_000).map(|number| format!("orders.eu-{number}")).collect::<Vec<_>>().join("|");
        assert!(compile(&names).unwrap().is_match("orders.eu-1999"));
    }

    #[test]
    fn the_deepest_pattern_needs_half_of_a_threads_stack_at_most() {
        let deepest = "(a|b".repeat(DEPTH_MAX) + &")?".repeat(DEPTH_MAX);
        let check = move || {
            assert!(compile(&deepest).unwrap().is_match("bba"));
            for repetitions in [translate::STACKED_MAX, 900, 5_000] {
                let compiled = compile(&(deepest.clone() + &"(?i)?".repeat(repetitions)));
                assert_eq!(compiled.is_ok(), repetitions == translate::STACKED_MAX);
            }
        };
        std::thread::Builder::new().stack_size(1 << 20).spawn(check).unwrap().join().unwrap();
    }

    proptest! {
        #[test]
        fn whatever_is_translated_compiles(pattern in r"([ab1,:<>é]|[-^$.|*+?(){}\[\]\\]|\\[QEpPdWxz0]|\(\?[isP]){0,12}") {
            if let Ok(translated) = translate::translate(&pattern) {
                prop_assert!(Regex::new(&translated).is_ok(), "{translated}");
            }
        }
    }
}
