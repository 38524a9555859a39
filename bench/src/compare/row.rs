//! One row of the comparison's table.

use drey_load::grouped;

/// A load: the share of puts and the number of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) puts_percent: u8,
    pub(super) clients: usize,
}

impl Row {
    /// Returns the row's name in the table.
    pub(super) fn name(&self) -> String {
        let mix = match self.puts_percent {
            100 => "puts".to_owned(),
            0 => "gets".to_owned(),
            50 => "half and half".to_owned(),
            percent => format!("{percent} % puts"),
        };
        format!("{mix}, {} clients", grouped(self.clients as f64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_names_are_readable() {
        assert_eq!(Row { puts_percent: 100, clients: 64 }.name(), "puts, 64 clients");
        assert_eq!(Row { puts_percent: 95, clients: 1_000 }.name(), "95 % puts, 1,000 clients");
    }
}
