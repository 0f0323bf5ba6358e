//! Rewrites a regular expression so that each character is one byte.
//!
//! An automaton for UTF-8 has hundreds of states for `\p{L}`, and `{1,50}` copies them 50 times.
//! Here, characters that a pattern does not distinguish share a byte, so each class is one state.
//! ASCII stands for itself.

use regex_syntax::hir::{Class, Hir, HirKind, Look};

const FIRST_BYTE: u8 = 0x80;

/// Sorted, inclusive ranges of code points.
type Set = Vec<(u32, u32)>;

/// The first code point of each run beyond ASCII, and its byte.
pub struct Alphabet(Box<[(u32, u8)]>);

impl Alphabet {
    /// Returns the alphabet and the rewritten pattern. `None` for a pattern with word boundaries,
    /// or with over 128 kinds of character.
    pub fn rewrite(pattern: &Hir) -> Option<(Self, String)> {
        let mut sets = Vec::new();
        print(pattern, &mut |set| {
            if set.last().is_some_and(|range| range.1 >= FIRST_BYTE.into()) && !sets.contains(&set) {
                sets.push(set);
            }
            (sets.len() <= u128::BITS as usize).then(String::new)
        })?;
        // Each edge is a code point at which one set begins or ends, with the bit of that set.
        let mut edges = vec![(u32::from(FIRST_BYTE), 0u128)];
        for (index, set) in sets.iter().enumerate() {
            let points = set.iter().flat_map(|&(first, last)| [first, last + 1]);
            edges.extend(points.map(|point| (point.max(FIRST_BYTE.into()), 1 << index)));
        }
        edges.sort_by_key(|edge| edge.0);
        // A kind has one bit for each set that contains its characters.
        let mut kinds = Vec::new();
        let mut kind = 0;
        let mut runs = Vec::new();
        for at_point in edges.chunk_by(|a, b| a.0 == b.0) {
            kind = at_point.iter().fold(kind, |kind, edge| kind ^ edge.1);
            let index = kinds.iter().position(|known| *known == kind).unwrap_or_else(|| {
                kinds.push(kind);
                kinds.len() - 1
            });
            runs.push((at_point[0].0, FIRST_BYTE.checked_add(index as u8)?));
        }
        let text = print(pattern, &mut |set| {
            let bit = sets.iter().position(|known| *known == set).map_or(0, |index| 1 << index);
            let ascii = set.iter().take_while(|range| range.0 < FIRST_BYTE.into());
            let others = (u32::from(FIRST_BYTE)..).zip(&kinds).filter(|(_, kind)| *kind & bit != 0);
            let ranges = ascii.map(|&(first, last)| (first, last.min(0x7f))).chain(others.map(|(at, _)| (at, at)));
            let ranges: Set = ranges.collect();
            let merged = ranges.chunk_by(|a, b| a.1 + 1 == b.0).map(|run| (run[0].0, run[run.len() - 1].1));
            let ranges: Vec<_> = merged.map(|(first, last)| format!(r"\x{first:02x}-\x{last:02x}")).collect();
            Some(format!("[{}]", ranges.concat()))
        })?;
        Some((Self(runs.into()), text))
    }

    pub fn encode(&self, text: &str) -> Vec<u8> {
        let run = |c: char| self.0.partition_point(|run| run.0 <= c.into()).checked_sub(1);
        text.chars().map(|c| run(c).map_or(c as u8, |run| self.0[run].1)).collect()
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

/// Prints `pattern`, with the text that `class` returns for each literal character and class.
fn print(pattern: &Hir, class: &mut dyn FnMut(Set) -> Option<String>) -> Option<String> {
    let mut each = |parts: &[Hir]| parts.iter().map(|part| print(part, class)).collect::<Option<Vec<_>>>();
    match pattern.kind() {
        HirKind::Empty => Some(String::new()),
        HirKind::Look(Look::Start) => Some("^".to_owned()),
        HirKind::Look(Look::End) => Some("$".to_owned()),
        HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => None,
        HirKind::Literal(text) => {
            std::str::from_utf8(&text.0).ok()?.chars().map(|c| class(vec![(c.into(), c.into())])).collect()
        }
        HirKind::Class(Class::Unicode(set)) => {
            class(set.iter().map(|range| (range.start().into(), range.end().into())).collect())
        }
        HirKind::Repetition(repeated) => {
            let max = repeated.max.map(|max| max.to_string()).unwrap_or_default();
            Some(format!("(?:{}){{{},{max}}}", print(&repeated.sub, class)?, repeated.min))
        }
        HirKind::Capture(group) => print(&group.sub, class),
        HirKind::Concat(parts) => Some(each(parts)?.concat()),
        HirKind::Alternation(parts) => Some(format!("(?:{})", each(parts)?.join("|"))),
    }
}

#[cfg(test)]
mod tests {
    use crate::json::pattern::Patterns;
    use rand::seq::IndexedRandom;

    #[test]
    fn a_rewritten_pattern_matches_the_same_texts() {
        let atoms = [".", "a", "é", r"\p{Lu}", "[^é]", "[a-я]", "(é|я😀|)", "(a+)", "(^)", "($)", r"(\b)", r"\S"];
        for (_, mut rng) in crate::testing::seeds(200) {
            let mut pick = |items: &[&str]| (*items.choose(&mut rng).unwrap()).to_owned();
            let source: String = (0..3).map(|_| pick(&atoms) + &pick(&["", "", "?", "+", "{2}"])).collect();
            let expected = regex::Regex::new(&jsonschema_regex::to_standard_regex(&source).unwrap()).unwrap();
            let pattern = Patterns::new(&|_| true).compile(&source).unwrap();
            for length in 0..60 {
                let characters = ["a", "é", "É", "я", "😀", "\n", "\u{7f}", "\u{80}", "\u{10ffff}"];
                let text: String = (0..length % 6).map(|_| pick(&characters)).collect();
                assert_eq!(pattern.matches(&text), Some(expected.is_match(&text)), "{source} {text}");
            }
        }
    }
}
