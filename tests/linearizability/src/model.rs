//! The sequential model: the operations on a bundle, and their effect on its state.

/// One operation on one bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    ReadRegister {
        found: Option<u64>,
    },
    SetRegister {
        value: u64,
    },
    /// `removed` is unknown when no reply has come.
    DeleteRegister {
        removed: Option<bool>,
    },
    /// The server took the register away, if it still held this value.
    ExpireRegister {
        value: u64,
    },
    /// A compare-and-set that succeeded, or whose outcome is unknown.
    CompareAndSet {
        expected: Option<u64>,
        value: u64,
    },
    /// A compare-and-set that found another value. Its register must not expire.
    CompareFailed {
        expected: Option<u64>,
    },
    Increment {
        count: Option<u64>,
    },
    Append {
        value: u64,
        length: Option<u64>,
    },
    ReadAll {
        register: Option<u64>,
        counter: u64,
        list: Vec<u64>,
    },
    WriteAll {
        value: u64,
        count: Option<u64>,
    },
    /// `SET NX`: a lock is taken. A register that is a lock is only read, taken and given back.
    SetIfAbsent {
        value: u64,
        taken: Option<bool>,
    },
    /// The lock is given back, if it still has this value.
    DeleteIfEqual {
        value: u64,
        removed: Option<bool>,
    },
    /// A value that was not in the set before.
    AddMember {
        value: u64,
    },
    /// All members of the set, in any order.
    ReadMembers {
        members: Vec<u64>,
    },
}

#[derive(Clone, Debug)]
pub struct Event {
    pub sent_us: u64,
    /// `None`: the outcome is unknown; it may have taken effect any time later, or never.
    pub answered_us: Option<u64>,
    pub operation: Operation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct State {
    pub register: Option<u64>,
    pub counter: u64,
    pub length: u64,
    /// Of the list's elements, in order.
    pub list: u64,
    pub size: u64,
    /// Of the set's members, in any order.
    pub members: u64,
}

pub(crate) fn push(list: u64, value: u64) -> u64 {
    (list ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23) ^ 0x51
}

/// A set with one member more.
fn join(members: u64, value: u64) -> u64 {
    members.wrapping_add(push(0x5e7, value))
}

/// The parts of the state that the reply to an operation determines.
#[derive(Default)]
pub(crate) struct Needs {
    pub register: Option<u64>,
    pub counter: Option<u64>,
    pub length: Option<u64>,
    pub size: Option<u64>,
}

impl Operation {
    /// Returns the state after this operation, or `None` if its reply is impossible in `state`.
    pub(crate) fn apply(&self, state: State) -> Option<State> {
        let fits = |saw: Option<u64>, is: u64| saw.is_none_or(|saw| saw == is);
        match self {
            Operation::ReadRegister { found } => (*found == state.register).then_some(state),
            Operation::SetRegister { value } => Some(State { register: Some(*value), ..state }),
            Operation::DeleteRegister { removed } => {
                let fits = removed.is_none_or(|removed| removed == state.register.is_some());
                fits.then_some(State { register: None, ..state })
            }
            Operation::ExpireRegister { value } => {
                (state.register == Some(*value)).then_some(State { register: None, ..state })
            }
            Operation::CompareAndSet { expected, value } => {
                (state.register == *expected).then_some(State { register: Some(*value), ..state })
            }
            Operation::CompareFailed { expected } => (state.register != *expected).then_some(state),
            Operation::Increment { count } => {
                let counter = state.counter + 1;
                fits(*count, counter).then_some(State { counter, ..state })
            }
            Operation::Append { value, length } => {
                let after = State { length: state.length + 1, list: push(state.list, *value), ..state };
                fits(*length, after.length).then_some(after)
            }
            Operation::ReadAll { register, counter, list } => {
                let same = *register == state.register
                    && *counter == state.counter
                    && list.len() as u64 == state.length
                    && list.iter().fold(0, |hash, value| push(hash, *value)) == state.list;
                same.then_some(state)
            }
            Operation::WriteAll { value, count } => {
                let counter = state.counter + 1;
                let list = push(state.list, *value);
                let length = state.length + 1;
                let after = State { register: Some(*value), counter, length, list, ..state };
                fits(*count, counter).then_some(after)
            }
            Operation::SetIfAbsent { value, taken } => match (taken, state.register) {
                (Some(false), Some(_)) => Some(state),
                (Some(true) | None, None) => Some(State { register: Some(*value), ..state }),
                _ => None,
            },
            Operation::DeleteIfEqual { value, removed } => match (removed, state.register == Some(*value)) {
                (Some(false), false) => Some(state),
                (Some(true) | None, true) => Some(State { register: None, ..state }),
                _ => None,
            },
            Operation::AddMember { value } => {
                Some(State { size: state.size + 1, members: join(state.members, *value), ..state })
            }
            Operation::ReadMembers { members } => {
                let same = members.len() as u64 == state.size
                    && members.iter().fold(0, |hash, value| join(hash, *value)) == state.members;
                same.then_some(state)
            }
        }
    }

    pub(crate) fn needs(&self) -> Needs {
        let nothing = Needs::default();
        match self {
            Operation::ReadRegister { found } => Needs { register: *found, ..nothing },
            Operation::CompareAndSet { expected, .. } => Needs { register: *expected, ..nothing },
            Operation::Increment { count } | Operation::WriteAll { count, .. } => {
                Needs { counter: count.map(|count| count - 1), ..nothing }
            }
            Operation::Append { length, .. } => Needs { length: length.map(|length| length - 1), ..nothing },
            Operation::ReadAll { register, counter, list } => Needs {
                register: *register,
                counter: Some(*counter),
                length: Some(list.len() as u64),
                ..nothing
            },
            Operation::DeleteIfEqual { value, removed: Some(true) } => {
                Needs { register: Some(*value), ..nothing }
            }
            Operation::ReadMembers { members } => Needs { size: Some(members.len() as u64), ..nothing },
            Operation::SetRegister { .. }
            | Operation::DeleteRegister { .. }
            | Operation::ExpireRegister { .. }
            | Operation::CompareFailed { .. }
            | Operation::SetIfAbsent { .. }
            | Operation::DeleteIfEqual { .. }
            | Operation::AddMember { .. } => nothing,
        }
    }

    /// The value that a compare-and-set looks for.
    pub(crate) fn expected(&self) -> Option<u64> {
        match self {
            Operation::CompareAndSet { expected, .. } | Operation::CompareFailed { expected } => *expected,
            _ => None,
        }
    }

    /// The value that this operation writes.
    pub(crate) fn value(&self) -> Option<u64> {
        match self {
            Operation::SetRegister { value }
            | Operation::CompareAndSet { value, .. }
            | Operation::Append { value, .. }
            | Operation::WriteAll { value, .. }
            | Operation::SetIfAbsent { value, .. }
            | Operation::AddMember { value } => Some(*value),
            _ => None,
        }
    }
}
