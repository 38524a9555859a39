//! An entry sets the group's clock, sweeps what is due, and applies its commands in order.

use drey_machine::choices::Choice;
use drey_types::codec::Codec;
use drey_types::collection::logged_round::LoggedReplies;
use drey_types::collection::operation;
use drey_types::error::Error;
use drey_types::format::{FORMAT_WITH_BOUNDS, corrections};
use drey_types::operation::key_uses::{Keys, UsesKeys};
use drey_types::operation::keyspace::KeyspaceWrite;
use drey_types::operation::{Command, HistoryInfo, Reply, Write};

use super::{Expected, Model};
use crate::inspection::DecodedEntry;
use crate::inspection::members::InspectMembers;
use crate::refusal::Why;
use crate::state::{Answer, Event};

/// No limit on sizes is lower than this, except those of a logged round.
pub(super) const LARGE_BYTES: usize = 256 << 10;
const LARGE_ROUND_BYTES: usize = operation::POPPED_BYTES_MAX;

/// What has become of a command, for the statistics of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Applied,
    /// Its id was used before, so it only got the first reply again.
    Repeated,
    Refused(Why),
}

impl Model {
    /// Applies an entry, and compares drey's answers with its own. Afterwards, `events` has what watchers
    /// learn, and `objections` has what drey did wrong.
    pub(crate) fn apply(&mut self, entry: &DecodedEntry, answers: &[Answer], choices: Vec<Choice>) -> Vec<Outcome> {
        self.events.clear();
        self.choices = choices.into();
        self.format = entry.format;
        self.logged_bytes += entry.bytes;
        self.enter_epoch(entry.epoch);
        // The clock never falls.
        if entry.stamp.clock_ms >= self.state.clock_ms.max(1) {
            self.state.clock_ms = entry.stamp.clock_ms;
            self.walls_ahead_ms = entry.stamp.walls_ahead_ms;
        }
        self.term = entry.term;
        self.pause_leases_after_election();
        if entry.ends_outage {
            self.restart_leases();
        }

        self.sweep_keys();
        self.sweep_leases();
        self.insist(entry.commands.len() == answers.len(), || "each command has one reply".to_owned());
        let mut outcomes = Vec::new();
        for (command, answer) in entry.commands.iter().zip(answers) {
            self.note_user_names();
            match command {
                Some((command, receipts)) => outcomes.push(self.round(command, receipts, answer)),
                None => _ = self.expect_refusal(Why::Invalid, answer),
            }
        }
        self.sweep_fields(entry.is_fenced);
        self.sweep_histories();

        let unexpected = std::mem::take(&mut self.choices);
        self.insist(unexpected.is_empty(), || format!("nothing calls for {unexpected:?}"));
        outcomes
    }

    /// A certificate with the name of a revoked user must never count as that of a node.
    fn note_user_names(&mut self) {
        let cluster = self.state.cluster.as_ref().filter(|it| it.is_enforced && it.format >= FORMAT_WITH_BOUNDS);
        self.user_names.extend(cluster.into_iter().flat_map(|it| it.users()).map(|user| user.name.clone()));
    }

    /// Returns what a write would probably lead to. The model lacks drey's choices for it.
    pub(crate) fn foresee(&self, command: &Command) -> Outcome {
        if command.validate().is_err() {
            return Outcome::Refused(Why::Invalid);
        }
        self.clone().write(command, &Ok(Reply::Done)).map_or_else(Outcome::Refused, |_| Outcome::Applied)
    }

    /// After a recovery, versions continue above all that the lost members can have used. An importing keyspace
    /// skips them when its import ends.
    fn enter_epoch(&mut self, epoch: u64) {
        if epoch <= self.epoch {
            return;
        }
        self.epoch = epoch;
        self.state.version = self.state.version.of_next_epoch();
        let version = self.state.version;
        for name in self.names() {
            let skips_later =
                self.import_of_keyspace(&name).is_some() && self.format >= corrections::RECOVERY_SKIPS_ALL_INDEXES;
            if !skips_later && let Ok(history) = self.history_mut(&name) {
                history.skip_to(version);
            }
        }
    }

