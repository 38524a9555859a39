//! Copies libraries of functions. Redis shares them between its databases, so each bucket gets all.

use bytes::Bytes;
use drey_core::limits::VALUE_BYTES_MAX;
use drey_rdb::payload::Payload;
use redis_protocol::resp2::types::OwnedFrame::{self, BulkString};

use super::link::{Link, words};
use crate::buckets::import::Losses;
use crate::{Context, Failure};

/// Returns the code of each library of a running Redis.
pub(super) fn read(link: &mut Link, losses: &mut Losses) -> Result<Vec<Bytes>, Failure> {
    let why = match link.try_ask("FUNCTION DUMP")? {
        BulkString(payload) => match Payload::open(&payload, 2 * VALUE_BYTES_MAX).map(Payload::libraries) {
            Some(Ok(codes)) => return Ok(codes),
            _ => "drey cannot read them, or they are too large",
        },
        _ => "FUNCTION DUMP has failed: the user needs +function|dump",
    };
    if !matches!(link.info("INFO memory")?.unwrap_or_default().get("number_of_libraries"), "" | "0") {
        losses.add(b"the functions", why);
    }
    Ok(Vec::new())
}

pub(super) fn load(
    context: &Context,
    targets: &[(u32, String)],
    codes: &[Bytes],
    losses: &mut Losses,
) -> Result<(), Failure> {
    let mut drey = context.redis_connection();
    for (_, bucket) in targets {
        for code in codes {
            drey.select(bucket)?;
            if let OwnedFrame::Error(error) =
                drey.run(&[words("FUNCTION LOAD REPLACE"), vec![code.clone()]].concat())?
            {
                losses.add(code.split(|byte| *byte == b'\n').next().unwrap_or_default(), &error);
            }
        }
    }
    Ok(())
}
