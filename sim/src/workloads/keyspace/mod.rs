//! The objects that most clients use, and the random operations on them: reads, writes, conditional
//! writes and batches on few keys, and in some seeds transactions, local reads, and buckets that
//! are created and dropped ([`crate::plan::WorkloadPlan`]).
//!
//! Keys are used for a while, which is called an era, and then replaced by new ones. So many
//! objects are checked, and the history of each is short enough to search for a linearizable order.

pub mod object;

use std::collections::BTreeMap;

use drey_core::GroupId;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Operation, Reply};
use drey_core::placement::group_of;

use crate::checkers::history::{Call, Found, Guard, ObjectId, Outcome, Slot, Step, ValueId};
use crate::plan::{Plan, WorkloadPlan};
use crate::rng::Rng;
use object::{Object, Values};

/// How long keys are in use.
const KEY_ROTATION_MS: u64 = 5_000;
/// The numbers of objects with one key and with two keys among five objects. With transactions, the
/// last one has three keys.
const SINGLE_KEY_OBJECTS: usize = 3;
const PAIRS: usize = 2;
/// The number of clients for each five objects. With more, there would be too many orders to
/// search.
const CLIENTS_PER_FIVE: usize = 8;
/// The largest write. A larger one may not fit into the smallest log segment.
const WRITE_BYTES_MAX: usize = 24_000;
/// The number of buckets besides `default`.
const BUCKETS: usize = 2;

/// The objects, and what the clients know about them.
pub struct Keyspace {
    clients: usize,
    /// The most objects in use at a time.
    objects_max: usize,
    reads: u32,
    value_bytes_max: u64,
    workloads: WorkloadPlan,
    extra_rng: Rng,
    groups: u32,
    /// The buckets that are never dropped. `default` always exists, the others are created.
    pub buckets: Vec<BucketName>,
    /// All objects so far.
    pub objects: Vec<Object>,
    values: ValueId,
    /// The last value that was read from each key, for conditions that may hold.
    seen: BTreeMap<(ObjectId, Slot), Found>,
    /// The version that created each object's bucket, as far as it is known.
    seen_buckets: BTreeMap<ObjectId, u64>,
}

impl Keyspace {
    /// Creates a keyspace without objects.
    pub fn new(plan: &Plan) -> Keyspace {
        let named = |number: usize| BucketName::new(format!("bucket-{number}")).expect("a good name");
        let buckets = std::iter::once(BucketName::DEFAULT).chain((1..=BUCKETS).map(named)).collect();
        Keyspace {
            clients: plan.clients.clients,
            objects_max: plan.clients.objects_max,
            reads: plan.clients.reads,
            value_bytes_max: plan.clients.value_bytes_max,
            workloads: plan.workloads,
            extra_rng: Rng::stream(plan.seed, "asks", 1),
            groups: plan.groups,
            buckets,
            objects: Vec::new(),
            values: 0,
            seen: BTreeMap::new(),
            seen_buckets: BTreeMap::new(),
        }
    }

    /// Returns the group of an object.
    pub fn group(&self, object: ObjectId) -> GroupId {
        self.objects[object.0].group
    }

    /// Returns the buckets that belong to one object, the latest first. They are emptied, dropped,
    /// and created again.
    pub fn latest_own_buckets(&self) -> impl Iterator<Item = &BucketName> {
        self.objects.iter().rev().filter(|object| object.own_bucket).map(|object| &object.bucket)
    }

    /// Adds an object with these keys in a bucket.
    pub fn add_object(&mut self, bucket: BucketName, names: &[String]) -> ObjectId {
        let keys = names.iter().map(|name| Key::new(name.clone()).expect("a good key")).collect();
        let group = group_of(&bucket, self.groups);
        self.objects.push(Object { bucket, group, own_bucket: false, keys });
        ObjectId(self.objects.len() - 1)
    }

    /// Draws the next operation of a client.
    pub fn draw(&mut self, now_ms: u64, rng: &mut Rng) -> (ObjectId, Call) {
        let rotation = (now_ms / KEY_ROTATION_MS) as usize;
        let (shared, each) = (self.shared_per_rotation(), self.objects_per_rotation());
        while self.objects.len() < (rotation + 1) * each {
            self.add_next(each);
        }
        let rotation = if rotation > 0 && rng.chance(100) { rng.below(rotation as u64) as usize } else { rotation };
        let object = ObjectId(rotation * each + rng.below(shared as u64) as usize);
        let slots = self.objects[object.0].keys.len();
        let call = self.draw_call(object, slots, rng);
        // Additional draws use another random stream, so that all other draws stay the same.
        let mut extra_rng = self.extra_rng.clone();
        let own = (each > shared)
            .then(|| ObjectId(rotation * each + shared + extra_rng.below((each - shared) as u64) as usize));
        let drawn = self.draw_special(object, call, own, &mut extra_rng);
        self.extra_rng = extra_rng;
        drawn
    }

