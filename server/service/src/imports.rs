//! The [importing state](drey_core::operation::replication) of buckets.

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::operation::replication::Token;
use drey_core::system::Permission;

use crate::Call;
use crate::programs::{Advance, Line, Program};

/// Runs commands of a Redis's replication stream, and stores the progress with their effects. Returns the positions
/// of those that were refused, and why the first one was.
pub async fn replay(
    call: &Call,
    bucket: &BucketName,
    Token { claim, sequence }: Token,
    commands: impl Iterator<Item = Vec<Bytes>>,
    progress: Bytes,
) -> Result<(Vec<u32>, String), Error> {
    call.require(Permission::Write, bucket, "batch")?;
    let line = |words: Vec<Bytes>| {
        let mut words = words.into_iter();
        Line { name: words.next().unwrap_or_default(), arguments: words.collect(), ..Line::default() }
    };
    let lines: Vec<Line> = commands.map(line).collect();
    // Nearly all commands that a primary replicates have their key first.
    let declared: Vec<Bytes> = lines.iter().filter_map(|line| line.arguments.first().cloned()).collect();
    let advance = Advance { claim, sequence, progress, lines };
    let program = Program { advance: Some(Box::new(advance)), ..Program::default() };
    let report = call.run_program(bucket, &declared, program).await?;
    Ok((report.refused_lines, report.limit.unwrap_or_default()))
}
