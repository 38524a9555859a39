//! The state that the program around a node keeps for it, such as the subscribers of a protocol.

use std::any::Any;
use std::sync::{Arc, PoisonError, RwLock};

use crate::NodeHandle;

/// One value of each type.
pub(crate) type ProgramState = RwLock<Vec<Arc<dyn Any + Send + Sync>>>;

/// Returns a node's value of a type, which the first call creates. It must not contain a handle of that node.
pub fn state_of<T: Default + Send + Sync + 'static>(node: &NodeHandle) -> Arc<T> {
    state_in(&node.shared.trust.program_state)
}

pub(crate) fn state_in<T: Default + Send + Sync + 'static>(all: &ProgramState) -> Arc<T> {
    let find = |all: &[Arc<dyn Any + Send + Sync>]| all.iter().find(|it| it.is::<T>())?.clone().downcast().ok();
    if let Some(found) = find(&all.read().unwrap_or_else(PoisonError::into_inner)) {
        return found;
    }
    let mut all = all.write().unwrap_or_else(PoisonError::into_inner);
    find(&all).unwrap_or_else(|| {
        let new = Arc::<T>::default();
        all.push(new.clone());
        new
    })
}
