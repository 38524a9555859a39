//! The handshake at the start of a link between peers. The dialing node says who it is, and which
//! member it wants to reach. The other node answers with the same, or with a refusal, and then
//! closes the link.
//!
//! ```text
//! magic "DREYPEER" | format u16 | oldest format u16 | kind u8 | cluster u128 | epoch u64 | from u64 | incarnation u64
//! | to u64 | shard u32 | shards u32 | link u64 | members u64 | text length u16 | text | crc32c u32            (little endian)
//! ```
//! The text of a refusal is its reason, and perhaps a zero byte and a [`Fence`]. Otherwise, the text is the version of the sender's program,
//! a zero byte, and fields, each with `kind u8 | length u8 | bytes`. Readers skip unknown kinds of
//! fields, and older versions skip all fields.
//!
//! [`super::known_peers`] decides which links a node accepts.

use drey_types::format::{FORMAT, FORMAT_OLDEST};
use drey_types::printable::printable;
use drey_types::{ClusterId, Incarnation, NodeId};
use thiserror::Error;

use crate::wire::fence::Fence;

/// The first bytes, by which a listener distinguishes peers from other protocols.
pub const MAGIC: &[u8; 8] = b"DREYPEER";
/// The length of a handshake without its text and checksum, in bytes.
pub const FIXED_BYTES: usize = 8 + 2 + 2 + 1 + 16 + 8 + 8 + 8 + 8 + 4 + 4 + 8 + 8 + 2;
const ACCEPTS: u8 = 0;
const REFUSES: u8 = 1;
const REFUSES_PERMANENTLY: u8 = 2;
const REFUSES_UNTIL_DIALED: u8 = 3;

/// The maximum size of the text, in bytes.
const TEXT_BYTES_MAX: usize = 512;
/// The maximum size of a program's version, in bytes.
const VERSION_BYTES_MAX: usize = 64;

const FIELD_PROCESS: u8 = 1;
const FIELD_ADDRESS: u8 = 2;
const FIELD_CLUSTER: u8 = 3;
const FIELD_RELAY: u8 = 4;
const FIELD_CHALLENGE: u8 = 5;

/// The handshake of one end of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The newest format that the sender supports.
    pub format: u16,
    /// The oldest format that the sender accepts. Once the cluster's format was raised, it is that
    /// one.
    pub oldest: u16,
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The epoch of the sender's cluster. It grows with each recovery from a lost quorum.
    pub epoch: u64,
    /// The sender.
    pub from: NodeId,
    /// The incarnation of the sender's data directory.
    pub incarnation: Incarnation,
    /// The node that the sender wants to reach.
    pub to: NodeId,
    /// The sender's shard.
    pub shard: u32,
    /// The number of shards that the sender has.
    pub shards: u32,
    /// Identifies the link. A later link between the same shards has a higher number.
    pub link: u64,
    /// The version of the members that the sender knows: `system::Members::changes`.
    pub members: u64,
    /// Identifies the sender's process. Drawn at its start; 0 if its version does not send it.
    pub process: u64,
    /// Where others reach the sender. Empty if its version does not send it.
    pub address: String,
    /// None: the sender accepts the link. Otherwise, it refuses the link.
    pub refused: Option<Refusal>,
}

/// What one end of a link asks of the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demands {
    /// The member to which the other end is to relay the link.
    pub relay_target: Option<NodeId>,
    /// Random bytes. They ask the other end to sign both handshakes with its member key.
    pub challenge: Option<[u8; 16]>,
}

/// What a node says about the id of its cluster that clients see. [`Hello::cluster`] is the id that
/// the cluster was founded with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnnouncedId {
    /// Nothing: its version knows only the founding id.
    Unsupported,
    /// It is a founder, and has not agreed with the others yet.
    Pending,
    /// The id.
    Agreed(ClusterId),
}

/// Why a node refuses a link to another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason for people. It has only printable characters.
    pub reason: String,
    /// How long it lasts.
    pub duration: RefusalDuration,
}

/// How long a refusal lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalDuration {
    /// A later attempt may be accepted.
    Temporary,
    /// Until the refusing node has dialed the other one.
    UntilDialed,
    /// Forever: the refused node is no longer a member, or has lost its disk.
    Permanent,
}

