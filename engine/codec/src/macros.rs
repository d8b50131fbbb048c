//! The macros that implement [`crate::Field`] for structs and enums.

/// Implements `Field` for a struct: the listed fields in order. If a field is missing from the list,
/// the code does not compile.
#[macro_export]
macro_rules! fields {
    ($name:ident { $($field:ident: $kind:ty,)* }) => {
        impl $crate::Field for $name {
            const LEN_MIN: usize = 0 $(+ <$kind as $crate::Field>::LEN_MIN)*;

            fn put(&self, _out: &mut $crate::Output) {
                let Self { $($field),* } = self;
                $($crate::Field::put($field, _out);)*
            }

            fn take(_input: &mut $crate::Input) -> Result<Self, $crate::BadReason> {
                $(let $field = <$kind as $crate::Field>::take(_input)?;)*
                Ok(Self { $($field),* })
            }
        }
    };
}

/// Declares a struct, and implements `Field` for it: its fields in the order of their declaration.
#[macro_export]
macro_rules! encoded {
    ($(#[$meta:meta])* pub struct $name:ident {
        $($(#[$field_meta:meta])* pub $field:ident: $kind:ty,)*
    }) => {
        $(#[$meta])*
        pub struct $name { $($(#[$field_meta])* pub $field: $kind,)* }

        $crate::fields!($name { $($field: $kind,)* });
    };
    ($(#[$meta:meta])* pub struct $name:ident(pub $kind:ty)) => {
        $(#[$meta])*
        pub struct $name(pub $kind);

        impl $crate::Field for $name {
            const LEN_MIN: usize = <$kind as $crate::Field>::LEN_MIN;

            fn put(&self, out: &mut $crate::Output) {
                $crate::Field::put(&self.0, out);
            }

            fn take(input: &mut $crate::Input) -> Result<Self, $crate::BadReason> {
                $crate::Field::take(input).map(Self)
            }
        }
    };
}

/// Implements `Field` for an enum: the variant's tag as one byte, then its fields.
/// `field in Newtype` encodes the content of a newtype that has no encoding of its own.
#[macro_export]
macro_rules! tagged {
    ($name:ident {
        $($tag:literal $variant:ident $({ $($field:ident $(in $newtype:ident)?),* })? $(($inner:ident))?,)*
    }) => {
        impl $crate::Field for $name {
            const LEN_MIN: usize = 1;

            fn put(&self, out: &mut $crate::Output) {
                match self { $(
                    Self::$variant $({ $($field $(: $newtype($field))?),* })? $(($inner))? => {
                        <u8 as $crate::Field>::put(&$tag, out);
                        $($($crate::Field::put($field, out);)*)?
                        $($crate::Field::put($inner, out);)?
                    }
                )* }
            }

            fn take(input: &mut $crate::Input) -> Result<Self, $crate::BadReason> {
                match <u8 as $crate::Field>::take(input)? {
                    $($tag => {
                        $($(let $field = $crate::Field::take(input)?;)*)?
                        $(let $inner = $crate::Field::take(input)?;)?
                        Ok(Self::$variant $({ $($field $(: $newtype($field))?),* })? $(($inner))?)
                    })*
                    tag => Err($crate::BadReason::Tag(tag)),
                }
            }
        }
    };
}

/// Implements `Field` for a type that is encoded as another one. `$to` converts a reference to that
/// form, and `$from` converts a reference back, or returns `None` for an invalid value. Only the
/// canonical form, which `$to` returns, is accepted.
#[macro_export]
macro_rules! converted {
    ($name:ident, $form:ty, $to:expr, $from:expr) => {
        impl $crate::Field for $name {
            const LEN_MIN: usize = <$form as $crate::Field>::LEN_MIN;

            fn put(&self, out: &mut $crate::Output) {
                let to: fn(&Self) -> $form = $to;
                $crate::Field::put(&to(self), out);
            }

            fn take(input: &mut $crate::Input) -> Result<Self, $crate::BadReason> {
                let to: fn(&Self) -> $form = $to;
                let from: fn(&$form) -> Option<Self> = $from;
                let form = $crate::Field::take(input)?;
                let value = from(&form).filter(|it| to(it) == form);
                value.ok_or($crate::BadReason::Invalid(stringify!($name)))
            }
        }
    };
}
