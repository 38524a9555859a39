//! Shows objects of Kubernetes at a terminal. Pipes and JSON always get the stored bytes.

use std::io;

use clap::Args;
use drey_core::printable::printable;
use drey_service::kubernetes::{Object, Secrets, changes};
use drey_service::text::numbers::format_quantity;

use crate::output::Output;

const LABEL_CHARS_MAX: usize = 80;
/// How much a difference shows of each field.
const FIELD_CHARS_MAX: usize = 300;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct SecretsOption {
    /// At a terminal, show the data of Kubernetes' Secrets
    #[arg(long)]
    show_secrets: bool,
}

impl SecretsOption {
    fn secrets(self) -> Secrets {
        Secrets::shown_if(self.show_secrets)
    }
}

/// Returns the words that stand for a value in a list, if it is an object.
pub(crate) fn label(value: &[u8]) -> Option<String> {
    Object::of(value).map(|object| format!("({})", printable(&object.to_string(), LABEL_CHARS_MAX)))
}

/// Prints all fields of an object.
pub(super) fn print(output: &mut Output, object: &Object<'_>, option: SecretsOption) -> io::Result<()> {
    object.lines(option.secrets()).iter().try_for_each(|line| output.line(line))?;
    if object.is_secret() && !option.show_secrets {
        output.line("# --show-secrets shows what is hidden")?;
    }
    Ok(())
}

/// Prints the fields in which two values differ, at most `lines_max`. A value that is no object has none.
pub(crate) fn print_changes(
    output: &mut Output,
    [before, after]: [&[u8]; 2],
    option: SecretsOption,
    lines_max: usize,
) -> io::Result<()> {
    let fields = |value| Object::of(value).map(|object| object.fields(option.secrets())).unwrap_or_default();
    let (old, new) = (fields(before), fields(after));
    let changed = changes(&old, &new);
    for (sign, field) in changed.iter().take(lines_max) {
        output.line(&format!("    {sign} {}", printable(&field.line, FIELD_CHARS_MAX)))?;
    }
    if changed.len() > lines_max {
        output.line(&format!("    and {}", format_quantity((changed.len() - lines_max) as u64, "more line")))?;
    }
    if changed.is_empty() && !new.is_empty() && before != after {
        output.line("    (only the order of fields differs, or what is not shown)")?;
    }
    Ok(())
}
