//! Validates the settings that an engine's descriptor declares.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use types::datastore::{Datastore, EngineSetting, SettingValues};
use types::{ApiError, units};

/// Changes a declared setting, or restores its default if `text` is empty. Dashes in `name` count as underscores.
pub(super) fn set(wanted: &mut Datastore, name: &str, text: &str) -> Result<(), ApiError> {
    let known = wanted.kind.engine().settings.unwrap_or_default();
    let Some(EngineSetting { name, values }) = known.iter().find(|one| one.name == name.replace('-', "_")) else {
        let names = Vec::from_iter(known.iter().map(|one| one.name)).join(", ");
        return Err(ApiError::invalid(name, "is not a setting")
            .hint(format!("the settings are plan, members, memory, frozen, keep_days, backup_url, {names}")));
    };
    if text.is_empty() {
        wanted.settings.remove(*name);
    } else {
        let value = canonical(*values, text).map_err(|rule| ApiError::invalid(name, &rule))?;
        wanted.settings.insert((*name).into(), value);
    }
    Ok(())
}

/// Returns the stored form of a value, or the rule that it breaks.
fn canonical(values: SettingValues, text: &str) -> Result<String, String> {
    let within = |value: Option<u64>, least, most| {
        value.filter(|value| (least..=most).contains(value)).map(|value| value.to_string())
    };
    let among =
        |words: &[&'static str], text: &str| words.iter().copied().find(|word| word.eq_ignore_ascii_case(text.trim()));
    match values {
        SettingValues::Switch => {
            units::switch(text).map(|is_on| if is_on { "on" } else { "off" }.into()).map_err(|error| error.to_string())
        }
        SettingValues::Count(least, most) => {
            within(text.parse().ok(), least, most).ok_or_else(|| format!("must be from {least} to {most}"))
        }
        SettingValues::Seconds(least, most) => {
            within(text.parse().ok().or(units::seconds(text).ok().map(u64::from)), least, most)
                .ok_or_else(|| format!("must be from {least} to {most} whole seconds, like 30 or 5m"))
        }
        SettingValues::Bytes(least, most) => within(units::bytes(text).ok(), least, most).ok_or_else(|| {
            format!("must be a size from {} to {}", units::format_limit(least), units::format_limit(most))
        }),
        SettingValues::OneOf(words) => {
            among(words, text).map(String::from).ok_or_else(|| format!("must be one of {}", words.join(", ")))
        }
        SettingValues::AnyOf(_) if text.eq_ignore_ascii_case("none") => Ok("none".into()),
        SettingValues::AnyOf(words) => {
            let chosen: Option<Vec<&str>> = text.split(',').map(|part| among(words, part)).collect();
            let chosen = chosen.ok_or_else(|| format!("must be none, or any of {}", words.join(",")))?;
            Ok(Vec::from_iter(words.iter().copied().filter(|word| chosen.contains(word))).join(","))
        }
        SettingValues::Letters(letters) if text.chars().all(|letter| letters.contains(letter)) => {
            Ok(letters.chars().filter(|letter| text.contains(*letter)).collect())
        }
        SettingValues::Letters(letters) => Err(format!("must consist of the letters {letters}")),
        SettingValues::TimeZone if text.chars().all(|c| c.is_ascii_alphanumeric() || "/_+-:".contains(c)) => {
            Ok(text.into())
        }
        SettingValues::TimeZone => Err("must be a time zone such as Europe/Berlin, or an offset such as +02:00".into()),
    }
}

#[cfg(test)]
mod tests {
    use types::datastore::Kind;

    use super::*;

    fn stored(kind: Kind, name: &str, text: &str) -> Result<Option<String>, ApiError> {
        let mut wanted = Datastore::new("a".parse().unwrap(), "db".parse().unwrap(), kind);
        set(&mut wanted, name, text).map(|()| wanted.settings.into_values().next())
    }

    #[test]
    fn values_are_stored_in_one_form() {
        for (kind, name, typed, expected) in [
            (Kind::Redis, "maxmemory-policy", "AllKeys-LRU", Some("allkeys-lru")),
            (Kind::Redis, "notify_keyspace_events", "xEx", Some("Ex")),
            (Kind::Redis, "timeout", "5m", Some("300")),
            (Kind::Redis, "timeout", "", None),
            (Kind::Mysql, "max_allowed_packet", "2MB", Some("2097152")),
            (Kind::Mysql, "sql_mode", "traditional, ansi", Some("ANSI,TRADITIONAL")),
            (Kind::Mysql, "sql_mode", "None", Some("none")),
            (Kind::Mysql, "require_tls", "true", Some("on")),
        ] {
            assert_eq!(stored(kind, name, typed).unwrap().as_deref(), expected, "{name}={typed}");
        }
        for (name, typed) in
            [("appendfsync", "no"), ("topology", "chain"), ("timeout", "-1"), ("maxmemory_policy", "lru")]
        {
            assert!(stored(Kind::Redis, name, typed).is_err(), "{name}={typed}");
        }
    }

    #[test]
    fn fuzz_stored_values_hold_no_syntax() {
        let pieces =
            ["1", "0", "M", "s", "on", "ANSI", "none", "noeviction", "K", "$", ",", " ", "\n", "'", "\\", "\""];
        let mut rng = stdx::Rng::new(26);
        let mut pick = |count: usize| usize::try_from(rng.below(count as u64)).unwrap();
        let mut accepted = 0;
        for _ in 0..5_000 {
            let text: String = (0..=pick(3)).map(|_| pieces[pick(pieces.len())]).collect();
            for setting in Kind::ALL.iter().flat_map(|kind| kind.engine().settings.unwrap_or_default()) {
                let Ok(value) = canonical(setting.values, &text) else { continue };
                assert!(value.chars().all(|c| c.is_ascii_alphanumeric() || "_-,$/+:".contains(c)), "{value:?}");
                assert_eq!(canonical(setting.values, &value).as_ref(), Ok(&value));
                accepted += 1;
            }
        }
        assert!(accepted > 1_000);
    }
}