/// Why a link was refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HandshakeError {
    /// The bytes are not a handshake.
    #[error("not a drey node: {0}")]
    Malformed(&'static str),
    /// The peer's version is too new or too old.
    #[error(
        "incompatible versions of drey: the peer supports protocol versions {oldest} to {newest}, this node \
         {FORMAT_OLDEST} to {FORMAT}"
    )]
    Format {
        /// The oldest format that the peer supports.
        oldest: u16,
        /// The newest format that the peer supports.
        newest: u16,
    },
    /// The peer, or this node, cannot read the cluster's present format.
    #[error(
        "node {who} runs a version of drey that is too old: it reads data formats up to {newest}, and the cluster \
         uses {needed}. Start a newer one"
    )]
    TooOld {
        /// The node with the old version.
        who: NodeId,
        /// The newest format that it reads.
        newest: u16,
        /// The cluster's format.
        needed: u16,
    },
    /// The peer refused.
    #[error("refused by the peer: {}", .0.reason)]
    Refused(Refusal),
    /// The peer is not the expected one.
    #[error("{0}")]
    Mismatch(String),
    /// The peer belongs to another cluster.
    #[error("the peer belongs to cluster {0}, this node to {1}")]
    OtherCluster(ClusterId, ClusterId),
    /// The peer may be who it says it is, but has not proven it.
    #[error("node {0} is not verified yet: this node first connects to its known address")]
    Unverified(NodeId),
    /// The peer must not take part in this cluster any more.
    #[error("{0}")]
    Removed(String),
}

