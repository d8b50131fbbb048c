//! Values by type, so that a workload keeps its state without a field in a lower layer.

use std::any::Any;
use std::cell::OnceCell;

/// At most one value of each type, created on first use. A list that only grows, so references stay valid.
#[derive(Debug, Default)]
pub(crate) struct Extensions(OnceCell<Box<(Box<dyn Any>, Extensions)>>);

impl Extensions {
    pub fn get<T: Any + Default>(&self) -> &T {
        let (value, rest) = &**self
            .0
            .get_or_init(|| Box::new((Box::<T>::default(), Self::default())));
        value.downcast_ref().unwrap_or_else(|| rest.get())
    }

    pub fn get_mut<T: Any + Default>(&mut self) -> &mut T {
        self.get::<T>();
        let (value, rest) = &mut **self.0.get_mut().expect("the list has a value of this type");
        value.downcast_mut().unwrap_or_else(|| rest.get_mut())
    }
}
