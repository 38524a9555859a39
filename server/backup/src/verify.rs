//! Reads every object of a continuous backup. A restore reads only those since one base.

use std::ops::ControlFlow;

use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::shipping::{ObjectError, Span};

use crate::source::Source;

/// The state of all objects.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// How many are undamaged.
    pub objects: u64,
    /// The size of their content, without compression.
    pub bytes: u64,
    /// What is damaged or missing.
    pub problems: Vec<String>,
    /// The times to which all buckets can be restored.
    pub spans: Vec<Span>,
}

impl Source {
    /// Reads and decrypts all objects. `progress` gets the report so far after each one.
    pub fn verify(&self, progress: &dyn Fn(&Report)) -> Result<Report, ObjectError> {
        let spans = vec![Span { from_ms: 0, until_ms: u64::MAX }];
        let mut report = Report { spans, problems: self.warning.iter().cloned().collect(), ..Report::default() };
        for group in all_groups(self.groups) {
            let names: Vec<String> = self.inventory(group, &[])?.names().collect();
            let mut damaged = Vec::new();
            let failed = self.fetch(&names, |name, content| {
                match content {
                    Ok(content) => {
                        report.objects += 1;
                        report.bytes += content.len() as u64;
                    }
                    // Retention may have removed it. Otherwise, the next list has a hole.
                    Err(ObjectError::Missing(_)) => {}
                    Err(error @ ObjectError::Damaged { .. }) => {
                        report.problems.push(error.to_string());
                        damaged.push(name.to_owned());
                    }
                    Err(error) => return ControlFlow::Break(error),
                }
                progress(&report);
                ControlFlow::Continue(())
            });
            failed.break_value().map_or(Ok(()), Err)?;
            let mut inventory = self.inventory(group, &[])?;
            report.problems.extend(inventory.missing().into_iter().map(|what| format!("{what} is missing")));
            damaged.iter().for_each(|name| inventory.forget(name));
            if group != SYSTEM_GROUP {
                report.spans = Span::common(&report.spans, &inventory.spans());
            }
        }
        Ok(report)
    }
}
