//! Lists the sessions for the reference model.

use drey_machine::sessions::{Session, Sessions};
use imbl::OrdMap;

use crate::state::{self as plain, Note};

/// What the model reads of [`Sessions`].
pub(crate) trait InspectSessions {
    fn contents(&self) -> OrdMap<u64, plain::Session>;
}

impl InspectSessions for Sessions {
    fn contents(&self) -> OrdMap<u64, plain::Session> {
        let contents = |session: &Session| plain::Session {
            bucket: Note::default(),
            first_unacked: session.first_unacked,
            replies: session.replies.keys().map(|sequence| (*sequence, Note(None))).collect(),
        };
        self.by_id.iter().map(|(id, session)| (*id, contents(session))).collect()
    }
}
