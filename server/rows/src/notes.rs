//! What a reader has left out or decided, for the summary of an import.

/// The most different notes. A file can have other fields in each row.
const NOTES_MAX: usize = 32;

/// Remarks, each with the number of rows or lines that it is about.
#[derive(Clone, Debug, Default)]
pub struct Notes(Vec<(String, u64)>);

impl Notes {
    /// Adds a remark about the whole input.
    pub fn add(&mut self, text: &str) {
        self.count(text, 0);
    }

    /// Adds to the number of the things that `text` names.
    pub fn count(&mut self, text: &str, more: u64) {
        if let Some((_, count)) = self.0.iter_mut().find(|(known, _)| known == text) {
            *count += more;
        } else if self.0.len() < NOTES_MAX {
            self.0.push((text.to_owned(), more));
        }
    }

    /// Returns a line for each remark.
    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(text, count)| if *count == 0 { text.clone() } else { format!("{text}: {count}") }).collect()
    }
}
