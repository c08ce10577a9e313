//! The ends of channels that a process holds towards others, who wake up when it lets go of them.
//!
//! tokio drops the tasks of a runtime in an order that depends on how many tasks other runtimes have
//! begun, which no seed reaches. So a process that ends lets go of these first, in the order in which
//! it got them.

use std::any::Any;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::mem;
use std::sync::Arc;

use parking_lot::Mutex;

/// All that a process holds.
#[derive(Clone, Default)]
pub struct Holdings(Arc<Mutex<Ends>>);

#[derive(Default)]
struct Ends {
    next: u64,
    by_number: BTreeMap<u64, Box<dyn Any + Send>>,
}

/// One end; it is let go of with this.
pub struct Held<T> {
    holdings: Holdings,
    number: u64,
    kind: PhantomData<fn() -> T>,
}

impl Holdings {
    /// Keeps an end until it is taken, or the process ends.
    pub fn hold<T: Send + 'static>(&self, end: T) -> Held<T> {
        let mut ends = self.0.lock();
        let number = ends.next;
        ends.next += 1;
        ends.by_number.insert(number, Box::new(end));
        Held {
            holdings: self.clone(),
            number,
            kind: PhantomData,
        }
    }

    /// The process ends.
    pub fn let_go(&self) {
        let ends = mem::take(&mut self.0.lock().by_number);
        ends.into_values().for_each(drop);
    }

    fn remove(&self, number: u64) -> Option<Box<dyn Any + Send>> {
        self.0.lock().by_number.remove(&number)
    }
}

impl<T: 'static> Held<T> {
    /// The end, unless the process has ended.
    pub fn take(self) -> Option<T> {
        let end = self.holdings.remove(self.number)?;
        end.downcast().ok().map(|end| *end)
    }
}

impl<T> Drop for Held<T> {
    fn drop(&mut self) {
        self.holdings.remove(self.number);
    }
}
