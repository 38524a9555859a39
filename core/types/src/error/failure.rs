//! The outcome of work on a store that has not succeeded.

use crate::error::Error;
use crate::store::StoreError;

/// Why a write is not applied, or a read is not answered.
#[derive(Debug)]
pub enum Failure {
    /// The write is refused. The error is its reply, the same on every replica.
    Refused(Error),
    /// The store failed: the shard must stop.
    Store(StoreError),
}

impl Failure {
    /// Returns a refusal as the inner error, and a failure of the store as the outer one.
    pub fn split<T>(outcome: Result<T, Failure>) -> Result<Result<T, Error>, StoreError> {
        match outcome {
            Ok(value) => Ok(Ok(value)),
            Err(Failure::Refused(error)) => Ok(Err(error)),
            Err(Failure::Store(error)) => Err(error),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Refused(error)
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        Failure::Store(error)
    }
}
