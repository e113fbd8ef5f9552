//! The macro that turns the catalogue into an enum and its entries.

macro_rules! faults {
    ($($place:literal {
        $(#[doc = $what:literal] $fault:ident = $code:literal, $kind:ident, $why:literal, [$($todo:literal),+];)+
    })+) => {
        /// The specific cause of an error.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[doc = $what] $fault,)+)+
        }

        impl Fault {
            /// Every fault, in the order of the catalogue.
            pub const ALL: &'static [Fault] = &[$($(Fault::$fault,)+)+];

            /// The catalogue entry of this fault.
            #[must_use]
            pub fn entry(self) -> Entry {
                match self {
                    $($(Fault::$fault => Entry {
                        code: $code,
                        kind: Code::$kind,
                        place: $place,
                        what: $what.trim_ascii(),
                        why: $why,
                        todo: &[$($todo),+],
                    },)+)+
                }
            }
        }
    };
}

pub(super) use faults;
