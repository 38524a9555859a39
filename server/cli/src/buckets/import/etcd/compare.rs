//! Compares a copy with its etcd, page by page.
//!
//! The id of a cluster does not identify it: etcd derives that from its settings, so a rebuilt or restored
//! etcd has the id of the former one.

use std::collections::VecDeque;

use drey_client::Scan;

use super::copy::{Copy, Stopped};
use super::source::ALL;
use crate::output::printable;

impl Copy<'_> {
    /// Fails if the keys, their values or their revisions differ at a revision, within so many pages.
    pub(super) async fn compare(&self, revision: i64, pages_max: usize) -> Result<(), Stopped> {
        let scan = Scan::all().at_version(revision.cast_unsigned());
        let (mut scan, mut copies) = (self.target.scan(scan).await.map_err(Stopped::Drey)?, VecDeque::new());
        let mut next_copy = async || {
            while copies.is_empty()
                && let Some(chunk) = scan.next_chunk().await.map_err(Stopped::Drey)?
            {
                copies.extend(chunk.entries);
            }
            Ok::<_, Stopped>(copies.pop_front())
        };
        let differs =
            |key: &[u8], how| Err(Stopped::Differs(format!("at revision {revision}, `{}` {how}", printable(key))));
        let mut start = ALL;
        for _ in 0..pages_max {
            let (originals, next) = self.source.page(revision, start).await?;
            for original in originals {
                match next_copy().await? {
                    Some(copy) if copy.key < original.key => return differs(&copy.key, "is only in drey"),
                    Some(copy) if copy.key == original.key => {
                        if (copy.version.cast_signed(), copy.value) != (original.mod_revision, original.value) {
                            return differs(&copy.key, "has another value or revision");
                        }
                    }
                    _ => return differs(&original.key, "is only in etcd"),
                }
            }
            let Some(next) = next else {
                return next_copy().await?.map_or(Ok(()), |copy| differs(&copy.key, "is only in drey"));
            };
            start = next;
        }
        Ok(())
    }
}
