//! A box that can become copy-on-write. Unlike `Arc::make_mut`, a write to an unshared box needs no atomic operation.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) enum CowBox<T> {
    Owned(Box<T>),
    /// With the function that copies the value, so that writers need no `Clone` bound.
    Shared(Arc<T>, fn(&T) -> T),
}

impl<T: Default> CowBox<T> {
    pub(super) fn new(value: T) -> Self {
        Self::Owned(Box::new(value))
    }

    /// Makes clones share the value until one of them is written.
    pub(super) fn share(&mut self)
    where
        T: Clone,
    {
        if let Self::Owned(value) = self {
            *self = Self::Shared(Arc::new(std::mem::take(&mut **value)), T::clone);
        }
    }

    #[cold]
    fn unshare(&mut self) {
        if let Self::Shared(value, copy) = self {
            let unique = Arc::get_mut(value).map(std::mem::take);
            *self = Self::new(unique.unwrap_or_else(|| copy(value)));
        }
    }
}

impl<T> Deref for CowBox<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        match self {
            Self::Owned(value) => value,
            Self::Shared(value, _) => value,
        }
    }
}

impl<T: Default> DerefMut for CowBox<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        if matches!(self, Self::Shared(..)) {
            self.unshare();
        }
        match self {
            Self::Owned(value) => value,
            Self::Shared(..) => unreachable!("it was unshared above"),
        }
    }
}
