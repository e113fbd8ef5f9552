//! Accepts `null` for a field that has a default, as Flynn's clients send it.

use serde::{Deserialize, Deserializer};

/// Deserialize `null` as the default value.
pub(super) fn or_null<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    Option::<T>::deserialize(input).map(Option::unwrap_or_default)
}
