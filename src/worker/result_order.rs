//! Resumes the connections of committed jobs in the order of those jobs, because each publishes its own messages.
//!
//! The executor wakes them in that order. But a task that something else has woken first would run out of turn.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::task::Poll;

/// A connection gives way at most this often. An earlier one may be waiting for another of its jobs.
const YIELDS_MAX: usize = 16;

/// The positions of one worker's results that no connection has taken yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResultOrder(Rc<RefCell<BTreeSet<u64>>>);

impl ResultOrder {
    pub(crate) fn append(self) -> Position {
        let number = self.0.borrow().last().map_or(0, |last| last + 1);
        self.0.borrow_mut().insert(number);
        Position {
            order: self,
            number,
        }
    }
}

/// The place of one result. It ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Position {
    order: ResultOrder,
    number: u64,
}

impl Position {
    /// Lets the connections of earlier results run. They are ready, so this waits for no timer or socket.
    pub(crate) async fn await_turn(self) {
        let mut yields = 0..YIELDS_MAX;
        std::future::poll_fn(|context| {
            if self.order.0.borrow().first() == Some(&self.number) || yields.next().is_none() {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

impl Drop for Position {
    fn drop(&mut self) {
        self.order.0.borrow_mut().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_result_gives_way_to_earlier_ones_but_not_for_ever() {
        let (order, context) = (
            ResultOrder::default(),
            &mut Context::from_waker(Waker::noop()),
        );
        let [first, second, _untaken, last] = [(); 4].map(|()| order.clone().append());
        let (mut second, mut last) = (pin!(second.await_turn()), pin!(last.await_turn()));
        assert!(second.as_mut().poll(context).is_pending());
        assert!(pin!(first.await_turn()).poll(context).is_ready());
        assert!(second.poll(context).is_ready());
        assert!((0..YIELDS_MAX).all(|_| last.as_mut().poll(context).is_pending()));
        assert!(last.poll(context).is_ready());
    }
}
