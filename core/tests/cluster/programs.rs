//! The programs of a script's tasks, and their interpreter. A program is a list of steps, as text.

use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_core::collection::operation::{Answer, ProgramBuilder, Returned, Verb};
use drey_core::collection::{Collection, Kind};
use drey_core::error::failure::Failure;
use drey_core::executor::overlay::Unread;
use drey_core::executor::{Interpreter, Outcome, Overlay, Task, ViewPages, Waiter, run_operations};
use drey_core::name::{Key, KeyRange};
use drey_core::operation::Owner;

use super::words::{Words, duration_ms, key, number};
use super::writes::range;

/// Parses `task NODE BUCKET STEP… [waiter=N] [settle=DURATION]`.
pub(crate) fn task(words: &Words) -> Task {
    let mut task = Task::new(words.bucket(2), Owner::ANONYMOUS, words.plain[3..].join(" ").into());
    task.waiter = words.option("waiter").map(|place| Waiter { since_us: number(place), number: 0 });
    task.settle_ms = words.option("settle").map_or(0, duration_ms);
    task
}

/// Parses `operations NODE BUCKET STEP…`.
pub(crate) fn operations(words: &Words) -> Task {
    let add = |program: ProgramBuilder, step: &str| match step.split(':').collect::<Vec<_>>()[..] {
        ["push", name, number] => program.with(Verb::PushBack, &key(name), &[number.to_owned().into()]),
        ["pop", name] => program.with(Verb::PopFront, &key(name), &[]),
        _ => panic!("no operation: {step}"),
    };
    let mut task = task(words);
    task.program = words.plain[3..]
        .iter()
        .map(AsRef::as_ref)
        .try_fold(ProgramBuilder::default(), add)
        .expect("it is small")
        .finish();
    task.has_operations = true;
    task
}

/// Returns the reply to a task as text.
pub(crate) fn describe(reply: &Bytes) -> String {
    let Ok(answers) = Answer::all_of(reply.clone()) else { return String::from_utf8_lossy(reply).into_owned() };
    let describe = |answer: Answer| match answer.returned {
        Returned::Count(len) => format!("length {len}"),
        Returned::Element(element) => {
            element.map_or("took nothing".into(), |it| format!("took {}", stored_number(&it)))
        }
    };
    answers.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Runs the tasks of one round.
#[derive(Default)]
pub(crate) struct Steps {
    /// A line for the trace about each task. A client never sees the result of a run that loses.
    pub runs: Vec<String>,
}

impl Interpreter for Steps {
    fn run(&mut self, task: &Task, view: &mut Overlay) -> Outcome {
        if task.has_operations {
            self.runs.push("runs operations".to_owned());
            return run_operations(task, view);
        }
        let program = str::from_utf8(&task.program).expect("a program is text");
        let results: Result<Vec<String>, Stop> = program.split(' ').map(|step| run_step(step, view)).collect();
        let reply = match results {
            Ok(results) => results.join(", "),
            Err(Stop(why)) => panic!("the task `{program}` cannot run: {why}"),
        };
        let waiter = task.waiter.map_or(String::new(), |waiter| format!(" for waiter {}", waiter.since_us));
        self.runs.push(format!("runs `{program}`{waiter}: {reply}"));
        Outcome::Replied(reply.into())
    }

    fn has_time(&mut self) -> bool {
        true
    }
}

/// Why a step has failed. No story expects that.
struct Stop(String);

impl From<Unread> for Stop {
    fn from(_: Unread) -> Stop {
        Stop("a read has failed".into())
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        match failure {
            Failure::Refused(error) => Stop(error.to_string()),
            Failure::Store(error) => Stop(error.to_string()),
        }
    }
}

fn run_step(step: &str, view: &mut Overlay) -> Result<String, Stop> {
    match step.split(':').collect::<Vec<_>>()[..] {
        ["add", name, amount] => add(view, &key(name), number(amount)),
        ["count", bounds, name] => count(view, &range(bounds), &key(name)),
        ["push", name, numbers] => {
            let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
            push(view, &key(name), number(first)..=number(last))
        }
        ["pop", name] => pop(view, &key(name)),
        ["sum", name] => sum(view, &key(name)),
        _ => panic!("no step: {step}"),
    }
}

fn add(view: &mut Overlay, key: &Key, amount: u64) -> Result<String, Stop> {
    let sum = view.entry(key)?.map_or(0, |entry| stored_number(&entry.value)) + amount;
    view.put(key, sum.to_string().into(), None);
    Ok(format!("sum {sum}"))
}

fn count(view: &mut Overlay, range: &KeyRange, key: &Key) -> Result<String, Stop> {
    const KEYS_MAX: usize = 1000;
    let count = view.entries(range, KEYS_MAX, true)?.len();
    view.put(key, count.to_string().into(), None);
    Ok(format!("count {count}"))
}

fn push(view: &mut Overlay, key: &Key, numbers: RangeInclusive<u64>) -> Result<String, Stop> {
    let mut list = open_list(view, key)?;
    for number in numbers {
        list.insert(list.len(), number.to_string().into())?;
    }
    view.save(key, &mut list, "rpush")?;
    Ok(format!("length {}", list.len()))
}

fn pop(view: &mut Overlay, key: &Key) -> Result<String, Stop> {
    let mut list = open_list(view, key)?;
    if list.is_empty() || !view.may_take(key, &list) {
        view.wait_for(std::slice::from_ref(key), Kind::List);
        return Ok("took nothing".into());
    }
    let first = stored_number(&list.cells(0..1)?[0].value);
    list.remove_ranks(0..1)?;
    view.save(key, &mut list, "lpop")?;
    Ok(format!("took {first}"))
}

fn sum(view: &mut Overlay, key: &Key) -> Result<String, Stop> {
    let list = open_list(view, key)?;
    let cells = list.cells(0..list.len())?;
    let sum: u64 = cells.iter().map(|cell| stored_number(&cell.value)).sum();
    Ok(format!("{} elements with sum {sum}", cells.len()))
}

fn open_list(view: &mut Overlay, key: &Key) -> Result<Collection<ViewPages>, Stop> {
    match view.collection(key)? {
        Some(list) => Ok(list),
        None => view.new_collection(Kind::List).map_err(|error| Stop(error.to_string())),
    }
}

fn stored_number(value: &Bytes) -> u64 {
    number(&String::from_utf8_lossy(value))
}
