//! The end of a run's continuous backup.

use crate::checkers::Violation;
use crate::world::World;

/// How long the backup of a calm cluster may stay behind.
const COMPLETE_WITHIN_MS: u64 = 60_000;
const CHECK_EVERY_MS: u64 = 700;

/// Runs until a restore gives the state of each leader, and ends the backup.
pub(super) fn finish(world: &mut World) -> Result<(), Violation> {
    let until_ms = world.now_ms() + COMPLETE_WITHIN_MS;
    if !world.shared.borrow().format_is_raised {
        world.backups = None;
    }
    while let Some(backups) = &mut world.backups {
        backups.end_faults();
        match backups.behind(&world.nodes)? {
            None => world.backups = None,
            Some(seen) if world.now_ms() >= until_ms => {
                return Err(Violation::new("the backup of a calm cluster becomes complete", seen));
            }
            Some(_) => world.run_for(CHECK_EVERY_MS)?,
        }
    }
    for node in &world.nodes {
        node.borrow_mut().process.iter_mut().for_each(|process| process.release_for_backup());
    }
    Ok(())
}
