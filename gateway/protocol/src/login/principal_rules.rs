//! Implements `ssl.principal.mapping.rules` (KIP-371), which turn a certificate's subject into a user's name.
//!
//! The rules give the same names as in Kafka, so that ACLs can be copied from there. Kafka skips a rule that it cannot
//! read, whereas we report an error.

use regex_lite::{Captures, Regex, RegexBuilder};
use std::str::FromStr;

const COMPILED_BYTES_MAX: usize = 1 << 20;

/// Rules in their order. The first that matches a whole subject decides.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{text}")]
pub struct PrincipalRules {
    text: String,
    /// `None` is `DEFAULT`, which keeps the subject.
    rules: Vec<Option<Rule>>,
}

#[derive(Clone, Debug)]
struct Rule {
    whole: Regex,
    pattern: Regex,
    replacement: String,
    case: fn(&str) -> String,
}

impl PrincipalRules {
    /// The name for a subject in the form of RFC 2253. `None` if no rule matches.
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| rule.as_ref().map_or(Some(subject.to_owned()), |rule| rule.apply(subject)))
    }
}

impl Default for PrincipalRules {
    fn default() -> Self {
        PrincipalRules { text: "DEFAULT".into(), rules: vec![None] }
    }
}

impl FromStr for PrincipalRules {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut rest = text;
        let mut rules = Vec::new();
        loop {
            rest = rest.trim_start_matches(|it: char| it == ',' || it.is_whitespace());
            if rest.is_empty() {
                let parsed = (!rules.is_empty()).then(|| PrincipalRules { text: text.to_owned(), rules });
                return Ok(parsed.unwrap_or_default());
            }
            let number = rules.len() + 1;
            let malformed = || format!("rule {number} is neither DEFAULT nor RULE:pattern/replacement/[LU]");
            if let Some(after) = rest.strip_prefix("DEFAULT") {
                rest = after;
                rules.push(None);
            } else {
                let (pattern, after) = rest.strip_prefix("RULE:").and_then(until_slash).ok_or_else(malformed)?;
                let (replacement, after) = until_slash(after).ok_or_else(malformed)?;
                let case = match after.chars().next() {
                    Some('L') => str::to_lowercase,
                    Some('U') => str::to_uppercase,
                    _ => str::to_owned,
                };
                rest = after.strip_prefix(['L', 'U']).unwrap_or(after);
                let compile = |pattern: &str| {
                    let compiled = RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build();
                    compiled.map_err(|error| format!("the pattern of rule {number} cannot be used: {error}"))
                };
                let anchored = format!("^(?:{pattern})$");
                let pattern = compile(pattern)?;
                let whole = compile(&anchored)?;
                rules.push(Some(Rule { whole, pattern, replacement: replacement.to_owned(), case }));
            }
            if !rest.trim_start().is_empty() && !rest.trim_start().starts_with(',') {
                return Err(malformed());
            }
        }
    }
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    loop {
        match characters.next()? {
            (_, '\\') => drop(characters.next()),
            (at, '/') => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
}

impl Rule {
    /// Applies the rule if its pattern matches the whole subject. It replaces like Java's `replaceAll`, which also
    /// finds an empty match right after another match.
    fn apply(&self, subject: &str) -> Option<String> {
        self.whole.is_match(subject).then_some(())?;
        let mut name = String::new();
        let mut copied = 0;
        let mut from = 0;
        while let Some(groups) = (from <= subject.len()).then(|| self.pattern.captures_at(subject, from)).flatten() {
            let found = groups.get(0)?;
            name.push_str(&subject[copied..found.start()]);
            self.expand(&groups, &mut name);
            copied = found.end();
            let step = subject[copied..].chars().next().map_or(1, char::len_utf8);
            from = if found.is_empty() { copied + step } else { copied };
        }
        Some((self.case)(&(name + &subject[copied..])))
    }

    /// Appends the replacement to `name`, with its group references filled in. A reference to a group that the pattern
    /// lacks stays as it is written.
    fn expand(&self, groups: &Captures<'_>, name: &mut String) {
        let mut characters = self.replacement.chars();
        while let Some(character) = characters.next() {
            let rest = characters.as_str();
            match (character, self.reference(rest)) {
                ('\\', _) => name.extend(characters.next()),
                ('$', Some((group, bytes))) => {
                    name.push_str(groups.get(group).map_or("", |found| found.as_str()));
                    characters = rest[bytes..].chars();
                }
                _ => name.push(character),
            }
        }
    }

    /// Parses the group reference at the start of the text: `{name}`, or the longest run of digits that numbers a
    /// group. Returns the group and the reference's length in bytes.
    fn reference(&self, text: &str) -> Option<(usize, usize)> {
        if let Some((wanted, _)) = text.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            return Some((self.pattern.capture_names().position(|name| name == Some(wanted))?, wanted.len() + 2));
        }
        let digits = text.bytes().take(4).take_while(u8::is_ascii_digit).count();
        let numbers = (1..=digits).rev().filter_map(|bytes| Some((text[..bytes].parse().ok()?, bytes)));
        numbers.into_iter().find(|(group, _)| *group < self.pattern.captures_len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn subjects_get_the_names_that_kafka_gives() {
        let several = "RULE:^CN=(.*?),OU=Services.*$/$1/,\n RULE:^CN=(.*?),OU=(.*?),O=(.*)$/$1@$2/L , DEFAULT";
        for (rules, subject, name) in [
            ("", "CN=a,O=b", Some("CN=a,O=b")),
            (several, "CN=Billing,OU=Services,O=Acme", Some("Billing")),
            (several, "CN=Ärger,OU=Admin,O=Acme", Some("ärger@admin")),
            (several, "O=Acme", Some("O=Acme")),
            ("RULE:CN=a/x/", "CN=a,O=b", None),
            (r"RULE:^CN=([^,]*),O=a\/b$/$1\/\$1$4$12/U", "CN=c,O=a/b", Some("C/$1$4C2")),
            ("RULE:^CN=(?<who>.*?)(,O=.*)?$/${who}$2/", "CN=c", Some("c")),
            ("RULE:.*/user/", "CN=é", Some("useruser")),
            ("RULE:CN=(.*?)/$1/", "CN=a,O=b", Some("a,O=b")),
        ] {
            assert_eq!(rules.parse::<PrincipalRules>().unwrap().apply(subject).as_deref(), name, "{rules} {subject}");
        }
    }

    #[test]
    fn a_wrong_rule_is_named() {
        for wrong in ["default", "DEFAULTS", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", "RULE:a)(b/c/", "RULE:(?<!a)/b/"] {
            let error = format!("DEFAULT,{wrong}").parse::<PrincipalRules>().unwrap_err();
            assert!(error.contains("rule 2"), "{wrong}: {error}");
        }
    }

    proptest! {
        #[test]
        fn no_rule_makes_it_panic(rule in r"RULE:[aé.*?()|\\^$]{0,6}/[$1{}é\\]{0,5}/L?", subject in "[aé]{0,4}") {
            let _ = rule.parse::<PrincipalRules>().map(|rules| rules.apply(&subject));
        }
    }
}
