//! The byte format of a cluster's members.
//!
//! ```text
//! format u8 = 8 | changes u64 | next id u64 | count u16 | count x member | count u16 | count x incarnation u64
//! | the cluster's format u16 | users and roles, as `system::access::directory` says
//! | revoked names, as `system::revoked` says | the setting and the state of backups, as `codec` says
//! member: id u64 | flags u8 | name length u8 | name | address length u16 | address | [incarnation u64]
//!         | [count u16 | count x group u32]
//! ```
//! Numbers are little-endian. Fields in brackets are present when their flag is set: the
//! incarnation, and the groups that have not removed a leaving member yet. The incarnations at the
//! end are of the members that were removed last, oldest first. The flags of members without a vote
//! are set only when the cluster's format has them.
//!
//! If a cluster has ever had a region, the highest bit of the first byte is set, and the regions follow at the end. The
//! next bit says the same of the keys and former members of `system::fencing`, which follow the regions.
//!
//! There are seven older formats:
//! - Format 1 has no incarnations of removed members. It is only read.
//! - Format 2 has no format of the cluster. It is written until that is raised for the first time,
//!   since older versions read no other.
//! - Format 3 has no identities. It is written until there is one.
//! - Format 4 has no revoked names. It is written until there is one.
//! - Format 5 has no setting of backups. It is written while there is none.
//! - Format 6 has no state of backups. It is written while that has its defaults.
//! - Format 7 has identities in place of users and roles. It is written until these are changed in format 18.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes};

use crate::codec::{Codec, Cursor, DecodeError, known_flags};
use crate::limits::{GROUPS_MAX, MEMBERS_MAX, REMOVED_MEMBERS_MAX};
use crate::system::access::Record;
use crate::system::{Identities, Member, Members, Vote};
use crate::types::{GroupId, Incarnation, NodeId};

const FORMAT: u8 = 8;
const FORMAT_WITHOUT_ROLES: u8 = 7;
const FORMAT_WITHOUT_BACKUP_STATE: u8 = 6;
const FORMAT_WITHOUT_BACKUP: u8 = 5;
const FORMAT_WITHOUT_REVOKED: u8 = 4;
const FORMAT_WITHOUT_IDENTITIES: u8 = 3;
const FORMAT_NEVER_RAISED: u8 = 2;
const FORMAT_WITHOUT_REMOVED: u8 = 1;
const HAS_REGIONS: u8 = 1 << 7;
const HAS_FENCING: u8 = 1 << 6;
const HAS_INCARNATION: u8 = 1;
const IS_EXPECTED: u8 = 1 << 1;
const IS_LEAVING: u8 = 1 << 2;
const WAITS_FOR_VOTE: u8 = 1 << 3;
const NEVER_VOTES: u8 = 1 << 4;

