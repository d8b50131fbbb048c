//! The budget of a recursive job on schemas, and the failures of such a job.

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
    steps: usize,
    depth: usize,
    given_up: Option<String>,
}

impl Work {
    /// Counts `steps`.
    pub(crate) fn spend(&mut self, steps: usize) -> Checked {
        self.steps = self.steps.saturating_add(steps);
        if self.steps > STEPS_MAX {
            return self.give_up(|| format!("the check takes more than {STEPS_MAX} steps"));
        }
        Ok(())
    }

    /// Counts a step one level further down. After `Ok`, call [`Work::leave`].
    pub(crate) fn enter(&mut self) -> Checked {
        self.spend(1)?;
        if self.depth == WORK_DEPTH_MAX {
            return self.give_up(|| format!("the nesting is deeper than {WORK_DEPTH_MAX} levels"));
        }
        self.depth += 1;
        Ok(())
    }

    pub(crate) fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Ends the job without an answer, for the reason in the clause `why`.
    pub(crate) fn give_up<T>(&mut self, why: impl FnOnce() -> String) -> Checked<T> {
        self.given_up.get_or_insert_with(why);
        self.steps = STEPS_MAX;
        mismatch("")
    }

    /// The outcome of the job. A negation may have turned a step that gave up into a success.
    pub(crate) fn finish<T>(&mut self, result: Checked<T>) -> Result<T, String> {
        match self.given_up.take() {
            Some(why) => Err(why),
            None => result.map_err(|mismatch| mismatch.to_string()),
        }
    }
}

/// The claims that a comparison of recursive schemas has proved, or is proving. A claim holds if it
/// follows from itself; if it fails, so may all that were proved with it.
pub(crate) struct Assumptions<K> {
    set: BTreeSet<K>,
    order: Vec<K>,
}

impl<K: Ord + Clone> Assumptions<K> {
    pub(crate) fn new() -> Self {
        Self {
            set: BTreeSet::new(),
            order: Vec::new(),
        }
    }

    /// Returns `None` if `claim` is assumed already, and otherwise a mark for [`Assumptions::retract`].
    pub(crate) fn assume(&mut self, claim: K) -> Option<usize> {
        self.set.insert(claim.clone()).then(|| {
            self.order.push(claim);
            self.order.len() - 1
        })
    }

    /// Removes the claim of `mark`, and all later ones.
    pub(crate) fn retract(&mut self, mark: usize) {
        for claim in self.order.drain(mark..) {
            self.set.remove(&claim);
        }
    }
}
