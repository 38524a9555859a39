//! `CLIENT`: the subcommands that change a session. [`clients`] has those
//! that only concern the list of connections.

use bytes::Bytes;
use drey_service::Call;

use super::Session;
use crate::commands::is;
use crate::connection::clients;
use crate::connection::tracking::{Options, Tracking};
use crate::refusal::Refusal;
use crate::value::Value;

/// Which replies a client wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Replies {
    #[default]
    All,
    None,
    /// All but that to the next command.
    SkipNext,
}

impl Session {
    pub(super) async fn client(
        &mut self,
        call: &Call,
        subcommand: &Bytes,
        arguments: &[Bytes],
    ) -> Result<Value, Refusal> {
        let options = self.tracking.as_ref().map(|tracking| &tracking.options);
        match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
            (b"TRACKING", _) => self.track(call, Options::parse(arguments, options)?).await?,
            (b"TRACKINGINFO", []) => return Ok(Tracking::describe(self.tracking.as_deref())),
            (b"GETREDIR", []) => return Ok(Options::redirect_of(options)),
            (b"CACHING", [choice]) => {
                let tracking = self.tracking.as_mut().ok_or(Refusal::new(
                    "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT \
                     mode enabled",
                ))?;
                tracking.make_exception(choose(choice, &[("YES", true), ("NO", false)])?)?;
            }
            (b"REPLY", [choice]) => {
                let choices = [("ON", Replies::All), ("OFF", Replies::None), ("SKIP", Replies::SkipNext)];
                match choose(choice, &choices)? {
                    Replies::SkipNext if self.replies == Replies::None => {}
                    replies => self.replies = replies,
                }
            }
            // drey evicts no client, and does not record the reads of keys.
            (b"NO-EVICT" | b"NO-TOUCH", [choice]) => choose(choice, &[("ON", ()), ("OFF", ())])?,
            _ => return self.registration.run(call, subcommand, arguments).await,
        }
        Ok(Value::OK)
    }

    async fn track(&mut self, call: &Call, options: Option<Options>) -> Result<(), Refusal> {
        let Some(options) = options else {
            self.tracking = None;
            return Ok(());
        };
        if options.redirect.is_some_and(|id| clients::recipient(call, id).is_none()) {
            return Err(Refusal::new("ERR The client ID you want redirect to does not exist"));
        }
        let before = self.tracking.take();
        let was_on = before.is_some();
        let mut tracking = Box::new(Tracking::with(options, before));
        let watched = tracking.select(call, &self.bucket).await;
        self.tracking = (was_on || watched.is_ok()).then_some(tracking);
        Ok(watched?)
    }
}

fn choose<T: Copy>(word: &[u8], choices: &[(&str, T)]) -> Result<T, Refusal> {
    choices.iter().find(|(name, _)| is(word, name)).map(|(_, choice)| *choice).ok_or(Refusal::SYNTAX)
}