impl Members {
    /// Returns the bytes that stores and messages keep.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        let format = match self.format {
            _ if self.identities.has_records() => FORMAT,
            0 => FORMAT_NEVER_RAISED,
            _ if self.backup_state != Default::default() => FORMAT_WITHOUT_ROLES,
            _ if self.backup.is_some() => FORMAT_WITHOUT_BACKUP_STATE,
            _ if self.identities.is_empty() => FORMAT_WITHOUT_IDENTITIES,
            _ if self.identities.revoked_names.is_empty() => FORMAT_WITHOUT_REVOKED,
            _ => FORMAT_WITHOUT_BACKUP,
        };
        let has_regions = self.regions != Default::default();
        let has_fencing = self.fencing != Default::default();
        out.put_u8(format | flag(has_regions, HAS_REGIONS) | flag(has_fencing, HAS_FENCING));
        out.put_u64_le(self.changes);
        out.put_u64_le(self.next_id);
        out.put_u16_le(self.by_id.len() as u16);
        for member in self.by_id.values() {
            member.encode(&mut out);
        }
        out.put_u16_le(self.removed.len() as u16);
        self.removed.iter().for_each(|incarnation| out.put_u64_le(incarnation.0));
        if format >= FORMAT_WITHOUT_IDENTITIES {
            out.put_u16_le(self.format);
        }
        if !self.identities.is_empty() || format >= FORMAT_WITHOUT_BACKUP_STATE {
            self.identities.encode(&mut out);
        }
        if format >= FORMAT_WITHOUT_BACKUP {
            self.identities.encode_revoked_names(&mut out);
        }
        if format >= FORMAT_WITHOUT_BACKUP_STATE {
            self.backup.put(&mut out);
        }
        if format >= FORMAT_WITHOUT_ROLES {
            self.backup_state.put(&mut out);
        }
        if has_regions {
            self.regions.put(&mut out);
        }
        if has_fencing {
            self.fencing.put(&mut out);
        }
        out.into()
    }

    /// Like [`Self::encode`], without the records that have their own keys in the store.
    pub fn encode_for_store(&self) -> Bytes {
        let mut stored = self.clone();
        stored.identities = self.identities.without_records();
        stored.encode()
    }

    /// Adds such a record. `name` is the part of its key behind the kind.
    pub fn load_record(&mut self, name: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        let record = Record::from_bytes(Bytes::copy_from_slice(value))?;
        if record.name().to_bytes() != name || record.validate().is_err() {
            return Err(DecodeError::Malformed("a bad record of a user or a role"));
        }
        self.identities.insert(record);
        Ok(())
    }

    /// Reads and checks what [`Self::encode`] wrote.
    pub fn decode(bytes: Bytes) -> Result<Members, DecodeError> {
        let mut input = Cursor::new(bytes);
        let members = Members::take(&mut input)?;
        input.finish()?;
        Ok(members)
    }

    pub fn take(input: &mut Cursor) -> Result<Members, DecodeError> {
        let first_byte = input.u8()?;
        let format = first_byte & !(HAS_REGIONS | HAS_FENCING);
        if !(FORMAT_WITHOUT_REMOVED..=FORMAT).contains(&format) {
            return Err(DecodeError::UnknownFormat("unknown format of the members"));
        }
        let (changes, next_id) = (input.u64()?, input.u64()?);
        let mut members = Members::default();
        (members.changes, members.next_id) = (changes, next_id);
        let count = input.u16()?;
        if usize::from(count) > MEMBERS_MAX {
            return Err(DecodeError::Malformed("more members than there may be"));
        }
        for _ in 0..count {
            let member = Member::take(input)?;
            let behind = members.by_id.last_key_value().map_or(NodeId(0), |(last, _)| *last);
            if member.id <= behind || member.id.0 >= members.next_id {
                return Err(DecodeError::Malformed("members out of order"));
            }
            members.by_id.insert(member.id, member);
        }
        let removed = if format > FORMAT_WITHOUT_REMOVED { usize::from(input.u16()?) } else { 0 };
        if removed > REMOVED_MEMBERS_MAX {
            return Err(DecodeError::Malformed("more removed members than are remembered"));
        }
        for _ in 0..removed {
            members.removed.push_back(Incarnation(input.u64()?));
        }
        if format >= FORMAT_WITHOUT_IDENTITIES {
            members.format = input.u16()?;
        }
        if format >= FORMAT_WITHOUT_REVOKED {
            members.identities =
                if format == FORMAT { Identities::take_records(input) } else { Identities::take(input) }?;
        }
        if format >= FORMAT_WITHOUT_BACKUP {
            members.identities.take_revoked_names(input)?;
        }
        if format >= FORMAT_WITHOUT_BACKUP_STATE {
            members.backup = Codec::take(input, 0)?;
        }
        if format >= FORMAT_WITHOUT_ROLES {
            members.backup_state = Codec::take(input, 0)?;
        }
        if first_byte & HAS_REGIONS != 0 {
            members.regions = Codec::take(input, 0)?;
            if !members.regions.are_valid() {
                return Err(DecodeError::Malformed("regions that are not possible"));
            }
        }
        if first_byte & HAS_FENCING != 0 {
            members.fencing = Codec::take(input, 0)?;
            if !members.fencing.is_valid() {
                return Err(DecodeError::Malformed("keys or former members that are not possible"));
            }
        }
        Ok(members)
    }
}

fn flag(is_set: bool, flag: u8) -> u8 {
    if is_set { flag } else { 0 }
}

