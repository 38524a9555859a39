//! A drill with the largest values, and with numbers that cannot be incremented.

use bytes::Bytes;
use drey_core::Version;
use drey_core::limits::{CHANGES_APPLIED_BYTES_MAX, SCAN_PAGE_READ_BYTES_MAX, VALUE_BYTES_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, ReadOp, Reply};

use super::driller::{Driller, Stop, empty_range, ensure, key, prefix, put};

/// More of the largest values than one reply or one page may read.
const VALUES: usize = SCAN_PAGE_READ_BYTES_MAX / VALUE_BYTES_MAX + 1;
/// How long a watch may take to reach its node.
const ARRIVES_MS: u64 = 200;

/// What would exceed the size of a value or of a reply is refused as a whole.
pub(super) fn large_values(driller: &mut Driller<'_>) -> Result<(), Stop> {
    let bucket = driller.create(None, None)?.name;
    let value = Bytes::from(vec![7; VALUE_BYTES_MAX]);
    let names: Vec<String> = (0..VALUES).map(|number| format!("k{number}")).collect();
    for name in &names {
        driller.apply([put(name, value.clone())])?;
    }
    let listed = driller.list(KeyRange::default())?.len();
    ensure("a scan reads large values in several pages", listed == VALUES, listed)?;

    let keys: Vec<_> = names.iter().map(key).collect();
    let get_all = driller.read(ReadOp::GetMany { bucket: bucket.clone(), keys: keys.clone() });
    driller.fails("a reply is bounded", get_all, "invalid_argument")?;
    let gets = keys.iter().map(|key| BatchOp::Get { key: key.clone() });
    let get_all = driller.batch([put("k0", "changed")].into_iter().chain(gets));
    driller.fails("the reply to a batch is bounded", get_all, "invalid_argument")?;
    let append = driller.batch([BatchOp::Append { key: key("k0"), value: "1".into() }]);
    driller.fails("an append is bounded", append, "invalid_argument")?;
    let is_unchanged = driller.get("k0")? == Some(value);
    ensure("refused writes have no effect", is_unchanged, "k0")?;

    let bytes_max = VALUE_BYTES_MAX;
    let one = ReadOp::GetUpTo { bucket: bucket.clone(), key: key("k0"), bytes_max };
    for op in [one, ReadOp::GetManyUpTo { bucket, keys: keys[..1].to_vec(), bytes_max }] {
        let reply = driller.succeeds(driller.read(op))?;
        let is_told = matches!(reply, Reply::TooLarge { bytes, .. } if bytes == VALUE_BYTES_MAX + "k0".len());
        ensure("a bounded read tells the size", is_told, reply)?;
    }
    for number in [&b"007"[..], b"9223372036854775807", b"9223372036854775808", b"\xff"] {
        let increment = driller.batch([put("n", number), BatchOp::Increment { key: key("n"), by: 1 }]);
        driller.fails("only plain numbers of 64 bits are incremented", increment, "invalid_argument")?;
    }
    outgrow_changes(driller)
}

/// A small batch changes more than is kept for watches. They must learn that changes are missing.
fn outgrow_changes(driller: &mut Driller<'_>) -> Result<(), Stop> {
    let half = VALUE_BYTES_MAX / 2;
    let next = Version(driller.apply([put("grows", vec![7; half])])?.0 + 1);
    let watches = driller.send([driller.watch(prefix("grows"), next), driller.watch(empty_range(), next)]);
    driller.world.run_for(ARRIVES_MS)?;
    let append = BatchOp::Append { key: key("grows"), value: "1".into() };
    driller.apply(vec![append; CHANGES_APPLIED_BYTES_MAX / half + 1])?;
    let answers = driller.receive(&watches)?;
    let are_told = answers.iter().all(|answer| matches!(answer, Ok(Reply::ChangesForgotten { .. })));
    ensure("watches learn that changes are missing", are_told, answers)
}
