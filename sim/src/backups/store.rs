//! A store of objects whose puts fail, repeat or arrive late.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::shipping::{ObjectError, Objects};

use crate::rng::Rng;

/// How late a put can arrive.
const LATE_MS_MAX: u64 = 5_000;

/// Objects, without faults.
#[derive(Clone, Default)]
pub(super) struct Plain(pub RefCell<BTreeMap<String, Bytes>>);

impl Objects for Plain {
    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.0.borrow_mut().insert(name.to_owned(), content);
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.0.borrow().get(name).cloned().ok_or_else(|| ObjectError::Missing(name.to_owned()))
    }

    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError> {
        if self.get(name).is_ok() { Ok(false) } else { self.put(name, content).map(|()| true) }
    }

    fn list(&self, folder: &str, first: &str) -> Result<Vec<String>, ObjectError> {
        // `0` is the character after `/`.
        Ok(self
            .0
            .borrow()
            .range(format!("{folder}/{first}")..format!("{folder}0"))
            .map(|(name, _)| name.clone())
            .collect())
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        let folder = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let objects = self.0.borrow();
        let mut children: Vec<&str> =
            objects.keys().filter_map(|name| name.strip_prefix(&folder)?.split('/').next()).collect();
        children.dedup();
        Ok(children.into_iter().map(str::to_owned).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), ObjectError> {
        names.iter().for_each(|name| drop(self.0.borrow_mut().remove(name)));
        Ok(())
    }
}

pub(super) struct Faulty {
    pub present: Plain,
    /// Also has what was deleted.
    pub ever: Plain,
    /// How many calls of a thousand fail.
    pub failures: Cell<u32>,
    now_ms: Cell<u64>,
    late: RefCell<Vec<(u64, String, Bytes)>>,
    rng: RefCell<Rng>,
}

impl Faulty {
    pub(super) fn new(rng: Rng) -> Faulty {
        Faulty {
            present: Plain::default(),
            ever: Plain::default(),
            failures: Cell::new(0),
            now_ms: Cell::new(0),
            late: RefCell::default(),
            rng: RefCell::new(rng),
        }
    }

    /// Lets the late puts up to a time arrive.
    pub(super) fn advance(&self, now_ms: u64) {
        self.now_ms.set(now_ms);
        for (_, name, content) in self.late.borrow_mut().extract_if(.., |(at_ms, ..)| *at_ms <= now_ms) {
            self.store(&name, &content);
        }
    }

    pub(super) fn has_late_puts(&self) -> bool {
        !self.late.borrow().is_empty()
    }

    /// A late put keeps its condition, and the others never change an object.
    fn store(&self, name: &str, content: &Bytes) {
        for objects in [&self.present, &self.ever] {
            objects.0.borrow_mut().entry(name.to_owned()).or_insert_with(|| content.clone());
        }
    }

    fn maybe_fail(&self) -> Result<(), ObjectError> {
        match self.rng.borrow_mut().chance(self.failures.get()) {
            true => Err(ObjectError::Failed("the store says so".to_owned())),
            false => Ok(()),
        }
    }
}

impl Objects for Faulty {
    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        let (answer, mut rng) = (self.maybe_fail(), self.rng.borrow_mut());
        if answer.is_ok() || rng.chance(300) {
            self.store(name, &content);
        }
        if rng.chance(if answer.is_ok() { self.failures.get() / 4 } else { 300 }) {
            self.late.borrow_mut().push((self.now_ms.get() + rng.below(LATE_MS_MAX), name.to_owned(), content));
        }
        answer
    }

    fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.maybe_fail().and_then(|()| self.present.get(name))
    }

    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError> {
        if self.present.get(name).is_ok() {
            self.maybe_fail().map(|()| false)
        } else {
            self.put(name, content).map(|()| true)
        }
    }

    fn list(&self, folder: &str, first: &str) -> Result<Vec<String>, ObjectError> {
        self.maybe_fail().and_then(|()| self.present.list(folder, first))
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        self.maybe_fail().and_then(|()| self.present.children(folder))
    }

    fn delete(&self, names: &[String]) -> Result<(), ObjectError> {
        let answer = self.maybe_fail();
        let done =
            if answer.is_ok() { names.len() } else { self.rng.borrow_mut().between(0, names.len() as u64) as usize };
        self.present.delete(&names[..done]).and(answer)
    }
}
