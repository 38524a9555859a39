//! Finds the address of a peer. A member may have another address after a restart, as containers
//! do. So a node tries the address in the list of members, the one that the peer has named itself,
//! and those that an operator gave, one after the other.
//!
//! The node that answers must prove that it is this peer, so a wrong address does no harm. The list
//! of members changes only when its address fails and another one works.

/// The attempts to find one peer.
#[derive(Clone, Debug, Default)]
pub struct AddressRotation {
    failures: usize,
}

impl AddressRotation {
    /// Returns the address to dial now: the listed one, or one of the others.
    pub fn next<'a>(&self, listed: &'a str, others: impl IntoIterator<Item = &'a str>) -> &'a str {
        let mut addresses = vec![listed];
        for address in others {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses.get(self.failures % addresses.len()).copied().unwrap_or(listed)
    }

    /// The peer did not answer at this address.
    pub fn failed(&mut self) {
        self.failures = self.failures.wrapping_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_are_tried_and_a_working_one_is_kept() {
        let mut rotation = AddressRotation::default();
        let next = |rotation: &AddressRotation| rotation.next("listed", ["named", "listed", "given"]).to_owned();
        let mut tried = Vec::new();
        for _ in 0..5 {
            tried.push(next(&rotation));
            rotation.failed();
        }
        assert_eq!(tried, ["listed", "named", "given", "listed", "named"]);
        assert_eq!([next(&rotation), next(&rotation)], ["given", "given"]);
        assert_eq!(rotation.next("listed", []), "listed");
    }
}
