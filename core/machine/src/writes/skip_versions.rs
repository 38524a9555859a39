//! `SkipVersions`: raises the group's version, so that later writes exceed the versions of another cluster.

use drey_types::Version;
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::Reply;

use crate::applier::{Applier, Outcome};

impl Applier<'_> {
    pub(super) fn skip_versions(&mut self, last: Version) -> Outcome {
        if !is_on(Mutation::VersionsNotSkipped) {
            self.machine.meta.version = self.machine.meta.version.max(last);
        }
        Ok(Reply::Done)
    }
}
