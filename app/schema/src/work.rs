//! The budget of a recursive job on schemas, and the failures of such a job.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::fmt::{self, Display};

use crate::limits::{STEPS_MAX, WORK_DEPTH_MAX};

/// How many steps of a path a message shows.
const PATH_STEPS_SHOWN: usize = 16;

/// How many characters of a name or a value a message shows.
const CHARS_SHOWN: usize = 100;

/// Why a value or a schema does not fit a schema, and where.
#[derive(Debug)]
pub(crate) struct Mismatch {
    /// The innermost step comes first.
    path: Vec<String>,
    why: String,
}

/// The result of a check.
pub(crate) type Checked<T = ()> = Result<T, Mismatch>;

/// Fails with the clause `why`.
pub(crate) fn mismatch<T>(why: impl Into<String>) -> Checked<T> {
    Err(Mismatch {
        path: Vec::new(),
        why: why.into(),
    })
}

/// Fails with the clause `why`, one `step` further down.
pub(crate) fn mismatch_at(step: &dyn Display, why: impl Into<String>) -> Checked {
    at(step, mismatch(why))
}

/// Fails because the reader and the writer differ in `what`, such as the type.
pub(crate) fn differ(what: &str, reader: &dyn Display, writer: &dyn Display) -> Checked {
    let (reader, writer) = (brief(reader), brief(writer));
    let why = format!("the reader has the {what} {reader}, and the writer {writer}");
    mismatch(why)
}

/// Adds `step` to the path of a failure.
pub(crate) fn at<T>(step: &dyn Display, result: Checked<T>) -> Checked<T> {
    result.map_err(|mut mismatch| {
        mismatch.path.push(brief(step));
        mismatch
    })
}

/// The start of `value`, for a message. Its cost does not depend on the rest.
pub(crate) fn brief(value: &dyn Display) -> String {
    struct Start(String);
    impl fmt::Write for Start {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let end = text.floor_char_boundary(CHARS_SHOWN.saturating_sub(self.0.len()));
            self.0.push_str(&text[..end]);
            (end == text.len()).then_some(()).ok_or(fmt::Error)
        }
    }
    let mut start = Start(String::new());
    if fmt::write(&mut start, format_args!("{value}")).is_err() {
        start.0.push('…');
    }
    start.0
}

impl Mismatch {
    pub(crate) fn depth(&self) -> usize {
        self.path.len()
    }
}

impl Display for Mismatch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            let steps = self.path.iter().rev().take(PATH_STEPS_SHOWN);
            let path = Vec::from_iter(steps.map(String::as_str)).join(".");
            write!(out, "at {path}, ")?;
        }
        out.write_str(&self.why)
    }
}

/// Counts the steps and the depth of one job. Once it has given up, every further step fails.
#[derive(Default)]
pub(crate) struct Work {
    steps: Cell<usize>,
    depth: Cell<usize>,
    given_up: OnceCell<String>,
}

impl Work {
    /// The outcome of `job`. A negation may have turned a step that gave up into a success.
    pub(crate) fn run(job: impl FnOnce(&Self) -> Checked) -> Result<(), String> {
        let work = Self::default();
        let result = job(&work).map_err(|mismatch| mismatch.to_string());
        work.given_up.into_inner().map_or(result, Err)
    }

    /// Counts `steps`.
    pub(crate) fn spend(&self, steps: usize) -> Checked {
        self.steps.update(|spent| spent.saturating_add(steps));
        if self.steps.get() > STEPS_MAX {
            return self.give_up(|| format!("the check takes more than {STEPS_MAX} steps"));
        }
        Ok(())
    }

    /// Counts a step one level further down, where the job stays until the result is dropped.
    pub(crate) fn enter(&self) -> Checked<Level<'_>> {
        self.spend(1)?;
        if self.depth.get() == WORK_DEPTH_MAX {
            return self.give_up(|| format!("the nesting is deeper than {WORK_DEPTH_MAX} levels"));
        }
        self.depth.update(|depth| depth + 1);
        Ok(Level(self))
    }

    /// Ends the job without an answer, for the reason in the clause `why`.
    pub(crate) fn give_up<T>(&self, why: impl FnOnce() -> String) -> Checked<T> {
        self.given_up.get_or_init(why);
        self.steps.set(STEPS_MAX);
        mismatch("")
    }
}

/// One level of a job's depth.
#[must_use]
pub(crate) struct Level<'a>(&'a Work);

impl Drop for Level<'_> {
    fn drop(&mut self) {
        self.0.depth.update(|depth| depth - 1);
    }
}

/// The claims that a comparison of recursive schemas has proved, or is proving.
#[derive(Default)]
pub(crate) struct Assumptions<K> {
    set: RefCell<BTreeSet<K>>,
    order: RefCell<Vec<K>>,
}

impl<K: Ord + Clone> Assumptions<K> {
    /// Runs `proof` unless `claim` is assumed already. A claim holds if it follows from itself; if it
    /// fails, so may all that were proved with it.
    pub(crate) fn prove(&self, claim: K, proof: impl FnOnce() -> Checked) -> Checked {
        if !self.set.borrow_mut().insert(claim.clone()) {
            return Ok(());
        }
        let start = self.order.borrow().len();
        self.order.borrow_mut().push(claim);
        proof().inspect_err(|_| {
            for claim in self.order.borrow_mut().drain(start..) {
                self.set.borrow_mut().remove(&claim);
            }
        })
    }
}
