//! Writes keys to a bucket: as any client does, or as the import that the bucket follows.

use drey_client::proto::op::Op;
use drey_client::proto::replicate_request::Step;
use drey_client::proto::{self, CollectionPart, ReplicateRequest};
use drey_client::{Batch, Bucket, Cause, Error, replicate};
use prost::Message;

#[derive(Clone)]
pub(crate) struct Writer {
    pub bucket: Bucket,
    /// What the steps of the import have in common.
    pub step: Option<ReplicateRequest>,
}

impl Writer {
    pub(crate) fn plain(bucket: Bucket) -> Writer {
        Writer { bucket, step: None }
    }

    pub(super) async fn apply(&self, ops: impl Iterator<Item = Op>) -> Result<(), Error> {
        let Some(step) = self.step.clone() else {
            return self.bucket.batch(ops.fold(Batch::new(), Batch::op)).await.map(drop);
        };
        let ops = ops.map(|op| proto::Op { op: Some(op) }).collect();
        replicate(&self.bucket, ReplicateRequest { step: Step::Keys.into(), ops, ..step }).await.map(drop)
    }

    async fn load_once(&self, parts: &[CollectionPart]) -> Result<(), Error> {
        let Some(step) = self.step.clone() else { return self.bucket.load(parts.to_vec()).await.map(drop) };
        let parts = parts.iter().map(|part| part.encode_to_vec().into()).collect();
        replicate(&self.bucket, ReplicateRequest { step: Step::Parts.into(), parts, ..step }).await.map(drop)
    }

    /// Loads parts of collections, in halves if they are stored beside too many large elements for one write.
    pub(crate) async fn load(&self, parts: Vec<CollectionPart>) -> Result<(), Error> {
        let mut writes = vec![parts];
        while let Some(mut parts) = writes.pop() {
            let Err(error) = self.load_once(&parts).await else { continue };
            let rest = match &mut parts[..] {
                _ if Cause::of(&error) != Some(Cause::NeedsSteps) => return Err(error),
                [_, _, ..] => parts.split_off(parts.len() / 2),
                [part] if part.elements.len() > 1 => {
                    let elements = part.elements.split_off(part.elements.len() / 2);
                    let position = part.position + part.elements.len() as u64;
                    let more = std::mem::replace(&mut part.more, true);
                    vec![CollectionPart { entry: part.entry.clone(), position, elements, more }]
                }
                _ => return Err(error),
            };
            writes.extend([rest, parts]);
        }
        Ok(())
    }
}
