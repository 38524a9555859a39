//! What a reader has left out or decided, for the summary of an import.

/// The most different remarks of each kind. A file can have other fields in each row.
const REMARKS_MAX: usize = 32;

/// Remarks, each with the number of rows or lines that it is about.
#[derive(Clone, Debug, Default)]
pub struct Notes {
    harmless: Remarks,
    losses: Remarks,
}

#[derive(Clone, Debug, Default)]
struct Remarks(Vec<(String, u64)>);

impl Notes {
    /// Adds a remark about the whole input.
    pub fn add(&mut self, text: &str) {
        self.count(text, 0);
    }

    /// Adds to the number of the things that `text` names.
    pub fn count(&mut self, text: &str, more: u64) {
        self.harmless.count(text, more);
    }

    /// Like [`Notes::count`], for keys, expiries or flags that do not arrive.
    pub fn lose(&mut self, text: &str, more: u64) {
        self.losses.count(text, more);
    }

    /// Returns a line for each remark that is no loss.
    pub fn lines(&self) -> Vec<String> {
        self.harmless.lines()
    }

    /// Returns whether anything was lost.
    pub fn has_losses(&self) -> bool {
        !self.losses.0.is_empty()
    }

    /// Returns a line for each kind of loss.
    pub fn losses(&self) -> Vec<String> {
        self.losses.lines()
    }
}

impl Remarks {
    fn count(&mut self, text: &str, more: u64) {
        if let Some((_, count)) = self.0.iter_mut().find(|(known, _)| known == text) {
            *count += more;
        } else if self.0.len() < REMARKS_MAX {
            self.0.push((text.to_owned(), more));
        }
    }

    fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(text, count)| if *count == 0 { text.clone() } else { format!("{text}: {count}") }).collect()
    }
}
