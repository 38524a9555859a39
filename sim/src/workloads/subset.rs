//! The actions of a workload that one seed uses.
//!
//! With all of them, each undoes what another builds up: deletions keep collections small, and
//! compactions keep histories short. So each seed leaves some out, and prefers others.

use crate::rng::Rng;

/// Defines the full list of a workload's actions, each with its usual weight. Every seed has the first.
macro_rules! actions {
    ($(#[$doc:meta])* $visibility:vis enum $name:ident { $($(#[$text:meta])* $action:ident = $weight:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        $visibility enum $name { $($(#[$text])* $action,)* }

        impl $name {
            $visibility fn subset(seed: u64) -> $crate::workloads::subset::Subset<$name> {
                let rng = &mut $crate::rng::Rng::stream(seed, concat!(module_path!(), stringify!($name)), 0);
                $crate::workloads::subset::Subset::draw(rng, &[$(($name::$action, $weight)),*])
            }
        }
    };
}
pub(crate) use actions;

/// Actions, each as often as its weight says.
pub(crate) struct Subset<T>(Vec<T>);

impl<T: Copy> Subset<T> {
    pub(super) fn draw(rng: &mut Rng, all: &[(T, usize)]) -> Subset<T> {
        let mut weighted = Vec::new();
        for &(action, weight) in all {
            let factor = if weighted.is_empty() { 1 } else { *rng.pick(&[0, 1, 1, 1, 3]) };
            weighted.extend(std::iter::repeat_n(action, weight * factor));
        }
        Subset(weighted)
    }

    pub(super) fn pick(&self, rng: &mut Rng) -> T {
        *rng.pick(&self.0)
    }
}
