//! Patterns for keys and settings, as in Redis: `*` matches any bytes, `?` one byte, `[a-z]` one of
//! these bytes, and `[^a-z]` one other byte. A byte after `\` stands for itself.
//!
//! A match never backtracks. It keeps one bit for each position of the pattern, and so takes at
//! most 65 steps for each byte of a key.

use bytes::Bytes;

/// A pattern.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern(Bytes);

impl Pattern {
    /// Any bytes are a pattern.
    pub fn new(pattern: Bytes) -> Pattern {
        Pattern(pattern)
    }

    /// Returns the bytes with which every match begins.
    pub fn prefix(&self) -> Bytes {
        self.0.slice(..self.prefix_bytes())
    }

    fn prefix_bytes(&self) -> usize {
        self.0.iter().position(|byte| b"*?[\\".contains(byte)).unwrap_or(self.0.len())
    }

    /// Returns the pattern as it was written.
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns whether this text, with something after it, could match.
    pub fn may_begin_with(&self, text: &[u8]) -> bool {
        let mut parts = Parts(&self.0);
        for byte in text {
            match parts.next() {
                // A star can cover the rest of the text.
                Some(Part::Star) => return true,
                Some(Part::Byte(only)) if only == *byte => {}
                Some(Part::Set(set)) if set.contains(*byte) => {}
                _ => return false,
            }
        }
        true
    }

    /// Returns whether the whole text matches. For many texts, [`Pattern::matcher`] is faster.
    pub fn matches(&self, text: &[u8]) -> bool {
        let (prefix, rest) = self.0.split_at(self.prefix_bytes());
        text.strip_prefix(prefix).is_some_and(|text| Matcher::new(rest, text.len()).matches(text))
    }

    /// Prepares the pattern for texts of at most this length.
    pub fn matcher(&self, text_bytes_max: usize) -> Matcher {
        Matcher::new(&self.0, text_bytes_max)
    }
}

/// A pattern as an automaton whose states are bits. State `n` means that the text so far matches
/// the pattern up to its `n`th part that is not a star.
#[derive(Debug)]
pub struct Matcher {
    /// The state after the whole pattern. `None` if the pattern is too long for any text.
    last: Option<usize>,
    /// For each byte, the states that it can enter, in as many words as `stars` has.
    entered: Vec<u64>,
    /// The states that any byte keeps, because a star follows.
    stars: Vec<u64>,
}

impl Matcher {
    fn new(pattern: &[u8], text_bytes_max: usize) -> Matcher {
        let last = Parts(pattern).filter(|part| !matches!(part, Part::Star)).take(text_bytes_max + 1).count();
        if last > text_bytes_max {
            return Matcher { last: None, entered: Vec::new(), stars: Vec::new() };
        }
        let words = last / 64 + 1;
        let (mut entered, mut stars) = (vec![0; 256 * words], vec![0; words]);
        let mut state = 0;
        for part in Parts(pattern) {
            state += usize::from(!matches!(part, Part::Star));
            let (word, bit) = (state / 64, 1 << (state % 64));
            let mut enter = |byte: u8| entered[usize::from(byte) * words + word] |= bit;
            match part {
                Part::Star => stars[word] |= bit,
                Part::Byte(byte) => enter(byte),
                Part::Set(set) => (0..=u8::MAX).filter(|byte| set.contains(*byte)).for_each(enter),
            }
        }
        Matcher { last: Some(last), entered, stars }
    }

    /// Returns whether the whole text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        let Some(last) = self.last.filter(|last| *last <= text.len()) else { return false };
        let words = self.stars.len();
        let mut states = vec![0_u64; words];
        states[0] = 1;
        for byte in text {
            let entered = &self.entered[usize::from(*byte) * words..][..words];
            let mut carry = 0;
            for ((word, entered), stars) in states.iter_mut().zip(entered).zip(&self.stars) {
                (*word, carry) = ((((*word << 1) | carry) & entered) | (*word & stars), *word >> 63);
            }
        }
        (states[last / 64] >> (last % 64)) & 1 == 1
    }
}

/// A part of a pattern.
enum Part {
    Star,
    Byte(u8),
    Set(ByteSet),
}

/// The parts of a pattern, in order.
struct Parts<'a>(&'a [u8]);

