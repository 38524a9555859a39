//! `OpenSession`: opens a session in the bucket's group. Its id is the version of this write.
//! A session with an [`Owner`] is stored under another number.
//!
//! ```text
//! command  nothing
//! reply    session u64
//! ```

use crate::machine::applier::Applier;
use crate::operation::{Owner, Reply};

impl Applier<'_> {
    pub(super) fn open_session(&mut self, owner: Option<Owner>) -> Reply {
        let version = self.next_version();
        self.machine.meta.version = version;
        let generation = self.machine.generation();
        let id = owner.map_or(version.0, |owner| owner.stored_number(version.0));
        self.machine.sessions.open(id, self.index, generation, &mut self.writes);
        Reply::SessionOpened { session: version.0 }
    }
}
