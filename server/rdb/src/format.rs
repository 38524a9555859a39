//! The numbers of the format, as `rdb.h` of Redis and of Valkey defines them.

use crc::{CRC_64_REDIS, Crc, Digest, Table};

use crate::{Error, Result};

pub(crate) static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);
pub(crate) type Checksum = Digest<'static, u64, Table<16>>;

/// The version of Redis 8.8.
const REDIS_VERSION_MAX: u16 = 14;
/// The version of Valkey 9. It gives the types from 22 on other meanings than Redis.
pub(crate) const VALKEY_VERSION: u16 = 80;

pub(crate) const STRING: u8 = 0;
pub(crate) const LIST: u8 = 1;
pub(crate) const SET: u8 = 2;
pub(crate) const ZSET_WITH_TEXT: u8 = 3;
pub(crate) const HASH: u8 = 4;
pub(crate) const ZSET: u8 = 5;
pub(crate) const MODULE: u8 = 7;
pub(crate) const LIST_ZIPLIST: u8 = 10;
pub(crate) const SET_INTSET: u8 = 11;
pub(crate) const ZSET_ZIPLIST: u8 = 12;
pub(crate) const HASH_ZIPLIST: u8 = 13;
pub(crate) const LIST_OF_ZIPLISTS: u8 = 14;
pub(crate) const STREAM: u8 = 15;
pub(crate) const HASH_LISTPACK: u8 = 16;
pub(crate) const ZSET_LISTPACK: u8 = 17;
pub(crate) const LIST_OF_LISTPACKS: u8 = 18;
pub(crate) const STREAM_WITH_COUNTS: u8 = 19;
pub(crate) const SET_LISTPACK: u8 = 20;
pub(crate) const STREAM_WITH_ACTIVITY: u8 = 21;
pub(crate) const EXPIRING_HASH_OF_VALKEY: u8 = 22;
pub(crate) const EXPIRING_HASH: u8 = 24;
pub(crate) const EXPIRING_HASH_LISTPACK: u8 = 25;
pub(crate) const STREAM_WITH_PRODUCERS: u8 = 26;
pub(crate) const STREAM_WITH_NACKS: u8 = 27;
pub(crate) const ARRAY: u8 = 28;

/// No type of a value is as high as this.
pub(crate) const OPCODE_MIN: u8 = 128;
pub(crate) const SLOT_SIZES: u8 = 244;
pub(crate) const LIBRARY: u8 = 245;
pub(crate) const MODULE_STATE: u8 = 247;
pub(crate) const IDLE_TIME: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const PROPERTY: u8 = 250;
pub(crate) const DATABASE_SIZES: u8 = 251;
pub(crate) const EXPIRY_MS: u8 = 252;
pub(crate) const EXPIRY_S: u8 = 253;
pub(crate) const DATABASE: u8 = 254;
pub(crate) const END: u8 = 255;

pub(crate) const LENGTH_32: u8 = 0x80;
pub(crate) const LENGTH_64: u8 = 0x81;

/// The flags of an entry of a stream.
pub(crate) const IS_DELETED: i64 = 1;
pub(crate) const HAS_SAME_FIELDS: i64 = 2;

/// The version of the format that is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Redis 5 and later, and Valkey. Streams lack their counters.
    Redis6,
    /// Redis 7.2 and later, and Valkey.
    Redis72,
    /// Redis 7.4 and later. Fields can expire.
    Redis74,
    /// Valkey 9. Fields can expire.
    Valkey9,
}

impl Dialect {
    pub(crate) fn version(self) -> u16 {
        match self {
            Dialect::Redis6 => 9,
            Dialect::Redis72 => 11,
            Dialect::Redis74 => 12,
            Dialect::Valkey9 => VALKEY_VERSION,
        }
    }
}

pub(crate) fn check_version(version: u16) -> Result<u16> {
    match version {
        1..=REDIS_VERSION_MAX | VALKEY_VERSION => Ok(version),
        _ => Err(Error::Unknown(format!("version {version} of RDB, only those up to Redis 8.8 and Valkey 9.1"))),
    }
}