impl Hello {
    /// Returns the bytes to send.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with_version("")
    }

    /// Returns the bytes to send, with the version of the sender's program, which is shown to
    /// people. A refusal has no space for it.
    pub fn encode_with_version(&self, version: &str) -> Vec<u8> {
        self.encode_announcing(version, AnnouncedId::Unsupported)
    }

    /// Like [`Hello::encode_with_version`], and also announces the id of the cluster.
    pub fn encode_announcing(&self, version: &str, id: AnnouncedId) -> Vec<u8> {
        self.encode_demanding(version, id, Demands::default())
    }

    /// Like [`Hello::encode_announcing`], with demands. A refusal has no space for them.
    pub fn encode_demanding(&self, version: &str, id: AnnouncedId, demands: Demands) -> Vec<u8> {
        self.encode_with_text(&self.text(version, id, demands))
    }

    /// Returns the bytes of a refusal that also tells of a forced promotion.
    pub fn encode_with_fence(&self, fence: &Fence) -> Vec<u8> {
        let fence = fence.encode();
        let reason = self.refused.as_ref().map_or("", |refusal| &refusal.reason);
        self.encode_with_text(&[cut(reason, TEXT_BYTES_MAX - 1 - fence.len()).as_bytes(), &[0], &fence].concat())
    }

    /// Returns the fence in a complete handshake, if it has one.
    pub fn fence(bytes: &[u8]) -> Option<Fence> {
        Hello::decode(bytes).ok()?.refused.filter(|refusal| refusal.duration == RefusalDuration::Permanent)?;
        let text = bytes.get(FIXED_BYTES..bytes.len().checked_sub(4)?)?;
        Fence::decode(text.splitn(2, |byte| *byte == 0).nth(1)?)
    }

    fn encode_with_text(&self, text: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(FIXED_BYTES + text.len() + 4);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&self.format.to_le_bytes());
        out.extend_from_slice(&self.oldest.to_le_bytes());
        out.push(match self.refused.as_ref().map(|refusal| refusal.duration) {
            None => ACCEPTS,
            Some(RefusalDuration::Temporary) => REFUSES,
            Some(RefusalDuration::UntilDialed) => REFUSES_UNTIL_DIALED,
            Some(RefusalDuration::Permanent) => REFUSES_PERMANENTLY,
        });
        out.extend_from_slice(&self.cluster.0.to_le_bytes());
        for number in [self.epoch, self.from.0, self.incarnation.0, self.to.0] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&self.shard.to_le_bytes());
        out.extend_from_slice(&self.shards.to_le_bytes());
        out.extend_from_slice(&self.link.to_le_bytes());
        out.extend_from_slice(&self.members.to_le_bytes());
        out.extend_from_slice(&(text.len() as u16).to_le_bytes());
        out.extend_from_slice(text);
        let checksum = crc32c::crc32c(&out);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    fn text(&self, version: &str, id: AnnouncedId, demands: Demands) -> Vec<u8> {
        if let Some(refusal) = &self.refused {
            return cut(&refusal.reason, TEXT_BYTES_MAX).as_bytes().to_vec();
        }
        let mut text = cut(version, VERSION_BYTES_MAX).as_bytes().to_vec();
        if self.process == 0 {
            return text;
        }
        text.push(0);
        let mut put = |kind, field: &[u8]| {
            text.extend_from_slice(&[kind, field.len() as u8]);
            text.extend_from_slice(field);
        };
        put(FIELD_PROCESS, &self.process.to_le_bytes());
        put(FIELD_ADDRESS, cut(&self.address, usize::from(u8::MAX)).as_bytes());
        demands.relay_target.iter().for_each(|target| put(FIELD_RELAY, &target.0.to_le_bytes()));
        demands.challenge.iter().for_each(|challenge| put(FIELD_CHALLENGE, challenge));
        match id {
            AnnouncedId::Unsupported => {}
            AnnouncedId::Pending => put(FIELD_CLUSTER, &[]),
            AnnouncedId::Agreed(id) => put(FIELD_CLUSTER, &id.0.to_le_bytes()),
        }
        text
    }

    /// Returns the answer that refuses `hello`. It repeats what the other end said. About this
    /// node, it only has a digest of the incarnation, and only if the other end needs it to
    /// recognize this node when it dials. A former member also gets the cluster's epoch.
    pub fn refuse(&self, hello: &Hello, refusal: Refusal) -> Hello {
        let epoch = if refusal.duration == RefusalDuration::Permanent { self.epoch } else { hello.epoch };
        let digest = if refusal.duration == RefusalDuration::UntilDialed { self.incarnation.digest() } else { 0 };
        Hello {
            epoch,
            from: hello.to,
            to: hello.from,
            incarnation: Incarnation(digest),
            members: 0,
            process: 0,
            address: String::new(),
            refused: Some(refusal),
            ..hello.clone()
        }
    }

    /// Returns the format of a link between this end and the other one.
    pub fn common_format(&self, other: &Hello) -> u16 {
        self.format.min(other.format)
    }

    /// Returns the length of the whole handshake, given its first [`FIXED_BYTES`].
    pub fn length(fixed: &[u8; FIXED_BYTES]) -> Result<usize, HandshakeError> {
        if !fixed.starts_with(MAGIC) {
            return Err(HandshakeError::Malformed("wrong magic"));
        }
        let text = u16::from_le_bytes([fixed[FIXED_BYTES - 2], fixed[FIXED_BYTES - 1]]) as usize;
        if text > TEXT_BYTES_MAX {
            return Err(HandshakeError::Malformed("its text is too long"));
        }
        Ok(FIXED_BYTES + text + 4)
    }

    /// Returns the version of the program that sent a handshake, if it is in there.
    pub fn version(bytes: &[u8]) -> Option<String> {
        if Hello::decode(bytes).ok()?.refused.is_some() {
            return None;
        }
        let text = bytes.get(FIXED_BYTES..bytes.len().checked_sub(4)?)?;
        let text = std::str::from_utf8(text.split(|byte| *byte == 0).next()?).ok()?;
        // The version is shown on terminals.
        let is_plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        is_plain.then(|| text.to_owned())
    }

    /// Decodes a complete handshake.
    pub fn decode(bytes: &[u8]) -> Result<Hello, HandshakeError> {
        Hello::decode_announced(bytes).map(|(hello, _)| hello)
    }

    /// Decodes a complete handshake, and what it says about the id of the cluster.
    pub fn decode_announced(bytes: &[u8]) -> Result<(Hello, AnnouncedId), HandshakeError> {
        Hello::decode_demanding(bytes).map(|(hello, id, _)| (hello, id))
    }

    /// Like [`Hello::decode_announced`], and also returns the demands of the sender.
    pub fn decode_demanding(bytes: &[u8]) -> Result<(Hello, AnnouncedId, Demands), HandshakeError> {
        let fixed = bytes.first_chunk::<FIXED_BYTES>().ok_or(HandshakeError::Malformed("cut short"))?;
        if Hello::length(fixed)? != bytes.len() {
            return Err(HandshakeError::Malformed("wrong length"));
        }
        let (content, checksum) = bytes.split_last_chunk::<4>().ok_or(HandshakeError::Malformed("cut short"))?;
        if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
            return Err(HandshakeError::Malformed("wrong checksum"));
        }
        let mut rest = &content[MAGIC.len()..];
        let (newest, oldest) = (take_u16(&mut rest)?, take_u16(&mut rest)?);
        if oldest > FORMAT || newest < FORMAT_OLDEST {
            return Err(HandshakeError::Format { oldest, newest });
        }
        let [kind] = take::<1>(&mut rest)?;
        let mut hello = Hello {
            format: newest,
            oldest,
            cluster: ClusterId(u128::from_le_bytes(take(&mut rest)?)),
            epoch: u64::from_le_bytes(take(&mut rest)?),
            from: NodeId(u64::from_le_bytes(take(&mut rest)?)),
            incarnation: Incarnation(u64::from_le_bytes(take(&mut rest)?)),
            to: NodeId(u64::from_le_bytes(take(&mut rest)?)),
            shard: u32::from_le_bytes(take(&mut rest)?),
            shards: u32::from_le_bytes(take(&mut rest)?),
            link: u64::from_le_bytes(take(&mut rest)?),
            members: u64::from_le_bytes(take(&mut rest)?),
            process: 0,
            address: String::new(),
            refused: None,
        };
        take_u16(&mut rest)?;
        let duration = match kind {
            ACCEPTS => {
                let (id, demands) = hello.take_fields(rest)?;
                return Ok((hello, id, demands));
            }
            REFUSES_PERMANENTLY => RefusalDuration::Permanent,
            REFUSES_UNTIL_DIALED => RefusalDuration::UntilDialed,
            _ => RefusalDuration::Temporary,
        };
        let reason = rest.split(|byte| *byte == 0).next().unwrap_or_default();
        hello.refused = Some(Refusal { reason: text_of(reason), duration });
        Ok((hello, AnnouncedId::Unsupported, Demands::default()))
    }

    /// Reads the fields after the version.
    fn take_fields(&mut self, text: &[u8]) -> Result<(AnnouncedId, Demands), HandshakeError> {
        let mut id = AnnouncedId::Unsupported;
        let mut demands = Demands::default();
        let Some(end) = text.iter().position(|byte| *byte == 0) else { return Ok((id, demands)) };
        let mut rest = &text[end + 1..];
        while !rest.is_empty() {
            let [kind, length] = take::<2>(&mut rest)?;
            let cut_short = HandshakeError::Malformed("a field is cut short");
            let (field, behind) = rest.split_at_checked(usize::from(length)).ok_or(cut_short)?;
            rest = behind;
            match kind {
                FIELD_PROCESS => self.process = take(&mut { field }).map(u64::from_le_bytes)?,
                FIELD_ADDRESS => self.address = text_of(field),
                FIELD_CLUSTER if field.is_empty() => id = AnnouncedId::Pending,
                FIELD_CLUSTER => id = AnnouncedId::Agreed(ClusterId(u128::from_le_bytes(take(&mut { field })?))),
                FIELD_RELAY => demands.relay_target = Some(NodeId(u64::from_le_bytes(take(&mut { field })?))),
                FIELD_CHALLENGE => demands.challenge = Some(take(&mut { field })?),
                _ => {}
            }
        }
        Ok((id, demands))
    }
}

