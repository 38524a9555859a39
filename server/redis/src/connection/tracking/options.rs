//! The options of `CLIENT TRACKING`.

use bytes::Bytes;

use crate::commands::{integer, is};
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

/// Each change is compared with all prefixes of a connection.
const PREFIXES_MAX: usize = 256;
const PREFIX_BYTES_MAX: usize = 32 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    /// The client that gets the invalidations.
    pub redirect: Option<u64>,
    /// Whether all changes with the prefixes count, and not only those of keys that were read.
    pub broadcasts: bool,
    pub prefixes: Vec<Bytes>,
    /// Whether reads count only after `CLIENT CACHING YES`, or only without `CLIENT CACHING NO`.
    pub opts_in: bool,
    pub opts_out: bool,
    pub skips_own: bool,
}

impl Options {
    /// Returns None for `OFF`. The options add to those that the connection has.
    pub(crate) fn parse(arguments: &[Bytes], present: Option<&Options>) -> Result<Option<Options>, Refusal> {
        let Some((switch, words)) = arguments.split_first() else { return Err(Refusal::arity("client|tracking")) };
        let mut options = Options::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or(Refusal::SYNTAX);
            match word.to_ascii_uppercase().as_slice() {
                b"REDIRECT" if options.redirect.is_some() => {
                    return Err(Refusal::new("ERR A client can only redirect to a single other client"));
                }
                b"REDIRECT" => options.redirect = Some(integer(value()?)?.cast_unsigned()),
                // Copy it, because the buffer in which it arrived is much larger.
                b"PREFIX" => options.prefixes.push(Bytes::copy_from_slice(value()?)),
                b"BCAST" => options.broadcasts = true,
                b"OPTIN" => options.opts_in = true,
                b"OPTOUT" => options.opts_out = true,
                b"NOLOOP" => options.skips_own = true,
                _ => return Err(Refusal::SYNTAX),
            }
        }
        match switch {
            _ if is(switch, "ON") => options.added_to(present).map(Some),
            _ if is(switch, "OFF") => Ok(None),
            _ => Err(Refusal::SYNTAX),
        }
    }

    fn added_to(mut self, present: Option<&Options>) -> Result<Options, Refusal> {
        let changes = |differs: fn(&Options, &Options) -> bool| present.is_some_and(|present| differs(present, &self));
        let conflicts = [
            (!self.broadcasts && !self.prefixes.is_empty(), "ERR PREFIX option requires BCAST mode to be enabled"),
            (
                changes(|old, new| old.broadcasts != new.broadcasts),
                "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then \
                 re-enabling it with a different mode.",
            ),
            (self.broadcasts && (self.opts_in || self.opts_out), "ERR OPTIN and OPTOUT are not compatible with BCAST"),
            (self.opts_in && self.opts_out, "ERR You can't use both OPTIN and OPTOUT"),
            (
                changes(|old, new| (old.opts_in && new.opts_out) || (old.opts_out && new.opts_in)),
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then \
                 re-enabling it with a different mode.",
            ),
        ];
        if let Some((_, error)) = conflicts.into_iter().find(|(occurs, _)| *occurs) {
            return Err(Refusal::new(error));
        }
        if self.broadcasts && self.prefixes.is_empty() {
            self.prefixes.push(Bytes::new());
        }
        self.prefixes.extend(present.into_iter().flat_map(|present| present.prefixes.clone()));
        self.prefixes.sort();
        self.prefixes.dedup();
        if self.prefixes.len() > PREFIXES_MAX || self.prefixes.iter().map(Bytes::len).sum::<usize>() > PREFIX_BYTES_MAX
        {
            return Err(Refusal::limit(format_args!(
                "a connection can track {PREFIXES_MAX} prefixes, which have {PREFIX_BYTES_MAX} bytes"
            )));
        }
        match self.prefixes.windows(2).find(|pair| pair[1].starts_with(&pair[0])) {
            Some(pair) => Err(Refusal::error(format_args!(
                "Prefix '{}' overlaps with another prefix '{}'. Prefixes for a single client must not overlap.",
                repeat(&pair[1]),
                repeat(&pair[0])
            ))),
            None => Ok(self),
        }
    }

    /// Returns whether a key has one of the prefixes, which are in order and do not overlap.
    pub(super) fn prefix_of(&self, key: &[u8]) -> Option<Bytes> {
        let not_above = self.prefixes.partition_point(|prefix| prefix[..] <= *key);
        self.prefixes[..not_above].last().filter(|prefix| key.starts_with(prefix)).cloned()
    }

    /// Returns the reply to `CLIENT GETREDIR`.
    pub(crate) fn redirect_of(options: Option<&Options>) -> Value {
        Value::Integer(options.map_or(-1, |options| options.redirect.unwrap_or(0).cast_signed()))
    }
}
