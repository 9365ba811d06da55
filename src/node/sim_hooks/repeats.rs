//! Tells the simulator which values of PUTCTX an entry node may send a second time. No reply shows that.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::resp::Argv;

thread_local! {
    static VALUES: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Records the value of a lost PUTCTX that may be repeated.
pub(crate) fn note(argv: Argv<'_>) {
    let value = argv
        .get(3)
        .map(|it| String::from_utf8_lossy(it).into_owned());
    VALUES.with_borrow_mut(|values| values.extend(value));
}

/// The values that were recorded on this thread.
pub(crate) fn all() -> BTreeSet<String> {
    VALUES.with_borrow(Clone::clone)
}

/// Clears the values, because simulated runs share a thread.
pub(crate) fn clear() {
    VALUES.take();
}
