//! Lists the sessions for the [reference model](crate::model).

use imbl::OrdMap;

use super::{Session, Sessions};
use crate::model::state::{self as plain, Note};

impl Sessions {
    pub(in crate::machine) fn contents(&self) -> OrdMap<u64, plain::Session> {
        let contents = |session: &Session| plain::Session {
            bucket: Note::default(),
            first_unacked: session.first_unacked,
            replies: session.replies.keys().map(|sequence| (*sequence, Note(None))).collect(),
        };
        self.by_id.iter().map(|(id, session)| (*id, contents(session))).collect()
    }
}
