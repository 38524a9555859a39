//! The byte format of a write to the system group, as part of its command.
//!
//! ```text
//! what u8 | 0: join: flags u8 | name length u8 | name | address length u16 | address | [incarnation u64]
//!           1: leave: member u64
//!           2: left: member u64 | group u32
//!           3: raise format: format u16 | changes u64
//!           4: create identity: only first u8 | the identity, as `system::identities` says
//!           5: revoke identity: name length u8 | name
//!           6: give vote: member u64 | changes u64
//!           7: move: member u64 | address length u16 | address
//! ```
//! Numbers are little-endian. Flag 1 means that an incarnation follows, flag 2 that the new member
//! never votes.

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError, known_flags};
use crate::error::Error;
use crate::format::{FORMAT_MAX, FORMAT_RAISED_FIRST};
use crate::limits::IDENTITY_NAME_BYTES_MAX;
use crate::system::encoding::text;
use crate::system::{Identity, SystemWrite, check_address, check_name};
use crate::types::{GroupId, Incarnation, NodeId};

const JOIN: u8 = 0;
const LEAVE: u8 = 1;
const LEFT: u8 = 2;
const RAISE_FORMAT: u8 = 3;
const CREATE_IDENTITY: u8 = 4;
const REVOKE_IDENTITY: u8 = 5;
const GIVE_VOTE: u8 = 6;
const MOVE: u8 = 7;
const HAS_INCARNATION: u8 = 1;
const NEVER_VOTES: u8 = 1 << 1;

impl SystemWrite {
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            SystemWrite::Join { name, address, incarnation, never_votes } => {
                let flags = if incarnation.is_some() { HAS_INCARNATION } else { 0 };
                let flags = flags | if *never_votes { NEVER_VOTES } else { 0 };
                out.put_slice(&[JOIN, flags, name.len() as u8]);
                out.put_slice(name.as_bytes());
                out.put_u16_le(address.len() as u16);
                out.put_slice(address.as_bytes());
                if let Some(incarnation) = incarnation {
                    out.put_u64_le(incarnation.0);
                }
            }
            SystemWrite::GiveVote { member, changes } => {
                out.put_u8(GIVE_VOTE);
                out.put_u64_le(member.0);
                out.put_u64_le(*changes);
            }
            SystemWrite::Move { member, address } => {
                out.put_u8(MOVE);
                out.put_u64_le(member.0);
                out.put_u16_le(address.len() as u16);
                out.put_slice(address.as_bytes());
            }
            SystemWrite::Leave { member } => {
                out.put_u8(LEAVE);
                out.put_u64_le(member.0);
            }
            SystemWrite::Left { member, group } => {
                out.put_u8(LEFT);
                out.put_u64_le(member.0);
                out.put_u32_le(group.0);
            }
            SystemWrite::RaiseFormat { format, changes } => {
                out.put_u8(RAISE_FORMAT);
                out.put_u16_le(*format);
                out.put_u64_le(*changes);
            }
            SystemWrite::CreateIdentity { identity, only_first } => {
                out.put_slice(&[CREATE_IDENTITY, u8::from(*only_first)]);
                identity.encode(out);
            }
            SystemWrite::RevokeIdentity { name } => {
                out.put_slice(&[REVOKE_IDENTITY, name.len() as u8]);
                out.put_slice(name.as_bytes());
            }
        }
    }

    pub fn encoded_len(&self) -> usize {
        match self {
            SystemWrite::Join { name, address, incarnation, .. } => {
                3 + name.len() + 2 + address.len() + if incarnation.is_some() { 8 } else { 0 }
            }
            SystemWrite::Leave { .. } => 1 + 8,
            SystemWrite::Move { address, .. } => 1 + 8 + 2 + address.len(),
            SystemWrite::GiveVote { .. } => 1 + 8 + 8,
            SystemWrite::Left { .. } => 1 + 8 + 4,
            SystemWrite::RaiseFormat { .. } => 1 + 2 + 8,
            SystemWrite::CreateIdentity { identity, .. } => 2 + identity.encoded_len(),
            SystemWrite::RevokeIdentity { name } => 2 + name.len(),
        }
    }

    pub fn take(input: &mut Cursor) -> Result<SystemWrite, DecodeError> {
        match input.u8()? {
            JOIN => {
                let flags = known_flags(input.u8()?, HAS_INCARNATION | NEVER_VOTES)?;
                let name_len = usize::from(input.u8()?);
                let name = text(input.take(name_len)?)?;
                let address_len = usize::from(input.u16()?);
                let address = text(input.take(address_len)?)?;
                let incarnation = input.optional_u64(flags & HAS_INCARNATION != 0)?.map(Incarnation);
                Ok(SystemWrite::Join { name, address, incarnation, never_votes: flags & NEVER_VOTES != 0 })
            }
            GIVE_VOTE => Ok(SystemWrite::GiveVote { member: NodeId(input.u64()?), changes: input.u64()? }),
            MOVE => {
                let member = NodeId(input.u64()?);
                let address_len = usize::from(input.u16()?);
                Ok(SystemWrite::Move { member, address: text(input.take(address_len)?)? })
            }
            LEAVE => Ok(SystemWrite::Leave { member: NodeId(input.u64()?) }),
            LEFT => Ok(SystemWrite::Left { member: NodeId(input.u64()?), group: GroupId(input.u32()?) }),
            RAISE_FORMAT => Ok(SystemWrite::RaiseFormat { format: input.u16()?, changes: input.u64()? }),
            CREATE_IDENTITY => {
                let only_first = known_flags(input.u8()?, 1)? != 0;
                Ok(SystemWrite::CreateIdentity { identity: Identity::take(input)?, only_first })
            }
            REVOKE_IDENTITY => {
                let name_len = usize::from(input.u8()?);
                Ok(SystemWrite::RevokeIdentity { name: text(input.take(name_len)?)? })
            }
            _ => Err(DecodeError::Malformed("an unknown write to the system group")),
        }
    }

    /// Refuses writes that no cluster can accept.
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            SystemWrite::Join { name, address, .. } => check_name(name).and_then(|()| check_address(address)),
            SystemWrite::Move { address, .. } => check_address(address),
            SystemWrite::Leave { .. } | SystemWrite::Left { .. } | SystemWrite::GiveVote { .. } => Ok(()),
            SystemWrite::CreateIdentity { identity, .. } => identity.validate(),
            SystemWrite::RevokeIdentity { name } if name.len() > IDENTITY_NAME_BYTES_MAX => {
                Err(Error::NotFound("there is no identity with such a long name".to_owned()))
            }
            SystemWrite::RevokeIdentity { .. } => Ok(()),
            SystemWrite::RaiseFormat { format, .. } if (FORMAT_RAISED_FIRST..=FORMAT_MAX).contains(format) => Ok(()),
            SystemWrite::RaiseFormat { format, .. } => {
                Err(Error::invalid(format!("a cluster cannot be raised to format {format}")))
            }
        }
    }
}
