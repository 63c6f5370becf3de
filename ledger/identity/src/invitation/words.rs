//! This module turns a hash into six words that two people can compare by telephone.

use ring::pbkdf2;
use std::num::NonZeroU32;

const COUNT: usize = 6;
/// The number of PBKDF2 rounds. The words encode only 48 bits, so each attempt to find other keys with the same words
/// is made to cost this many HMACs, which adds 14 bits of work.
const ROUNDS: NonZeroU32 = NonZeroU32::new(8192).expect("not zero");

/// One word for each value of a byte. Both sides need the same list, so it never changes.
const LIST: &str = "\
    acorn airport almond anchor angel antenna apple apricot arrow atlas attic avocado bacon badger balcony balloon \
    bamboo banana banjo barrel basket beaver bicycle biscuit blanket blossom bottle bridge broccoli bucket buffalo \
    butter cabbage cactus camel camera candle canyon captain carpet castle cello cherry chimney cinema circus clover \
    cobra coconut coffee comet compass copper cowboy crystal cucumber daisy dentist desert diamond dinosaur doctor \
    dolphin domino donkey dragon drummer eagle eclipse elbow elephant emerald engine envelope falcon farmer feather \
    ferry finger flamingo flute forest fossil fountain galaxy garage garlic gazelle ginger giraffe glacier gondola \
    gorilla granite guitar hammer harbour harvest hazel hedgehog helmet hippo honey horizon hotel iceberg igloo \
    indigo insect island jacket jaguar jasmine jelly jigsaw journal jungle jupiter kangaroo kayak kettle keyboard \
    kingdom kitchen kiwi koala ladder lagoon lantern lemon leopard library lighthouse lizard lobster lotus magnet \
    mammoth mango marble meadow melon mermaid mirror monkey mosquito muffin museum mushroom mustard napkin needle \
    neptune nickel noodle notebook nutmeg oasis ocean octopus olive onion opera orange orchid ostrich otter oxygen \
    oyster palace panda paper parrot peanut pelican pencil penguin pepper piano picnic pilot pirate pizza planet \
    potato pretzel pumpkin puzzle pyramid quartz queen rabbit radio rainbow raisin raven reindeer ribbon river robot \
    rocket ruby saddle sailor salmon sandwich saturn scissors scorpion shadow sheriff silver skeleton snowman spider \
    spinach squirrel statue sugar sunset table teapot temple tennis thunder tiger tomato tornado tractor triangle \
    trumpet tulip tunnel turtle umbrella unicorn valley vanilla velvet village vinegar violin volcano waffle walnut \
    walrus wardrobe weasel whistle window winter wizard yellow yoghurt zebra zipper";

/// The words, in lower case and with a space between them.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub struct Words(String);

impl Words {
    /// Derives the words for `content`. This takes a few milliseconds, because the hash is deliberately slow.
    pub(crate) fn of(kind: &[u8], content: &[u8]) -> Self {
        let mut bytes = [0; COUNT];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, &[b"waybill-words-v1 ", kind].concat(), content, &mut bytes);
        let list: Vec<_> = LIST.split(' ').collect();
        Words(bytes.map(|byte| list[usize::from(byte)]).join(" "))
    }

    /// Whether `typed` consists of these words, ignoring case and the characters between words.
    pub fn are(&self, typed: &str) -> bool {
        let typed = typed.to_lowercase();
        typed.split(|letter: char| !letter.is_alphabetic()).filter(|word| !word.is_empty()).eq(self.0.split(' '))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_a_word_of_its_own_for_each_byte() {
        let list: Vec<_> = LIST.split(' ').collect();
        assert_eq!(list.len(), 256);
        assert!(list.is_sorted_by(|left, right| left < right));
    }

    #[test]
    fn the_words_are_pinned_and_typed_freely() {
        let words = Words::of(b"invitation", b"content");
        assert_eq!(words.to_string(), "trumpet mosquito napkin envelope yoghurt statue");
        assert_ne!(words, Words::of(b"change", b"content"));
        assert!(words.are(&words.to_string().to_uppercase().replace(' ', ", ")));
        assert!(!words.are("") && !words.are(words.0.rsplit_once(' ').unwrap().0));
    }
}