    /// Applies a write whole, or refuses it without an effect.
    pub(super) fn write_and_compare(&mut self, command: &Command, answer: &Answer) -> Outcome {
        let before = self.clone();
        self.history_bytes_before = self.history(&command.bucket).map_or(0, |history| history.bytes);
        let expected = self.write(command, answer);
        if expected.is_ok() {
            self.check_reported_keys(command, before.events.len());
        }
        let agrees = match (&expected, answer) {
            (Ok(expected), Ok(reply)) => self.is_expected(expected, reply),
            (Err(why), Err(error)) => why.is_reported_as(error),
            _ => false,
        };
        if !agrees && answer.as_ref().is_err_and(|error| before.may_be_too_large(command, error)) {
            self.return_to(before);
            return Outcome::Refused(Why::TooLarge);
        }
        // The steps of a restore and of an import from etcd can be repeated, so a refused one may keep what
        // it has done. Nothing else may.
        let is_atomic = !matches!(command.write, Write::Replay { .. } | Write::Keyspace(KeyspaceWrite::Import { .. }));
        if expected.is_err() && is_atomic {
            self.return_to(before);
        }
        self.insist(agrees, || format!("{command:?}\n    has the reply {answer:?}\n    instead of {expected:?}"));
        expected.map_or_else(Outcome::Refused, |_| Outcome::Applied)
    }

    /// A write changes only keys that it reports to the policies. Its events begin at the position `first`.
    fn check_reported_keys(&mut self, command: &Command, first: usize) {
        let is_reported = |event: &Event| {
            command.write.any_key_use(|key_use| match key_use.keys {
                _ if !key_use.changes() => false,
                Keys::Stored => true,
                Keys::Range(range) if event.key.is_empty() => range.is_everything(),
                Keys::Range(range) => range.contains(&event.key),
                Keys::One(key) => *key == event.key,
            })
        };
        // An import also drops its staged copies, which nobody else uses.
        let is_staging = |event: &Event| event.key.is_empty() && event.bucket != command.bucket;
        let hidden = self.events.iter().skip(first).find(|event| !is_reported(event) && !is_staging(event)).cloned();
        self.insist(hidden.is_none(), || format!("{command:?} does not report its change {hidden:?}"));
    }

    /// Takes a refused write back. The acknowledgements of its tasks still count.
    fn return_to(&mut self, mut before: Model) {
        before.state.sessions = std::mem::take(&mut self.state.sessions);
        *self = before;
    }

    /// The model does not repeat how drey measures writes and replies. It lets drey refuse a write for its
    /// size once the group has seen enough data to reach a limit.
    fn may_be_too_large(&self, command: &Command, error: &Error) -> bool {
        let large_bytes = if matches!(command.write, Write::LoggedRound(_)) { LARGE_ROUND_BYTES } else { LARGE_BYTES };
        let stored_bytes = self.bucket(&command.bucket).map_or(0, |bucket| bucket.bytes_with_history());
        Why::TooLarge.is_reported_as(error) && stored_bytes as usize + command.encoded_len() >= large_bytes
    }

    pub(super) fn has_seen_much_data(&self) -> bool {
        self.logged_bytes >= LARGE_BYTES
    }

    fn is_expected(&self, expected: &Expected, reply: &Reply) -> bool {
        match (expected, reply) {
            // The size in this reply lacks the changes of the same entry.
            (Expected::Reply(Reply::Histories(expected)), Reply::Histories(found)) => {
                let without_size = |info: &Option<_>| info.map(|info| HistoryInfo { bytes: 0, ..info });
                expected.iter().map(without_size).eq(found.iter().map(without_size))
            }
            (Expected::Reply(expected), reply) => expected == reply,
            (Expected::Members(expected), Reply::Members { id, members }) => {
                expected == id && self.state.cluster == Some(members.contents())
            }
            (Expected::Round { has_effects, tasks }, Reply::Task(bytes)) => {
                let Ok(found) = LoggedReplies::from_bytes(bytes.clone()) else { return false };
                let answers = |reply: &bytes::Bytes| {
                    let all = operation::Answer::all_of(reply.clone()).unwrap_or_default().into_iter();
                    all.map(|answer| (answer.returned, answer.origin.map(|origin| origin.ttl_ms))).collect::<Vec<_>>()
                };
                found.has_effects == *has_effects && found.replies.iter().map(answers).eq(tasks.iter().cloned())
            }
            (Expected::Members(_) | Expected::Round { .. }, _) => false,
        }
    }
}
