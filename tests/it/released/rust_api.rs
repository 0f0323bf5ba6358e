//! Compiles code that uses every public item of the released crates. Nothing here runs.
//!
//! A compile error in a `rust_api.rs` of `tests/fixtures` means that a change breaks users of the
//! library. Re-export what moved, or add a new item beside the released one. Do not edit the file.
//!
//! Each macro takes generic parameters in brackets first. Not checked: which traits a type
//! implements, the bounds of a returned `impl Trait`, and types that this crate cannot name.
#![allow(unused, deprecated, clippy::all)]

fn any<T>() -> T {
    unreachable!("this code is only compiled")
}

/// Type-checks statements.
macro_rules! compiles {
    ([$($generics:tt)*] $($statements:tt)*) => {
        const _: () = { async fn check<$($generics)*>() { $($statements)* } };
    };
}

/// A type alias names this type.
macro_rules! alias {
    ($generics:tt $alias:ty = $target:ty) => {
        compiles!($generics let _: &$alias = any::<&$target>(););
    };
}

/// A struct has exactly these fields, all public.
macro_rules! literal {
    ($generics:tt $name:path { $($field:tt: $type:ty),* }) => {
        compiles!($generics $name { $($field: any::<$type>()),* };);
    };
}

/// A struct has at least these public fields.
macro_rules! fields {
    ($generics:tt $name:ty { $($field:tt: $type:ty),* }) => {
        compiles!($generics $(any::<&mut $name>().$field = any::<$type>();)*);
    };
}

/// An enum has these variants, and no others unless `_` follows.
macro_rules! variants {
    ($generics:tt $name:ident $(: $full:ty)? {
        $($variant:ident $({ $($field:tt: $type:ty),* })?),*
    } $($others:pat)?) => {
        compiles!($generics
            let mut value $(: $full)? = any();
            $(value = $name::$variant { $($($field: any::<$type>()),*)? };)*
            match value { $($name::$variant { .. } => {})* $($others => {})? }
        );
    };
}

/// A module, type or trait has these functions and constants.
macro_rules! members {
    ($generics:tt $owner:tt {
        $($name:ident $(<$($explicit:ty),*>)? $(($($input:ty),*))? $(.$await:tt)? $(-> $output:ty)?);*
    }) => {
        compiles!($generics $(
            let _: ($($output)?) = path!($owner $name $(::<$($explicit),*>)?) $(($(any::<$input>()),*))? $(.$await)?;
        )*);
    };
}

/// Joins a path in brackets and the name that follows it.
macro_rules! path {
    ([$($owner:tt)*] $($name:tt)*) => { $($owner)*::$($name)* };
}

/// A trait requires only these items.
macro_rules! implement {
    ([$($generics:tt)*] $name:path: [$($supertraits:tt)*] $($items:tt)*) => {
        const _: () = {
            struct Implementor<This>(This);
            impl<$($generics)*> $name for Implementor<This> where Self: $($supertraits)* { $($items)* }
        };
    };
}

mod release_2dd6ccb2 {
    use super::any;
    include!("../../fixtures/2dd6ccb2/rust_api.rs");
}

mod release_717520e3 {
    use super::any;
    include!("../../fixtures/717520e3/rust_api.rs");
}

include!("../../fixtures/rust_api.rs");

// The released types are unwind safe, which a `parking_lot` lock in a private field would end.
fn unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
compiles!([] unwind_safe::<(Pool, Held, GroupShard, EventLoop<GroupShard>, RuntimeConfig, ReplicaManagerConfig)>(););
