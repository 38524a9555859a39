//! Hashes the inputs and outputs of shards for the trace, value by value, which is much faster than
//! to format them as text. The matches name every variant, so that none can be forgotten.

use std::hash::{Hash, Hasher};

use drey_core::{Input, Output};

/// An input, as the trace hashes it.
pub struct InputFingerprint<'a>(pub &'a Input);

/// An output, as the trace hashes it.
pub struct OutputFingerprint<'a>(pub &'a Output);

impl Hash for InputFingerprint<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self.0).hash(state);
        match self.0 {
            Input::Request(id, request) => (id, request).hash(state),
            // The trace already contains the checksum of its frame.
            Input::Message(from, envelope) => (from, envelope.group).hash(state),
            Input::PeerUp(peer, format) => (peer, format).hash(state),
            Input::PeerDown(peer) | Input::PeerGone(peer) => peer.hash(state),
            Input::Members(members) => members.hash(state),
            Input::LogSynced(ticket) => ticket.hash(state),
            Input::LogFailed(ticket, why) => (ticket, why).hash(state),
            Input::SegmentReady(segment) => segment.hash(state),
            Input::Storage(done) => done.hash(state),
            Input::DiskSpace(space) => space.hash(state),
            Input::Settings(settings) => settings.hash(state),
            Input::HandOver | Input::Tick => {}
        }
    }
}

impl Hash for OutputFingerprint<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self.0).hash(state);
        match self.0 {
            // The trace hashes the written bytes separately.
            Output::WriteLog(ticket, write) => (ticket, write.segment, write.offset, write.sequence()).hash(state),
            Output::PrepareSegment(segment) | Output::ReleaseSegment(segment) => segment.hash(state),
            Output::ReleaseEarlierEpochs => {}
            // The trace hashes the sent bytes separately, too.
            Output::Send(to, envelope) => (to, envelope.group).hash(state),
            Output::Storage(job) => job.hash(state),
            Output::Members(members) | Output::Link(members) => members.hash(state),
            Output::Submit(command) => command.hash(state),
            Output::Wake(after_ms) => after_ms.hash(state),
            Output::Reply(id, answer) => (id, answer).hash(state),
            Output::Report(event) => event.hash(state),
        }
    }
}
