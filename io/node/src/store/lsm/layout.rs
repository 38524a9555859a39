//! The names in the directory of a store, and what happens to other files in it.
//!
//! ```text
//! version, lock, 0.jnl     fjall's format, lock and journal
//! keyspaces/0/             fjall's tree of options, which only earlier versions of drey read
//! keyspaces/1/             the tree of the data
//!     current, v17         its list of tables
//!     tables/42            a table
//! ```

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use drey_core::store::StoreError;

use super::error::failed_at;
use super::manifest::{CURRENT, DRAFT, Manifest};

pub(super) const VERSION: &str = "version";
pub(super) const LOCK: &str = "lock";
pub(super) const KEYSPACES: &str = "keyspaces";
pub(super) const OPTIONS_TREE: &str = "keyspaces/0";
pub(super) const DATA_TREE: &str = "keyspaces/1";
pub(super) const TABLES: &str = "tables";
/// lsm-tree passes over names that begin with this.
const IGNORED: &str = "._";

pub(super) fn table_path(tree: &Path, id: u64) -> PathBuf {
    tree.join(TABLES).join(id.to_string())
}

/// Returns the number of a journal with this name.
pub(super) fn journal_number(name: &OsStr) -> Option<u64> {
    number(name.to_str()?.strip_suffix(".jnl")?)
}

/// Returns whether a path within the directory of a store belongs to this engine.
pub(crate) fn is_own(path: &Path) -> bool {
    let names: Option<Vec<&str>> = path.iter().map(OsStr::to_str).collect();
    match names.as_deref() {
        Some([VERSION | KEYSPACES] | [KEYSPACES, "0" | "1"] | [KEYSPACES, _, CURRENT | TABLES]) => true,
        Some([journal]) => journal_number(journal.as_ref()).is_some(),
        Some([KEYSPACES, _, list]) => is_list(list),
        Some([KEYSPACES, _, TABLES, table]) => number(table).is_some(),
        _ => false,
    }
}

/// Deletes the tables that the list does not name, and all other lists. A flush or a compaction
/// that did not end has left them. The tree must not be open.
pub(super) fn remove_leftovers(tree: &Path) -> Result<(), StoreError> {
    // A killed process may have replaced the list without a sync. The former list must not return.
    fs::File::open(tree).and_then(|tree| tree.sync_all()).map_err(failed_at(tree))?;
    let manifest = Manifest::read(tree)?;
    let listed: BTreeSet<u64> = manifest.tables().map(|table| table.id).collect();
    remove_files(&tree.join(TABLES), |name| number(name).is_some_and(|id| !listed.contains(&id)))?;
    let is_draft = |name: &str| name.strip_prefix(DRAFT).is_some_and(|random| matches!(random.len(), 0 | 6));
    remove_files(tree, |name| is_draft(name) || (is_list(name) && name != format!("v{}", manifest.number)))
}

/// Renames the files of other programs that lsm-tree would refuse or delete when it opens a tree.
pub(super) fn hide_strays(tree: &Path) -> Result<(), StoreError> {
    for entry in entries(tree)? {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name == "blobs" || (name.starts_with('v') && !is_list(&name)) {
            hide(&entry)?;
        }
    }
    for entry in entries(&tree.join(TABLES))? {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let is_table = number(&name).is_some() && !entry.path().is_dir();
        if !is_table && name != ".DS_Store" && !name.starts_with(IGNORED) {
            hide(&entry)?;
        }
    }
    Ok(())
}

/// Refuses the files of other programs over which fjall would panic, or which it would delete.
pub(super) fn refuse_strays_for_fjall(store: &Path) -> Result<(), StoreError> {
    let is_false_journal = |entry: &DirEntry| {
        let name = entry.file_name();
        name.to_str().is_none_or(|name| name.to_lowercase().ends_with(".jnl")) && journal_number(&name).is_none()
    };
    let is_false_tree = |entry: &DirEntry| {
        !entry.file_type().is_ok_and(|kind| kind.is_file()) && !is_own(&Path::new(KEYSPACES).join(entry.file_name()))
    };
    let journals = entries(store)?.into_iter().filter(is_false_journal);
    match journals.chain(entries(&store.join(KEYSPACES))?.into_iter().filter(is_false_tree)).next() {
        Some(stray) => Err(in_the_way(&stray.path(), "the store of an earlier version cannot be converted")),
        None => Ok(()),
    }
}

fn hide(entry: &DirEntry) -> Result<(), StoreError> {
    let mut hidden = entry.path();
    while hidden.symlink_metadata().is_ok() {
        let mut name = OsString::from(IGNORED);
        name.push(hidden.file_name().unwrap_or_default());
        hidden.set_file_name(name);
    }
    let path = entry.path();
    fs::rename(&path, &hidden).map_err(|error| in_the_way(&path, &format!("it cannot be renamed ({error})")))?;
    tracing::warn!(file = %path.display(), renamed = %hidden.display(), "renamed a file that is not of the store");
    Ok(())
}

fn in_the_way(path: &Path, consequence: &str) -> StoreError {
    let path = path.display();
    StoreError::Failed(format!("{path} is not a file of the store, and {consequence}: move it somewhere else"))
}

fn remove_files(directory: &Path, is_selected: impl Fn(&str) -> bool) -> Result<(), StoreError> {
    for entry in entries(directory)? {
        if entry.file_name().to_str().is_some_and(&is_selected) && !entry.path().is_dir() {
            match fs::remove_file(entry.path()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(failed_at(&entry.path()))?,
            }
        }
    }
    Ok(())
}

fn entries(directory: &Path) -> Result<Vec<DirEntry>, StoreError> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect).map_err(failed_at(directory)),
    }
}

fn is_list(name: &str) -> bool {
    name.strip_prefix('v').and_then(number).is_some()
}

/// Parses a number in the only form in which the engine writes it.
fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number: &u64| number.to_string() == text)
}
