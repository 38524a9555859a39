//! The memory of a transaction that a client builds command by command.
//!
//! Its size is unknown until its end, so transactions that waited for memory could wait for each other. Instead, one
//! at a time may be oversized, and that one never waits again. An open transaction counts as an unfinished request,
//! so a client that leaves it idle is disconnected once others need its memory.

use std::rc::Rc;

use drey_core::Error;

use super::budget::Permit;
use super::in_transit::IncomingRequest;
use super::reserve::{Scope, take};
use super::{Client, Held, Resource, USUAL_BYTES_MAX};

/// A smaller transaction takes nothing from the node's budget.
const FREE_BYTES_MAX: usize = 32 << 10;
/// How long a transaction waits for the oversized one of another identity.
const TURN_WAIT_MS: u64 = 30_000;

/// The reservation for the commands and the replies of a transaction.
#[derive(Debug, Default)]
pub struct TransactionMemory {
    bytes: usize,
    held: Option<Held>,
    /// Takes the place of `held`.
    oversized: Option<Permit>,
    rest: Option<IncomingRequest>,
    is_complete: bool,
}

impl TransactionMemory {
    /// Reserves so many more bytes. The caller limits the size of one transaction.
    pub async fn grow(&mut self, client: &Rc<Client>, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes <= FREE_BYTES_MAX {
            return Ok(());
        }
        if self.oversized.is_none() {
            let lacking_bytes = if self.held.is_some() { bytes } else { self.bytes };
            let held = self.held.get_or_insert_with(|| client.hold_nothing(Resource::HeldBytes));
            let leaves_a_third = self.bytes as u64 <= held.use_of_identity().1 / 3 * 2;
            if self.bytes <= USUAL_BYTES_MAX {
                held.grow(lacking_bytes)?;
            } else if !leaves_a_third || held.grow(lacking_bytes).is_err() {
                let why = "another very large transaction is in progress: try again later (the node's --memory)";
                Box::pin(self.oversize(client)).await.ok_or_else(|| Error::Overloaded(why.to_owned()))?;
            }
            // Any command counts as progress. Only an oversized transaction must also end in time.
            self.rest = None;
        }
        if !self.is_complete {
            let bytes_max = 2 * client.limits().call_request_bytes.max() as usize;
            self.rest.get_or_insert_with(|| client.expect_request(bytes_max)).received(bytes);
        }
        Ok(())
    }

    /// Notes that the client has sent all commands.
    pub fn complete(&mut self) {
        self.is_complete = true;
        self.rest = None;
    }

    async fn oversize(&mut self, client: &Client) -> Option<()> {
        // An identity does not wait for itself, because this request may hold memory that the other one needs.
        let Some(of_identity) = client.share().oversized_transactions.try_take(1) else {
            client.close_stalled(Scope::Identity);
            return None;
        };
        // The wait is not the client's fault.
        self.rest = None;
        let mut left_ms = TURN_WAIT_MS;
        let turn = take(&client.budgets.oversized_transactions, 1, &mut left_ms, || client.close_stalled(Scope::Node));
        self.oversized = Some(turn.await?.with_share(Some(of_identity)));
        self.held = None;
        Some(())
    }
}