impl Member {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.id.0);
        out.put_u8(
            flag(self.incarnation.is_some(), HAS_INCARNATION)
                | flag(self.expected, IS_EXPECTED)
                | flag(self.leaving.is_some(), IS_LEAVING)
                | flag(self.vote == Vote::Waits, WAITS_FOR_VOTE)
                | flag(self.vote == Vote::Never, NEVER_VOTES),
        );
        out.put_u8(self.name.len() as u8);
        out.put_slice(self.name.as_bytes());
        out.put_u16_le(self.address.len() as u16);
        out.put_slice(self.address.as_bytes());
        if let Some(incarnation) = self.incarnation {
            out.put_u64_le(incarnation.0);
        }
        if let Some(groups) = &self.leaving {
            out.put_u16_le(groups.len() as u16);
            groups.iter().for_each(|group| out.put_u32_le(group.0));
        }
    }

    fn take(input: &mut Cursor) -> Result<Member, DecodeError> {
        let id = NodeId(input.u64()?);
        let known = HAS_INCARNATION | IS_EXPECTED | IS_LEAVING | WAITS_FOR_VOTE | NEVER_VOTES;
        let flags = known_flags(input.u8()?, known)?;
        let vote = match (flags & WAITS_FOR_VOTE, flags & NEVER_VOTES) {
            (0, 0) => Vote::Has,
            (_, 0) => Vote::Waits,
            (0, _) => Vote::Never,
            _ => return Err(DecodeError::Malformed("a member that waits for a vote and never votes")),
        };
        let name_len = usize::from(input.u8()?);
        let name = text(input.take(name_len)?)?;
        let address_len = usize::from(input.u16()?);
        let address = text(input.take(address_len)?)?;
        let incarnation = input.optional_u64(flags & HAS_INCARNATION != 0)?.map(Incarnation);
        let leaving = if flags & IS_LEAVING == 0 { None } else { Some(take_groups(input)?) };
        Ok(Member { id, name, address, incarnation, expected: flags & IS_EXPECTED != 0, leaving, vote })
    }
}

fn take_groups(input: &mut Cursor) -> Result<BTreeSet<GroupId>, DecodeError> {
    let count = usize::from(input.u16()?);
    if count > GROUPS_MAX as usize + 1 {
        return Err(DecodeError::Malformed("more groups than there may be"));
    }
    (0..count).map(|_| input.u32().map(GroupId)).collect()
}

pub(super) fn text(bytes: Bytes) -> Result<String, DecodeError> {
    String::from_utf8(bytes.into()).map_err(|_| DecodeError::Malformed("a text that is not UTF-8"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::system::Founder;
    #[test]
    fn members_decode_as_encoded_and_damage_is_noticed() {
        let mut members = Members::bootstrap(&[1, 2, 3].map(Founder::numbered));
        members.join("n4", "127.0.0.1:9004", Some(Incarnation(44))).unwrap();
        members.join("n5", "127.0.0.1:9005", None).unwrap();
        members.leave(NodeId(2), [GroupId(0), GroupId(7)].into_iter()).unwrap();
        members.join("n6", "127.0.0.1:9006", Some(Incarnation(66))).unwrap();
        members.leave(NodeId(6), [GroupId(0)].into_iter()).unwrap();
        members.left(NodeId(6), GroupId(0));
        let bytes = members.encode();
        assert_eq!(Members::decode(bytes.clone()).unwrap(), members);
        for len in 0..bytes.len() {
            assert!(Members::decode(bytes.slice(..len)).is_err());
        }
        assert_eq!(bytes[0], FORMAT_NEVER_RAISED, "older versions read it");
        let mut raised = members.clone();
        raised.raise_format(6, members.changes() + 1);
        assert_eq!(raised, members, "the members have changed");
        raised.raise_format(6, members.changes());
        assert_eq!((raised.format(), raised.changes()), (6, members.changes() + 1));
        assert_eq!(Members::decode(raised.encode()).unwrap(), raised);
        let mut without_removed = bytes[..bytes.len() - 2 - 8].to_vec();
        without_removed[0] = FORMAT_WITHOUT_REMOVED;
        members.removed.clear();
        assert_eq!(Members::decode(without_removed.into()).unwrap(), members);
    }
}
