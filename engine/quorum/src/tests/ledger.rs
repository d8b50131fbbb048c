//! A test state machine that holds a list of numbers, and a witness that checks all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Buf, BufMut, Bytes};
use highwater_runtime::DiskError;
use highwater_types::BrokerId;

use crate::{Committed, Machine, Quorum, Role};

/// Records what all nodes commit, and panics if they diverge.
#[derive(Default)]
pub struct Witness {
    /// By log index: the term, the number, and the count of numbers before it.
    committed: BTreeMap<u64, (u64, u64, usize)>,
    leaders: BTreeMap<u64, BrokerId>,
    /// By term and ticket.
    proposed: BTreeMap<(u64, u64), u64>,
    /// Numbers that their proposer saw applied.
    pub acked: BTreeSet<u64>,
    /// Numbers that were reported to their proposer as dropped.
    pub dropped: BTreeSet<u64>,
    next: u64,
}

impl Witness {
    /// The committed numbers, in order.
    pub fn numbers(&self) -> Vec<u64> {
        self.committed
            .values()
            .map(|(_, number, _)| *number)
            .collect()
    }

    /// Returns how many numbers were proposed, which is also the next number.
    pub fn proposed_count(&self) -> u64 {
        self.next
    }

    fn see(&mut self, entry: &Committed, number: u64, before: usize) {
        let (index, term) = (entry.index, entry.term);
        let newest = self
            .committed
            .last_key_value()
            .map_or(0, |(index, _)| *index);
        if index > newest {
            assert_eq!(
                before,
                self.committed.len(),
                "entry {index} was applied before its predecessors"
            );
            self.committed.insert(index, (term, number, before));
        }
        let seen = self.committed.get(&index);
        assert_eq!(
            seen,
            Some(&(term, number, before)),
            "two logs differ at entry {index}"
        );
    }
}

/// One node's state machine.
pub struct TestMachine {
    me: BrokerId,
    state: Mutex<State>,
    witness: Arc<Mutex<Witness>>,
}

#[derive(Default)]
pub struct State {
    pub numbers: Vec<u64>,
    pub roles: Vec<Role>,
    pub disk: Option<DiskError>,
    /// For each call of `dropped`, its term and first ticket.
    pub drops: Vec<(u64, u64)>,
    /// The next ticket of the term in which this node leads.
    ticket: u64,
    /// The terms in which this process proposed.
    mine: BTreeSet<u64>,
}

impl State {
    /// The term in which this node may propose.
    pub fn leads(&self) -> Option<u64> {
        match self.roles.last() {
            Some(Role::Leader { term }) => Some(*term),
            _ => None,
        }
    }
}

impl TestMachine {
    pub fn new(me: BrokerId, witness: &Arc<Mutex<Witness>>) -> Arc<Self> {
        Arc::new(Self {
            me,
            state: Mutex::default(),
            witness: Arc::clone(witness),
        })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test goes on after a panic")
    }

    pub fn witness(&self) -> MutexGuard<'_, Witness> {
        self.witness.lock().expect("no test goes on after a panic")
    }

    /// Proposes the next number if this node is the leader; holds the state machine's lock, as real
    /// users do.
    pub fn propose(&self, quorum: &Quorum<Self>) -> Option<u64> {
        let mut state = self.state();
        let term = state.leads()?;
        let ticket = state.ticket;
        state.ticket += 1;
        state.mine.insert(term);
        let mut witness = self.witness();
        let number = witness.next;
        witness.next += 1;
        witness.proposed.insert((term, ticket), number);
        drop(witness);
        quorum.propose(term, ticket, Bytes::copy_from_slice(&number.to_be_bytes()));
        Some(number)
    }
}

impl Machine for TestMachine {
    fn incarnation(&self, _node: BrokerId) -> u64 {
        0
    }

    fn predates_incarnation(&self, _incarnation: u64) -> bool {
        false
    }

    fn apply(&self, entry: &Committed) -> Result<(), String> {
        let number = entry.payload.clone().get_u64();
        let mut state = self.state();
        let mut witness = self.witness();
        witness.see(entry, number, state.numbers.len());
        assert_eq!(
            witness.proposed.get(&(entry.term, entry.ticket)),
            Some(&number)
        );
        if state.mine.contains(&entry.term) {
            witness.acked.insert(number);
        }
        state.numbers.push(number);
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        let mut out = Vec::new();
        for number in &self.state().numbers {
            out.put_u64(*number);
        }
        out.into()
    }

    fn restore(&self, index: u64, snapshot: &Bytes) -> Result<(), String> {
        if snapshot.len() % 8 != 0 {
            return Err("half a number".to_owned());
        }
        let numbers: Vec<u64> = snapshot
            .chunks(8)
            .map(|mut number| number.get_u64())
            .collect();
        let witness = self.witness();
        let covered = witness.committed.range(..=index).map(|(_, seen)| seen.1);
        assert!(
            numbers.iter().copied().eq(covered),
            "the snapshot at {index} does not match the log"
        );
        drop(witness);
        self.state().numbers = numbers;
        Ok(())
    }

    fn role(&self, role: Role) {
        let mut state = self.state();
        assert_ne!(state.roles.last(), Some(&role), "reported twice");
        if let Role::Leader { term } = role {
            let leader = *self.witness().leaders.entry(term).or_insert(self.me);
            assert_eq!(leader, self.me, "two leaders in term {term}");
            state.ticket = 0;
        }
        state.roles.push(role);
    }

    fn dropped(&self, term: u64, ticket: u64) {
        self.state().drops.push((term, ticket));
        let mut witness = self.witness();
        let lost: Vec<u64> = witness
            .proposed
            .range((term, ticket)..=(term, u64::MAX))
            .map(|(_, number)| *number)
            .collect();
        witness.dropped.extend(lost);
    }

    fn disk(&self, failure: Option<DiskError>) {
        let mut state = self.state();
        assert_ne!(state.disk.is_some(), failure.is_some(), "reported twice");
        state.disk = failure;
    }
}
