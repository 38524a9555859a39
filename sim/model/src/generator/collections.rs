//! The writes of collections: the edits of a round, logged operations, and the parts of a load.

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::field_expiry::{Clock, FieldExpiry};
use drey_types::collection::logged_round::LoggedRound;
use drey_types::collection::operation::{ProgramBuilder, Verb};
use drey_types::collection::parts::Parts;
use drey_types::collection::write::{Expected, Step};
use drey_types::collection::{Collection, Edits, Element, Kind, Pages, Part};
use drey_types::error::failure::Failure;
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::name::Key;
use drey_types::operation::Write;

use super::Generator;
use crate::inspection::InspectMachine;
use crate::state::{self, Content};

const KINDS: [Kind; 8] =
    [Kind::Hash, Kind::Hash, Kind::List, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream, Kind::Bitmap];
const VERBS: [Verb; 7] = [
    Verb::PushFront,
    Verb::PushBack,
    Verb::PopFront,
    Verb::PopBack,
    Verb::SetFields,
    Verb::AddMembers,
    Verb::SetScores,
];

fn text(number: u64) -> Bytes {
    number.to_string().into()
}

impl Generator<'_> {
    pub(super) fn collection_write(&self) -> Write {
        match self.dice.below(8) {
            0..=3 => Write::Edits(self.edits()),
            4 | 5 => Write::LoggedRound(self.logged_round()),
            _ => Write::Load { parts: self.parts(), is_restore: self.dice.one_in(4) },
        }
    }

    /// Returns the collection of a key, with its version, unless it has expired.
    fn collection(&self, key: &Key) -> Option<(state::Collection, Version)> {
        let value = self.judge.model.get(&self.name, key.as_bytes()).ok()??;
        if let Content::Collection(collection) = value.content { Some((collection, value.version)) } else { None }
    }

    pub(super) fn collection_keys(&self) -> impl Iterator<Item = Key> {
        let all = self.bucket().into_iter().flat_map(|bucket| &bucket.keys);
        all.filter(|(_, value)| matches!(value.content, Content::Collection(_)))
            .map(|(key, _)| Key::unchecked(key.clone()))
    }

    fn kind_of(&self, key: &Key) -> Kind {
        let present = self.collection(key).filter(|_| !self.dice.one_in(10));
        present.map_or_else(|| self.dice.pick(&KINDS), |(collection, _)| collection.kind)
    }

    fn member(&self) -> Bytes {
        text(self.dice.below(self.dice.pick(&[3, 40])))
    }

    fn element(&self, kind: Kind) -> Element {
        let has_deadlines = self.judge.model.format >= FORMAT_WITH_BOUNDS;
        let id = || format!("{}-0", 1 + self.dice.below(9)).into();
        let number = || text(self.dice.below(5));
        match kind {
            Kind::Hash if has_deadlines && self.dice.one_in(2) => {
                vec![self.member(), self.value(), text(self.duration_ms())]
            }
            Kind::Hash => vec![self.member(), self.value()],
            Kind::List => vec![self.value()],
            Kind::Set => vec![self.member()],
            Kind::SortedSet => vec![self.member(), self.dice.pick(&["-1.5", "0", "2", "inf"]).into()],
            Kind::Bitmap => vec![text(self.dice.pick(&[0, 958, 5_000])), self.dice.pick(&["\0\0\0", "abc"]).into()],
            Kind::Stream => match self.dice.below(12) {
                0 => vec!["state".into(), id(), number(), id()],
                1..=3 => vec!["group".into(), "g".into(), id(), number()],
                4 => vec!["consumer".into(), "g".into(), number(), number(), number()],
                5 => vec!["pending".into(), "g".into(), id(), number(), number(), number()],
                _ => vec![id(), self.member(), self.value()],
            },
        }
    }

    fn elements(&self, kind: Kind) -> Vec<Element> {
        self.dice.several(1, self.dice.pick(&[2, 4, 30]), || self.element(kind))
    }

    /// Draws the parts of a load, which can be left unfinished, be repeated, or leave a gap.
    pub(super) fn parts(&self) -> Parts {
        let part = || {
            let key = self.key();
            let kind = self.kind_of(&key);
            let len =
                self.collection(&key).filter(|_| self.dice.one_in(2)).map_or(0, |(collection, _)| collection.len());
            let part = Part::new(key, kind, self.elements(kind));
            Part {
                position: if self.dice.one_in(6) { len + 1 } else { len },
                ttl_ms: self.dice.maybe(|| self.duration_ms()),
                more: self.dice.one_in(4),
                ..part
            }
        };
        self.dice.several(1, 2, part).into()
    }

    pub(super) fn part_after_gap(&self) -> Parts {
        vec![Part { position: 1_000, ..Part::new(self.key(), Kind::List, self.elements(Kind::List)) }].into()
    }

    fn logged_round(&self) -> LoggedRound {
        let mut round = LoggedRound::default();
        let mut ids = self.dice.maybe(|| self.session_id());
        for _ in 0..=self.dice.below(2) {
            let mut program = ProgramBuilder::default();
            for _ in 0..=self.dice.below(2) {
                let key = self.key();
                let kind = self.kind_of(&key);
                let verb =
                    self.dice.pick_any(VERBS.into_iter().filter(|verb| verb.kind() == kind)).unwrap_or(Verb::PopFront);
                let item = || match verb {
                    Verb::PopFront | Verb::PopBack => Vec::new(),
                    Verb::PushFront | Verb::PushBack => vec![self.value()],
                    Verb::AddMembers => vec![self.member()],
                    Verb::SetFields => vec![self.member(), self.value()],
                    Verb::SetScores => {
                        vec![self.dice.pick(&[-1.5, 0.0, 2.0_f64]).to_be_bytes().to_vec().into(), self.member()]
                    }
                };
                program = program.with(verb, &key, &self.dice.several(1, 3, item).concat()).unwrap_or_default();
            }
            round.push(ids.take(), program.finish());
        }
        round
    }

    /// Draws the write of a round. A plain operation that is refused can follow its edits.
    pub(super) fn edits(&self) -> Edits {
        let key = self.key();
        let found = self.collection(&key);
        let compare = found
            .iter()
            .map(|(_, version)| Expected { key: key.clone(), version: Version(self.about(version.0)) })
            .collect();
        let mut steps = Vec::new();
        if self.dice.one_in(8) {
            steps.push(Step::Op(self.simple_op()));
        } else {
            steps.extend(self.edit(&key, found.is_some() && !self.dice.one_in(10)).ok());
        }
        match self.dice.below(10) {
            0 | 1 => steps.push(Step::Rename { from: key, to: self.key() }),
            2 | 3 => steps.push(Step::Op(self.simple_op())),
            _ => {}
        }
        Edits { adds_data: self.dice.one_in(2), compare, steps }
    }

    /// Changes a collection as a task would.
    fn edit(&self, key: &Key, exists: bool) -> Result<Step, Failure> {
        let Generator { judge, name, dice, .. } = self;
        let mut collection =
            judge.machine.collection_or_new(&judge.store, name, exists.then(|| key.as_bytes()), dice.pick(&KINDS))?;
        collection.has_format_17 = judge.model.format >= FORMAT_WITH_BOUNDS;
        collection.buffered_bytes_max = if collection.has_format_17 { 1 << 20 } else { 0 };
        collection.clock = Clock::at(judge.model.state.clock_ms);
        for _ in 0..=dice.below(3) {
            self.change(&mut collection)?;
        }
        let new = collection.is_new().then(|| collection.kind());
        Ok(Step::Edit { key: key.clone(), new, event: "edit".into(), edits: collection.edits.into() })
    }

    fn change<P: Pages>(&self, collection: &mut Collection<P>) -> Result<(), Failure> {
        let (kind, len) = (collection.kind(), collection.len());
        let rank = self.dice.below(len + 1);
        match (self.dice.below(8), kind) {
            (0 | 1, _) => collection.remove_ranks(rank..len.min(rank + self.dice.pick(&[1, 3, 99]))),
            (2, Kind::Hash | Kind::Set) => collection.remove(&self.member()).map(drop),
            (2, Kind::List) => collection.insert(rank, self.value()),
            (3, Kind::List) if rank < len => collection.replace(rank, self.value()),
            (3, Kind::Hash) if rank < len && collection.has_format_17 => {
                let field = collection.cells(rank..rank + 1)?.remove(0).key;
                collection.expire_field(&field, self.dice.maybe(|| self.duration_ms()))
            }
            _ => collection.load(len, &self.elements(kind)),
        }
    }
}
