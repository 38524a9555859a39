//! The numbered databases of Redis. Number 0 is the default bucket, and the others are `db1` to `db15`. An identity
//! can have its home as number 0 instead, and then has no other database unless a grant names one.

use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::system::access::{Privileges, User};
use drey_service::Call;

use crate::refusal::Refusal;

/// The number of buckets that have a number, as the databases of Redis.
pub(crate) const DATABASES: u8 = 16;

/// Returns the database 0 of a user.
pub(crate) fn first_of_user(user: &User) -> BucketName {
    user.redis_home().and_then(|home| BucketName::new(home.to_owned()).ok()).unwrap_or(BucketName::DEFAULT)
}

/// Returns the database 0 of a caller.
pub(crate) fn first_of(call: &Call) -> BucketName {
    call.privileges().map_or(BucketName::DEFAULT, |privileges| first_of_user(&privileges.user))
}

/// Returns the databases that commands such as `FLUSHALL` cover for a client with this database 0, in their order.
pub(crate) fn all_after(first: &BucketName) -> Vec<BucketName> {
    if *first == BucketName::DEFAULT { (0..DATABASES).map(bucket_of_number).collect() } else { vec![first.clone()] }
}

/// Returns the bucket that `SELECT` selects with this number or name, for a client with this database 0.
pub(crate) fn bucket_named(name: &[u8], first: &BucketName) -> Result<BucketName, Refusal> {
    match str::from_utf8(name)
        .ok()
        .and_then(|text| text.parse::<i64>().ok().filter(|number| number.to_string() == text))
    {
        Some(0) => Ok(first.clone()),
        Some(number) => {
            let number = u8::try_from(number).ok().filter(|number| *number < DATABASES);
            Ok(bucket_of_number(number.ok_or(Refusal::new("ERR DB index is out of range"))?))
        }
        // A connection keeps the name, which must not keep the buffer of its commands.
        None => Ok(BucketName::new(name.to_vec())?),
    }
}

fn bucket_of_number(number: u8) -> BucketName {
    let name = if number == 0 { String::new() } else { format!("db{number}") };
    BucketName::new(name).unwrap_or(BucketName::DEFAULT)
}

/// Returns whether this is one of the buckets `db1` to `db15`. They are created when they are
/// needed, as in Redis.
pub(crate) fn is_numbered(bucket: &BucketName) -> bool {
    bucket.as_str().strip_prefix("db").and_then(|number| number.parse().ok()).is_some_and(|number: u8| number < 16)
}

/// Returns whether `SELECT` accepts a bucket that exists. A user with its own database 0 must learn at once that it has
/// no other.
pub(crate) fn is_selectable(privileges: &Privileges, bucket: &BucketName) -> bool {
    privileges.user.redis_home().is_none() || !is_numbered(bucket) || privileges.uses(bucket.as_str())
}

/// Returns whether an error only means that such a bucket was never written to.
pub(crate) fn is_unwritten(bucket: &BucketName, error: &Error) -> bool {
    matches!(error.plain(), Error::BucketNotFound(_)) && is_numbered(bucket)
}

/// Returns the number that selects a bucket for a client with this database 0, or -1 if it has none.
pub(crate) fn database_of(bucket: &BucketName, first: &BucketName) -> i8 {
    if bucket == first {
        return 0;
    }
    let number = bucket.as_str().strip_prefix("db").and_then(|number| number.parse().ok());
    number.filter(|number| (1..=15).contains(number)).unwrap_or(-1)
}
