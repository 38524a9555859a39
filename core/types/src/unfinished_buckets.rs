//! The names of buckets that are being restored. A bucket gets its final name once it is complete,
//! so nobody sees a part of it, and the bucket that it replaces stays until then.

use xxhash_rust::xxh3::xxh3_64;

use crate::limits::BUCKET_NAME_BYTES_MAX;
use crate::name::BucketName;
use crate::placement::group_of;

const MARK: &str = ".restoring-";
const NUMBER_DIGITS_MAX: usize = 10;

/// Returns names under which a bucket can be restored. They belong to its group.
pub fn unfinished_names(bucket: &BucketName, groups: u32) -> impl Iterator<Item = BucketName> + use<> {
    names_from(1, bucket, groups)
}

/// Like [`unfinished_names`], from a random number on, which lies above those of imports. Writes name their bucket, so
/// a restore whose bucket was dropped must not find that of a later restore under the same name.
pub fn random_unfinished_names(
    bucket: &BucketName,
    groups: u32,
    random: u64,
) -> impl Iterator<Item = BucketName> + use<> {
    names_from(10_000_000 + (random % 4_000_000_000) as u32, bucket, groups)
}

/// Returns the name under which an import stages a new copy. No restore uses such a number, and long names with the same
/// beginning get different numbers.
pub fn staged_name(bucket: &BucketName, groups: u32) -> BucketName {
    let first = 1_000_000 + xxh3_64(bucket.as_bytes()) % 1_000_000;
    names_from(first as u32, bucket, groups).next().expect("billions of names reach each group")
}

fn names_from(first: u32, bucket: &BucketName, groups: u32) -> impl Iterator<Item = BucketName> + use<> {
    let begin_bytes = BUCKET_NAME_BYTES_MAX - MARK.len() - NUMBER_DIGITS_MAX;
    let begin = bucket.as_str()[..bucket.as_str().len().min(begin_bytes)].to_owned();
    let group = group_of(bucket, groups);
    let name = move |number| BucketName::new(format!("{begin}{MARK}{number}")).expect("a bucket's name");
    (first..=u32::MAX).map(name).filter(move |name| group_of(name, groups) == group)
}

/// Returns whether a bucket has such a name.
pub fn is_unfinished(bucket: &BucketName) -> bool {
    bucket.as_str().rsplit_once(MARK).is_some_and(|(_, number)| number.parse::<u32>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_belong_to_the_bucket_s_group() {
        let long = "x".repeat(BUCKET_NAME_BYTES_MAX);
        for name in ["users", "default", &long] {
            let bucket = BucketName::new(name.to_owned()).expect("a good name");
            let names: Vec<BucketName> = unfinished_names(&bucket, 64).take(3).collect();
            assert!(names.iter().all(|name| group_of(name, 64) == group_of(&bucket, 64)), "{names:?}");
            assert!(names.iter().all(is_unfinished) && !is_unfinished(&bucket), "{names:?}");
        }
    }
}
