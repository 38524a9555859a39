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

    /// Prepares the pattern for many texts of at most this length, of which few may match.
    pub fn compile(&self, text_bytes_max: usize) -> CompiledPattern {
        // The parts before the first star, and those behind the last one so far.
        let (mut head, mut tail, mut has_middle) = (0, None, false);
        for part in Parts(&self.0) {
            match (part, &mut tail) {
                (Part::Star, tail) => has_middle |= tail.replace(0).is_some_and(|parts| parts > 0),
                (_, Some(tail)) => *tail += 1,
                (_, None) => head += 1,
            }
        }
        let form =
            if has_middle { Form::Searching(self.matcher(text_bytes_max)) } else { Form::Anchored { head, tail } };
        CompiledPattern { pattern: self.clone(), form }
    }

    /// Prepares the pattern for texts of at most this length.
    pub fn matcher(&self, text_bytes_max: usize) -> Matcher {
        Matcher::new(&self.0, text_bytes_max)
    }
}

/// A pattern in the form that matches fastest, and whose cost is known.
#[derive(Debug)]
pub struct CompiledPattern {
    pattern: Pattern,
    form: Form,
}

#[derive(Debug)]
enum Form {
    /// There is nothing between two stars, so each part has a fixed place: so many at the beginning of
    /// a text, and so many at its end if there is a star.
    Anchored {
        head: usize,
        tail: Option<usize>,
    },
    Searching(Matcher),
}

impl CompiledPattern {
    /// Returns whether the whole text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        let (head, tail) = match self.form {
            Form::Searching(ref matcher) => return matcher.matches(text),
            Form::Anchored { head, tail: None } if text.len() == head => (head, 0),
            Form::Anchored { head, tail: Some(tail) } if text.len() >= head + tail => (head, tail),
            Form::Anchored { .. } => return false,
        };
        let mut bytes = text[..head].iter().chain(&text[text.len() - tail..]);
        Parts(&self.pattern.0).all(|part| match part {
            Part::Star => true,
            Part::Byte(only) => bytes.next() == Some(&only),
            Part::Set(set) => bytes.next().is_some_and(|byte| set.contains(*byte)),
        })
    }

    /// Returns the most work of a match with a text of this length. A step compares one byte with 64
    /// positions of a pattern.
    pub fn steps(&self, text_bytes: usize) -> usize {
        /// An anchored pattern is parsed for each match.
        const STEPS_PER_PARSED_BYTE: usize = 8;
        match &self.form {
            Form::Anchored { .. } => STEPS_PER_PARSED_BYTE * self.pattern.0.len(),
            Form::Searching(matcher) => matcher.stars.len() * text_bytes,
        }
    }

    /// Returns whether a text with this beginning may have to be searched to its end.
    pub fn searches_behind(&self, beginning: &[u8]) -> bool {
        let Form::Searching(matcher) = &self.form else { return false };
        let accepts_any_rest = matcher.ends_with_star() && matcher.matches(beginning);
        self.pattern.may_begin_with(beginning) && !accepts_any_rest
    }

    /// Returns the memory that it needs in addition to the pattern.
    pub fn bytes(&self) -> usize {
        match &self.form {
            Form::Anchored { .. } => 0,
            Form::Searching(matcher) => size_of::<u64>() * (matcher.entered.len() + matcher.stars.len()),
        }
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
        let (words, last_bit) = (self.stars.len(), 1 << (last % 64));
        // Nothing leaves the last state if a star follows it.
        let final_bit = self.stars[words - 1] & last_bit;
        if let [stars] = self.stars[..] {
            let mut states = 1;
            for byte in text {
                states = ((states << 1) & self.entered[usize::from(*byte)]) | (states & stars);
                if states == 0 || states & final_bit != 0 {
                    break;
                }
            }
            return states & last_bit != 0;
        }
        let mut states = vec![0_u64; words];
        states[0] = 1;
        for byte in text {
            let entered = &self.entered[usize::from(*byte) * words..][..words];
            let (mut carry, mut any) = (0, 0);
            for ((word, entered), stars) in states.iter_mut().zip(entered).zip(&self.stars) {
                (*word, carry) = ((((*word << 1) | carry) & entered) | (*word & stars), *word >> 63);
                any |= *word;
            }
            if any == 0 || states[words - 1] & final_bit != 0 {
                break;
            }
        }
        states[words - 1] & last_bit != 0
    }

    fn ends_with_star(&self) -> bool {
        self.last.is_some_and(|last| (self.stars[last / 64] >> (last % 64)) & 1 == 1)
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
        let (pattern, text) = (Pattern::new(pattern.into()), text.as_bytes());
        assert_eq!(pattern.compile(4_096).matches(text), pattern.matches(text), "{pattern:?}");
        pattern.matches(text)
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

    /// The definition, which backtracks.
    fn matches_slowly(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([], text) => text.is_empty(),
            ([b'*', rest @ ..], text) => (0..=text.len()).any(|skipped| matches_slowly(rest, &text[skipped..])),
            ([part, rest @ ..], [byte, text @ ..]) => [b'?', *byte].contains(part) && matches_slowly(rest, text),
            (_, []) => false,
        }
    }

    #[test]
    fn all_short_patterns_match_as_defined_once_they_are_compiled() {
        let all = |letters: &'static [u8]| {
            let word = move |length, number: usize| -> Vec<u8> {
                (0..length).map(|place| letters[number / letters.len().pow(place) % letters.len()]).collect()
            };
            (0..=5).flat_map(move |length| (0..letters.len().pow(length)).map(move |number| word(length, number)))
        };
        for pattern in all(b"ab?*") {
            let compiled = Pattern::new(pattern.clone().into()).compile(5);
            for text in all(b"ab") {
                assert_eq!(compiled.matches(&text), matches_slowly(&pattern, &text), "{pattern:?} {text:?}");
            }
        }
    }

    #[test]
    fn only_a_part_between_two_stars_needs_a_search() {
        let compiled = |pattern: &'static str| Pattern::new(pattern.into()).compile(4_096);
        assert_eq!(["a**b", "*a*"].map(|pattern| compiled(pattern).steps(4_096)), [32, 4_096]);
        let searches = ["k:*a", "k*:*", "x*a*", "k:*a*"].map(|pattern| compiled(pattern).searches_behind(b"k:"));
        assert_eq!(searches, [false, false, false, true]);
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