    /// Adds the next object of an era. First come those in permanent buckets. Then there is one
    /// with its own bucket for each five of them.
    fn add_next(&mut self, each: usize) {
        let number = self.objects.len();
        let at = number % each;
        let own_bucket = at >= self.shared_per_rotation();
        let bucket = match own_bucket {
            true => BucketName::new(format!("own-{number}")).expect("a good name"),
            false => self.buckets[(number + number / each) % self.buckets.len()].clone(),
        };
        let keys = match at % (SINGLE_KEY_OBJECTS + PAIRS) {
            _ if own_bucket => 2,
            at if at < SINGLE_KEY_OBJECTS => 1,
            at if at == SINGLE_KEY_OBJECTS + PAIRS - 1 && self.workloads.txns > 0 => 3,
            _ => 2,
        };
        let names: Vec<String> = (0..keys).map(|slot| format!("key-{number}-{slot}")).collect();
        let object = self.add_object(bucket, &names);
        self.objects[object.0].own_bucket = own_bucket;
    }

    /// Returns the number of objects in permanent buckets.
    fn shared_per_rotation(&self) -> usize {
        objects_in_use(self.clients).min(self.objects_max)
    }

    fn objects_per_rotation(&self) -> usize {
        let shared = self.shared_per_rotation();
        shared + if self.workloads.drops > 0 { shared / (SINGLE_KEY_OBJECTS + PAIRS) } else { 0 }
    }

    /// In some seeds, replaces the operation with a special one.
    fn draw_special(&mut self, object: ObjectId, call: Call, own: Option<ObjectId>, rng: &mut Rng) -> (ObjectId, Call) {
        let (object, call) = match own.filter(|_| rng.chance(self.workloads.drops)) {
            Some(own) => (own, self.draw_own(own, rng)),
            None => (object, call),
        };
        let call = match call {
            Call::Read(slots) if rng.chance(self.workloads.local_reads) => match rng.chance(400) {
                true => Call::ScanLocal,
                false => Call::ReadLocal(slots),
            },
            Call::Scan if rng.chance(self.workloads.local_reads) => Call::ScanLocal,
            Call::Batch(success) if rng.chance(self.workloads.txns) => {
                let slots = self.objects[object.0].keys.len();
                let compared = rng.between(1, slots as u64) as usize;
                let compare = (0..compared).map(|slot| (slot, self.draw_guard(object, slot, rng))).collect();
                let failure = if rng.chance(250) { self.draw_steps(slots, rng) } else { gets(slots) };
                Call::Txn { compare, success, failure }
            }
            Call::Put { slot, value, guard: Some(guard) } if rng.chance(self.workloads.txns) => Call::Txn {
                compare: vec![(slot, guard)],
                success: vec![Step::Put(slot, value)],
                failure: gets(slot + 1),
            },
            Call::Delete { slot, guard: Some(guard) } if rng.chance(self.workloads.txns) => {
                Call::Txn { compare: vec![(slot, guard)], success: vec![Step::Delete(slot)], failure: Vec::new() }
            }
            call => call,
        };
        let call = match call {
            Call::Delete { guard: None, .. } | Call::Batch(_) if rng.chance(self.workloads.clears) => Call::Clear,
            call => call,
        };
        if matches!(call, Call::Txn { .. } | Call::Batch(_))
            && let Operation::Write(command) = self.operation(object, &call)
            && command.encoded_len() > WRITE_BYTES_MAX
        {
            return (object, Call::Read((0..self.objects[object.0].keys.len()).collect()));
        }
        (object, call)
    }

    /// Draws an operation on an object with its own bucket.
    fn draw_own(&mut self, object: ObjectId, rng: &mut Rng) -> Call {
        match rng.below(100) {
            0..=14 => Call::Create { value: self.new_value(), if_not_exists: rng.chance(600) },
            15..=23 => {
                let seen = self.seen_buckets.get(&object).copied();
                Call::Drop { version: seen.filter(|_| rng.chance(400)) }
            }
            24..=29 => Call::Describe,
            30..=35 => Call::List,
            _ => self.draw_call(object, self.objects[object.0].keys.len(), rng),
        }
    }

    fn draw_call(&mut self, object: ObjectId, slots: usize, rng: &mut Rng) -> Call {
        let slot = rng.below(slots as u64) as usize;
        if rng.chance(self.reads) {
            if rng.chance(150) {
                return Call::Scan;
            }
            return Call::Read(if slots > 1 && rng.chance(600) { (0..slots).collect() } else { vec![slot] });
        }
        if slots > 1 && rng.chance(600) {
            return Call::Batch(self.draw_steps(slots, rng));
        }
        let guard = rng.chance(350).then(|| self.draw_guard(object, slot, rng));
        match rng.chance(180) {
            true => Call::Delete { slot, guard },
            false => Call::Put { slot, value: self.new_value(), guard },
        }
    }