impl Iterator for Parts<'_> {
    type Item = Part;

    fn next(&mut self) -> Option<Part> {
        let (part, rest) = match self.0 {
            [] => return None,
            [b'*', rest @ ..] => (Part::Star, rest),
            [b'?', rest @ ..] => (Part::Set(ByteSet([u128::MAX; 2])), rest),
            [b'[', set @ ..] => {
                let (set, rest) = ByteSet::parse(set);
                (Part::Set(set), rest)
            }
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (Part::Byte(*byte), rest),
        };
        self.0 = rest;
        Some(part)
    }
}

/// A set of bytes, with a bit for each.
struct ByteSet([u128; 2]);

impl ByteSet {
    /// Returns the set that begins here, and the pattern after it. A set without a closing bracket
    /// ends with the pattern.
    fn parse(pattern: &[u8]) -> (ByteSet, &[u8]) {
        let (is_negated, mut rest) = match pattern {
            [b'^', rest @ ..] => (true, rest),
            rest => (false, rest),
        };
        let mut halves = [0; 2];
        let after = loop {
            let (first, last, after) = match rest {
                [] => break rest,
                [b']', after @ ..] => break after,
                [b'\\', escaped, after @ ..] => (escaped, escaped, after),
                [first, b'-', last, after @ ..] => (first.min(last), first.max(last), after),
                [other, after @ ..] => (other, other, after),
            };
            for (half, start) in halves.iter_mut().zip([0, 128]) {
                let from = |byte: u32| u128::MAX.checked_shl(byte.saturating_sub(start)).unwrap_or(0);
                *half |= from(u32::from(*first)) & !from(u32::from(*last) + 1);
            }
            rest = after;
        };
        (ByteSet(if is_negated { halves.map(|half| !half) } else { halves }), after)
    }

    fn contains(&self, byte: u8) -> bool {
        (self.0[usize::from(byte / 128)] >> (byte % 128)) & 1 == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &'static str, text: &str) -> bool {
        Pattern::new(pattern.into()).matches(text.as_bytes())
    }

    #[test]
    fn patterns_match_as_in_redis() {
        let matching = [
            ("*", ""),
            ("h?llo", "hello"),
            ("h*llo", "heeeello"),
            ("*a*b*c", "xxaxbabcc"),
            ("h[ae]llo", "hallo"),
            ("h[^e]llo", "hallo"),
            ("h[a-b]llo", "hbllo"),
            ("h[b-a]llo", "hbllo"),
            ("\\*x\\?", "*x?"),
            ("[\\]]", "]"),
            ("a[bc", "ab"),
        ];
        for (pattern, text) in matching {
            assert!(matches(pattern, text), "{pattern} {text}");
        }
        let others = [("", "a"), ("?", ""), ("h[^e]llo", "hello"), ("h*llo", "hellox"), ("a\\*", "ab"), ("*b", "bc")];
        for (pattern, text) in others {
            assert!(!matches(pattern, text), "{pattern} {text}");
        }
        assert!(!Pattern::new("*a".repeat(2_000).into()).matches(&[b'a'; 1_999]), "the time is not exponential");
        assert_eq!(Pattern::new("user:[12]*".into()).prefix(), "user:");
    }

    #[test]
    fn long_patterns_and_all_bytes_match() {
        let text = [&[b'a'; 200][..], b"b\xff"].concat();
        let is_match = |pattern: Vec<u8>| {
            let pattern = Pattern::new(pattern.into());
            assert_eq!(pattern.matcher(4_096).matches(&text), pattern.matches(&text));
            pattern.matches(&text)
        };
        for count in [62, 63, 64, 127, 128, 200, 201] {
            assert_eq!(is_match([b"*", &vec![b'a'; count][..], b"b?"].concat()), count <= 200, "{count}");
            assert_eq!(is_match([&b"?*".repeat(count)[..], b"b*"].concat()), count <= 200, "{count}");
        }
        assert!(is_match(b"*[a-\xff]".to_vec()) && is_match(b"*[^\0-\xfe]".to_vec()));
        assert!(!is_match(b"*[\x7f-\xfe]".to_vec()) && !is_match(b"?".repeat(1 << 20)));
    }

    #[test]
    fn a_pattern_tells_how_its_matches_can_begin() {
        let may_begin =
            |pattern: &'static str, text: &str| Pattern::new(pattern.into()).may_begin_with(text.as_bytes());
        for pattern in ["*", "user:*", "user:1", "u*x", "[a-z]ser:?", "user:"] {
            assert!(may_begin(pattern, "user:"), "{pattern}");
        }
        for pattern in ["", "user", "other:*", "[^u]*", "users*"] {
            assert!(!may_begin(pattern, "user:"), "{pattern}");
        }
    }
}
