//! The progress of all groups, as the system group's leader saves it. It tells a restore that an idle group had no
//! further write, and that no last object is missing. Each manifest is a new object, so none collects versions, and
//! two writers compete for the same name.
//!
//! ```text
//! manifests/SEQUENCE   format u8 = 2 | `Manifest`, as `codec` describes
//! progress             format u8 = 1 | written_ms | groups: versions before data format 18 overwrite this object
//! ```
//! Later versions can append fields. Neither has data of users.

use bytes::Bytes;
use drey_machine::entry::Position;
use drey_types::codec::{Codec, Cursor, DecodeError, codec};
use drey_types::placement::{SYSTEM_GROUP, all_groups};
use drey_types::system::BackupState;
use drey_types::{GroupId, Term};

use super::{ObjectError, Objects, Origin, Progress, if_readable};

const FOLDER: &str = "manifests";
const FORMAT: u8 = 2;
const FORMAT_OVERWRITTEN: u8 = 1;
/// How many manifests stay, so that a reader finds the one that it has just listed.
const MANIFESTS_KEPT: usize = 8;

/// The state of a backup, and who wrote it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// When it was saved.
    pub written_ms: u64,
    /// The groups that have begun.
    pub groups: Vec<Progress>,
    /// Its number. The object `progress` has 0.
    pub sequence: u64,
    /// The time until the next one.
    pub interval_ms: u64,
    /// The name and the address of the member that wrote it.
    pub writer: String,
    /// That member's term in the system group.
    pub(super) term: Term,
    /// The last entry that it had applied there.
    pub(super) position: Position,
    pub(super) epoch: u64,
    /// The only member was shutting down.
    pub(super) is_last: bool,
    /// All members write manifests, so `progress` is outdated.
    pub(super) is_upgraded: bool,
    /// How its fork began.
    pub origin: Option<Origin>,
}

codec! {
    struct Manifest {
        written_ms, groups, sequence, interval_ms, writer, term, position, epoch, is_last, is_upgraded, origin
    }
}

impl Manifest {
    /// Returns the name of the object with a number.
    pub fn name(sequence: u64) -> String {
        if sequence == 0 { "progress".to_owned() } else { format!("{FOLDER}/{sequence:016}") }
    }

    /// Reads the newest manifest.
    pub fn read(objects: &dyn Objects) -> Result<Manifest, ObjectError> {
        match sequences(objects)?.pop() {
            Some(sequence) => Manifest::read_newest(objects, sequence),
            None => Manifest::read_one(objects, 0).map_err(|error| match error {
                ObjectError::Missing(_) => ObjectError::Missing(format!("{FOLDER}/*")),
                error => error,
            }),
        }
    }

    /// Like [`Manifest::read`], but passes over those that cannot be read. The result has the highest number.
    pub fn read_or_default(objects: &dyn Objects) -> Result<Manifest, ObjectError> {
        let all = sequences(objects)?;
        let sequence = all.last().copied().unwrap_or(0);
        for candidate in all.into_iter().rev().take(MANIFESTS_KEPT).chain([0]) {
            if let Some(manifest) = if_readable(Manifest::read_newest(objects, candidate))? {
                return Ok(Manifest { sequence, ..manifest });
            }
        }
        Ok(Manifest { sequence, ..Manifest::default() })
    }

    /// During a rolling upgrade, an older version may have led since.
    fn read_newest(objects: &dyn Objects, sequence: u64) -> Result<Manifest, ObjectError> {
        let manifest = Manifest::read_one(objects, sequence)?;
        if manifest.is_upgraded || sequence == 0 {
            return Ok(manifest);
        }
        Ok(if_readable(Manifest::read_one(objects, 0))?.filter(|other| other.term > manifest.term).unwrap_or(manifest))
    }

    pub(super) fn read_one(objects: &dyn Objects, sequence: u64) -> Result<Manifest, ObjectError> {
        let name = Manifest::name(sequence);
        let decoded = Manifest::decode(&mut Cursor::new(objects.get(&name)?));
        decoded.map_err(|error| ObjectError::Damaged { name, why: error.to_string() })
    }

    fn decode(input: &mut Cursor) -> Result<Manifest, DecodeError> {
        match input.u8()? {
            FORMAT => Manifest::take(input, 0),
            FORMAT_OVERWRITTEN => {
                let read = Manifest { written_ms: input.u64()?, groups: Vec::take(input, 0)?, ..Manifest::default() };
                let system = read.of(SYSTEM_GROUP).cloned().unwrap_or_default();
                let position = system.shipped().unwrap_or_default();
                let interval_ms = BackupState::default().interval_ms;
                Ok(Manifest { term: system.term, epoch: system.epoch, position, interval_ms, ..read })
            }
            _ => Err(DecodeError::UnknownFormat("unknown format of a manifest")),
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        [&[FORMAT][..], &self.to_bytes()].concat().into()
    }

    pub(super) fn remove_old(objects: &dyn Objects) -> Result<(), ObjectError> {
        let old: Vec<_> = sequences(objects)?.into_iter().rev().skip(MANIFESTS_KEPT).map(Manifest::name).collect();
        objects.delete(&old)
    }

    /// Returns the progress of a group.
    pub fn of(&self, group: GroupId) -> Option<&Progress> {
        self.groups.iter().find(|progress| progress.group == group)
    }

    /// Returns the time before which it has all writes of a cluster with so many groups of buckets.
    pub fn complete_ms(&self, groups: u32) -> Option<u64> {
        all_groups(groups).map(|group| self.of(group)?.complete_ms()).min().flatten()
    }

    /// Takes over the progress of a group, unless its leader has not begun, or that is outdated.
    pub(super) fn update(&mut self, progress: &Progress) {
        let is_outdated = self.of(progress.group).is_some_and(|saved| {
            let is_same_timeline = progress.timeline() == saved.timeline();
            progress.term < saved.term || (is_same_timeline && progress.rank() < saved.rank())
        });
        if progress.current.is_some() && !is_outdated {
            self.groups.retain(|other| other.group != progress.group);
            self.groups.push(Progress { log_problem: None, base_problem: None, ..progress.clone() });
        }
    }
}

/// Returns the numbers of all manifests, in order.
fn sequences(objects: &dyn Objects) -> Result<Vec<u64>, ObjectError> {
    let parse = |name: String| {
        let sequence = name.rsplit_once('/')?.1.parse().ok().filter(|sequence| *sequence < u64::MAX / 2)?;
        (Manifest::name(sequence) == name).then_some(sequence)
    };
    let mut sequences: Vec<u64> = objects.list(FOLDER, "")?.into_iter().filter_map(parse).collect();
    sequences.sort();
    Ok(sequences)
}