/// Decodes a text so that it is safe to show on a terminal.
fn text_of(bytes: &[u8]) -> String {
    printable(&String::from_utf8_lossy(bytes), TEXT_BYTES_MAX + 1)
}

/// Returns the longest prefix of a text that fits.
fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], HandshakeError> {
    let (taken, left) = rest.split_first_chunk::<N>().ok_or(HandshakeError::Malformed("cut short"))?;
    *rest = left;
    Ok(*taken)
}

fn take_u16(rest: &mut &[u8]) -> Result<u16, HandshakeError> {
    Ok(u16::from_le_bytes(take(rest)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello() -> Hello {
        Hello {
            format: FORMAT,
            oldest: FORMAT_OLDEST,
            cluster: ClusterId(7),
            epoch: 0,
            from: NodeId(1),
            incarnation: Incarnation(100),
            to: NodeId(2),
            shard: 0,
            shards: 2,
            link: 3,
            members: 5,
            process: 9,
            address: "n1:9000".into(),
            refused: None,
        }
    }

    fn refusing(reason: &str, duration: RefusalDuration) -> Hello {
        hello().refuse(&hello(), Refusal { reason: reason.into(), duration })
    }

    #[test]
    fn a_handshake_can_have_demands() {
        for demands in [Demands::default(), Demands { relay_target: Some(NodeId(3)), challenge: Some([7; 16]) }] {
            let bytes = hello().encode_demanding("1", AnnouncedId::Pending, demands);
            assert_eq!(Hello::decode_demanding(&bytes), Ok((hello(), AnnouncedId::Pending, demands)));
        }
    }

    #[test]
    fn a_handshake_decodes_as_encoded_and_any_flipped_bit_is_noticed() {
        for duration in [RefusalDuration::Temporary, RefusalDuration::UntilDialed, RefusalDuration::Permanent] {
            let refused = refusing("no", duration);
            assert_eq!(Hello::decode(&refused.encode()), Ok(refused));
        }
        let bytes = hello().encode();
        assert_eq!(Hello::decode(&bytes), Ok(hello()));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Hello::decode(&damaged).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_link_has_the_newest_format_that_both_ends_support() {
        let of = |format| Hello { format, ..hello() };
        let newer = Hello::decode(&of(FORMAT + 1).encode()).expect("it still supports ours");
        assert_eq!(hello().common_format(&newer), FORMAT);
        let older = Hello::decode(&of(FORMAT_OLDEST).encode()).expect("we still support its");
        assert_eq!((hello().common_format(&older), older.common_format(&newer)), (FORMAT_OLDEST, FORMAT_OLDEST));
        let too_old = of(FORMAT_OLDEST - 1).encode();
        assert!(matches!(Hello::decode(&too_old), Err(HandshakeError::Format { newest: 1, .. })));
    }

    #[test]
    fn the_version_of_the_program_is_optional() {
        let bytes = hello().encode_with_version("0.1.0");
        assert_eq!((Hello::decode(&bytes), Hello::version(&bytes).as_deref()), (Ok(hello()), Some("0.1.0")));
        let refuses = refusing("no", RefusalDuration::Permanent);
        assert_eq!(Hello::decode(&refuses.encode_with_version("0.1.0")), Ok(refuses.clone()));
        for without in
            [refuses.encode_with_version("0.1.0"), hello().encode(), hello().encode_with_version("\u{1b}[2J")]
        {
            assert_eq!(Hello::version(&without), None);
        }
        assert_eq!(Hello::version(b"DREYPEER"), None);
    }

    #[test]
    fn fields_are_optional_and_unknown_ones_are_skipped() {
        let older = Hello { process: 0, address: String::new(), ..hello() };
        assert_eq!(Hello::decode(&older.encode_with_version("0.1.0")), Ok(older.clone()));
        let with_text = |text: &[u8]| {
            let mut bytes = older.encode();
            bytes.truncate(FIXED_BYTES - 2);
            bytes.extend_from_slice(&(text.len() as u16).to_le_bytes());
            bytes.extend_from_slice(text);
            let checksum = crc32c::crc32c(&bytes);
            bytes.extend_from_slice(&checksum.to_le_bytes());
            Hello::decode(&bytes)
        };
        assert_eq!(with_text(b"0.9\0\xc8\x02ab\x02\x03n:1"), Ok(Hello { address: "n:1".into(), ..older.clone() }));
        for bad in [&b"\0\x02"[..], b"\0\x02\x04n:1", b"\0\x01\x02ab"] {
            assert!(matches!(with_text(bad), Err(HandshakeError::Malformed(_))), "{bad:?}");
        }
    }

    #[test]
    fn a_refusal_reveals_nothing_and_is_safe_on_a_terminal() {
        let answer = refusing("bye\u{1b}[2J\nroot: pay", RefusalDuration::Permanent);
        let told = Hello::decode(&answer.encode()).expect("a refusal");
        assert_eq!((told.incarnation, told.process, told.address.as_str()), (Incarnation(0), 0, ""));
        assert_eq!(told.refused.expect("it refuses").reason, "bye\\u{1b}[2J\\nroot: pay");
        let long = refusing(&"é".repeat(TEXT_BYTES_MAX), RefusalDuration::Temporary);
        let told = Hello::decode(&long.encode()).expect("it is cut");
        assert_eq!(told.refused.expect("it refuses").reason.len(), TEXT_BYTES_MAX);
    }
}
