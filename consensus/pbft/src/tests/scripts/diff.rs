//! Compares two texts line by line, to show how a script's run differs from its recording.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

/// How many lines around a difference are shown.
const CONTEXT: usize = 3;

/// Lines that are gone with `-`, new ones with `+`, and some that are the same around them.
pub(super) fn lines(before: &str, after: &str) -> String {
    let before: Vec<&str> = before.lines().collect();
    let after: Vec<&str> = after.lines().collect();
    let edits = edits(&before, &after);
    let changed: Vec<usize> = (0..edits.len()).filter(|at| edits[*at].0 != ' ').collect();
    let mut text = String::new();
    let mut shown_up_to = 0;
    for (at, (mark, line)) in edits.iter().enumerate() {
        if !changed.iter().any(|changed| changed.abs_diff(at) <= CONTEXT) {
            continue;
        }
        if at > shown_up_to {
            text += "  ...\n";
        }
        shown_up_to = at + 1;
        text.push(*mark);
        text.push(' ');
        text += line;
        text.push('\n');
    }
    text
}

/// The shortest way from one to the other, by the longest common subsequence.
fn edits<'a>(before: &[&'a str], after: &[&'a str]) -> Vec<(char, &'a str)> {
    let mut common = vec![vec![0_usize; after.len() + 1]; before.len() + 1];
    for left in (0..before.len()).rev() {
        for right in (0..after.len()).rev() {
            common[left][right] = if before[left] == after[right] {
                common[left + 1][right + 1] + 1
            } else {
                common[left + 1][right].max(common[left][right + 1])
            };
        }
    }
    let mut left = 0;
    let mut right = 0;
    let mut edits = Vec::new();
    while left < before.len() || right < after.len() {
        let same = left < before.len() && right < after.len() && before[left] == after[right];
        if same {
            edits.push((' ', before[left]));
            left += 1;
            right += 1;
        } else if right == after.len() || (left < before.len() && common[left + 1][right] >= common[left][right + 1]) {
            edits.push(('-', before[left]));
            left += 1;
        } else {
            edits.push(('+', after[right]));
            right += 1;
        }
    }
    edits
}

#[test]
fn a_difference_is_shown_with_what_is_around_it() {
    let before = "1\n2\n3\n4\n5\n6\n7\n8\n9";
    let after = "1\n2\n3\n4\nfive\n6\n7\n8\n9\n10";
    assert_eq!(lines(before, after), "  ...\n  2\n  3\n  4\n- 5\n+ five\n  6\n  7\n  8\n  9\n+ 10\n");
    assert_eq!(lines(before, before), "");
}
