//! Compares JSON texts without building their trees, which take up to a hundred times their size.

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::LazyLock;

/// A hash that is equal for JSON texts that differ only in spaces, escapes and the order of objects' members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// `None` if the text is not JSON.
    pub fn of(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    fn new(kind: Kind, value: impl Hash) -> Self {
        /// The hash's key is secret, so that nobody can search for two texts with the same fingerprint.
        static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Fingerprint(KEY.hash_one((kind, value)))
    }
}

#[derive(Hash)]
enum Kind {
    Null,
    Boolean,
    Integer,
    Float,
    Text,
    Array,
    Member,
    Object,
}

impl<'de> Deserialize<'de> for Fingerprint {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(AnyValue)
    }
}

struct AnyValue;

impl<'de> Visitor<'de> for AnyValue {
    type Value = Fingerprint;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Fingerprint, E> {
        Ok(Fingerprint::new(Kind::Null, ()))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Fingerprint, E> {
        Ok(Fingerprint::new(Kind::Boolean, value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Fingerprint, E> {
        Ok(Fingerprint::new(Kind::Integer, i128::from(value)))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Fingerprint, E> {
        Ok(Fingerprint::new(Kind::Integer, i128::from(value)))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Fingerprint, E> {
        Ok(Fingerprint::new(Kind::Float, value.to_bits()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Fingerprint, E> {
        Ok(Fingerprint::new(Kind::Text, value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Fingerprint, A::Error> {
        let mut chain = Fingerprint::new(Kind::Array, ());
        while let Some(item) = items.next_element::<Fingerprint>()? {
            chain = Fingerprint::new(Kind::Array, (chain, item));
        }
        Ok(chain)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Fingerprint, A::Error> {
        let mut sum = 0_u64;
        while let Some(member) = members.next_entry::<Fingerprint, Fingerprint>()? {
            sum = sum.wrapping_add(Fingerprint::new(Kind::Member, member).0);
        }
        Ok(Fingerprint::new(Kind::Object, sum))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_equal_where_trees_are() {
        let texts = r#"null|false|0|0.0|1.50|1.5|-1|18446744073709551615|"0"|"\u0030"|[]|{}|[[]]|[1,2]|[ 1, 2 ]|[2,1]|[[1],2]|
            ["a",1]|{"a":1}|{"a":1,"b":2}|{"b":2,"a":1}|{"a":2,"b":1}|{"a":{"b":2}}|{"b":{"a":2}}|message M {}|[] []"#;
        let tree = |text| serde_json::from_str::<serde_json::Value>(text).ok();
        for one in texts.split('|') {
            for other in texts.split('|') {
                assert_eq!(Fingerprint::of(one) == Fingerprint::of(other), tree(one) == tree(other), "{one} {other}");
            }
        }
    }
}