    /// Draws a batch that changes all keys in most cases. It writes each key only once, so that
    /// each value has its own version.
    fn draw_steps(&mut self, slots: usize, rng: &mut Rng) -> Vec<Step> {
        let mut steps = Vec::new();
        for slot in 0..slots {
            if rng.chance(150) {
                steps.push(Step::Get(slot));
            }
            steps.push(match rng.below(10) {
                0 => Step::Get(slot),
                1 => Step::Delete(slot),
                _ => Step::Put(slot, self.new_value()),
            });
            if rng.chance(150) {
                steps.push(Step::Get(slot));
            }
        }
        steps
    }

    fn draw_guard(&self, object: ObjectId, slot: Slot, rng: &mut Rng) -> Guard {
        let seen = self.seen.get(&(object, slot)).copied().flatten();
        match (rng.below(4), seen) {
            (0, _) => Guard::Exists(rng.chance(500)),
            (1, Some((value, _))) => Guard::ValueIs(value),
            (_, Some((_, version))) => Guard::VersionIs(version),
            (_, None) => Guard::VersionIs(0),
        }
    }

    /// Returns a value that was never written.
    pub fn new_value(&mut self) -> ValueId {
        self.values += 1;
        self.values
    }

    /// Converts a call to a request.
    pub fn operation(&self, object: ObjectId, call: &Call) -> Operation {
        self.objects[object.0].operation(call, self.known_values())
    }

    /// Converts a reply to a result. Returns an error if the reply does not fit the call, or
    /// contains a value that was never written.
    pub fn outcome(
        &mut self,
        object: ObjectId,
        call: &Call,
        answer: Result<Reply, drey_core::Error>,
    ) -> Result<Outcome, String> {
        let outcome = self.objects[object.0].outcome(call, answer, self.known_values())?;
        self.remember(object, call, &outcome);
        Ok(outcome)
    }

    fn known_values(&self) -> Values {
        Values { bytes_max: self.value_bytes_max, last: self.values }
    }

    fn remember(&mut self, object: ObjectId, call: &Call, outcome: &Outcome) {
        match (call, outcome) {
            (_, Outcome::Read(found) | Outcome::Scanned { found, .. }) => {
                let slots = call.slots_read(found.len()).into_iter();
                self.seen.extend(slots.zip(found).map(|(slot, &found)| ((object, slot), found)));
            }
            (Call::Put { slot, value, .. }, Outcome::Put { applied: true, version, .. }) => {
                self.seen.insert((object, *slot), Some((*value, *version)));
            }
            (_, Outcome::Created { bucket: (_, version), .. } | Outcome::Described { bucket: (_, version), .. }) => {
                self.seen_buckets.insert(object, *version);
            }
            _ => {}
        }
    }
}

/// Returns the number of objects in permanent buckets that this many clients use at a time.
pub fn objects_in_use(clients: usize) -> usize {
    (clients / CLIENTS_PER_FIVE).max(1) * (SINGLE_KEY_OBJECTS + PAIRS)
}

/// Returns reads of the first slots.
fn gets(slots: usize) -> Vec<Step> {
    (0..slots).map(Step::Get).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;

    #[test]
    fn all_kinds_of_calls_are_drawn_over_all_buckets() {
        let workloads =
            WorkloadPlan { txns: 400, drops: 200, local_reads: 200, clears: 200, ..WorkloadPlan::default() };
        let mut keyspace = Keyspace::new(&Plan { workloads, ..Plan::draw(1) });
        let mut rng = Rng::new(1);
        let mut kinds = [0; 15];
        let mut buckets = std::collections::BTreeSet::new();
        for now_ms in 0..4_000 {
            let (object, call) = keyspace.draw(now_ms * 10, &mut rng);
            let drawn = &keyspace.objects[object.0];
            buckets.extend((!drawn.own_bucket).then(|| drawn.bucket.clone()));
            kinds[match &call {
                Call::Read(slots) => usize::from(slots.len() > 1),
                Call::Put { guard, .. } => 2 + usize::from(guard.is_some()),
                Call::Delete { .. } => 4,
                Call::Batch(_) => 5,
                Call::Scan => 6,
                Call::ReadLocal(_) => 7,
                Call::ScanLocal => 8,
                Call::Txn { .. } => 9,
                Call::Create { .. } => 10,
                Call::Drop { .. } => 11,
                Call::Describe => 12,
                Call::List => 13,
                Call::Clear => 14,
            }] += 1;
            keyspace.operation(object, &call);
        }
        assert!(kinds.iter().all(|&count| count > 20), "{kinds:?}");
        assert_eq!(buckets.len(), keyspace.buckets.len());
        assert!(keyspace.objects.len() > 30);
    }
}
