//! `OpenSession`: opens a session in the bucket's group. Its id is the version of this write.
//! A session with an [`Owner`] is stored under another number.

use drey_types::name::BucketName;
use drey_types::operation::{Owner, Reply};

use crate::applier::Applier;

impl Applier<'_> {
    pub(super) fn open_session(&mut self, owner: Option<Owner>, bucket: &BucketName) -> Reply {
        let version = self.next_version();
        self.machine.meta.version = version;
        let tenant = self.machine.tenant(owner, bucket);
        let entry = self.applied_entry();
        let id = owner.map_or(version.0, |owner| owner.stored_number(version.0));
        self.machine.sessions.open(id, tenant, entry, &mut self.writes);
        Reply::SessionOpened { session: version.0 }
    }
}
