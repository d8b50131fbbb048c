//! The macro that declares a shared handle to a backend.

/// Declares `$name`, which holds an `Arc<dyn $backend>` and dereferences to it.
macro_rules! handle {
    ($(#[$doc:meta])* $name:ident: $backend:ident) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $name(std::sync::Arc<dyn $backend>);

        impl $name {
            /// Wraps `backend`.
            pub fn new(backend: impl $backend) -> Self {
                Self(std::sync::Arc::new(backend))
            }
        }

        impl std::ops::Deref for $name {
            type Target = dyn $backend;

            #[inline]
            fn deref(&self) -> &Self::Target {
                &*self.0
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    };
}

pub(crate) use handle;
