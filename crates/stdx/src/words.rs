//! Enums whose values are words that other releases and scripts read.

/// Defines an enum with a fixed spelling for each variant. A word from a later release becomes `Other`, and keeps its spelling.
///
/// It converts from and to `String`, so `#[serde(from = "String", into = "String")]` applies.
#[macro_export]
macro_rules! word_enum {
    ($(#[$meta:meta])* pub enum $name:ident { $($(#[$own:meta])* $variant:ident = $word:literal,)* }) => {
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        $(#[$meta])*
        pub enum $name {
            $(#[doc = concat!("Spelled \"", $word, "\".")] $(#[$own])* $variant,)*
            /// A word that this release does not know. It has no control characters.
            Other(String),
        }

        impl $name {
            /// The words that this release knows.
            pub const WORDS: &[&str] = &[$($word),*];

            /// The spelling.
            pub fn as_str(&self) -> &str {
                match self {
                    $($name::$variant => $word,)*
                    $name::Other(word) => word,
                }
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> $name {
                match word {
                    $($word => $name::$variant,)*
                    _ => $name::Other(word.replace(char::is_control, "?")),
                }
            }
        }

        impl From<String> for $name {
            fn from(word: String) -> $name {
                word.as_str().into()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.as_str().into()
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}
