//! Reads the keys `x-slipway` into the API's own types, and describes them as a JSON Schema.
//!
//! The file is more lenient than JSON. A scalar has the type that its place needs, since interpolation gives only strings. A single value
//! stands for a list of one, and `true` for a mapping with defaults. Sizes and times can have units, by the ends of their names.

use std::fmt;

use schemars::generate::SchemaSettings;
use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, IntoDeserializer, Visitor};
use serde_json::json;
use types::compose::ServiceSettings;

use crate::node::{Field, Value};
use crate::{Error, Finding, ProjectSettings, VolumeSettings, units};

/// The keys whose mapping can be `true` or `false`.
const SWITCHES: [&str; 3] = ["managed", "previews", "standby"];

/// The keys of previews that have the names of their flags, each with its field. A file can have either.
const FLAGS: [(&str, &str); 2] = [("idle", "idle_s"), ("lifetime", "lifetime_s")];

/// Reads the `x-slipway` of an object.
pub(crate) fn read<T: DeserializeOwned + Default>(object: &Field) -> Result<T, Error> {
    let read = object
        .get("x-slipway")
        .map(|field| T::deserialize(Input(field.clone())).map_err(|error| error.at(&field).0.into()));
    read.unwrap_or_else(|| Ok(T::default()))
}

/// An error. One that a type has made gets its place on the way out.
#[derive(Debug)]
struct Failure(Finding);

impl Failure {
    fn at(self, field: &Field) -> Failure {
        if self.0.location.is_some() { self } else { Failure(field.finding(self.0.message)) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure(error.finding().clone())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Failure {}

impl de::Error for Failure {
    fn custom<T: fmt::Display>(message: T) -> Failure {
        Failure(Finding::new(message.to_string()))
    }
}

struct Input<'a>(Field<'a>);

impl Input<'_> {
    fn name(&self) -> &str {
        self.0.key.rsplit('.').next().unwrap_or_default()
    }

    /// The field that one of its keys stands for.
    fn field<'k>(&self, key: &'k str) -> &'k str {
        let flag = FLAGS.iter().find(|(flag, _)| *flag == key && self.0.key == "x-slipway.previews");
        flag.map_or(key, |(_, field)| field)
    }

    fn scalar(&self, expected: &str) -> Result<&str, Failure> {
        match self.0.node.value {
            Value::Null | Value::List(_) | Value::Map(_) => Err(self.0.wrong_type(expected).into()),
            _ => Ok(self.0.text()),
        }
    }

    fn number(&self) -> Result<u64, Failure> {
        let text = self.scalar("a number")?;
        let millis = || units::parse_duration(text).and_then(|time| u64::try_from(time.as_millis()).ok());
        let (with_unit, expected) = match self.name() {
            name if name.ends_with("_bytes") => (units::parse_bytes(text), "a size such as 512m"),
            name if name.ends_with("_ms") => (millis(), "milliseconds, or a duration such as 30s"),
            name if is_seconds(name) => {
                (millis().filter(|ms| ms % 1_000 == 0).map(|ms| ms / 1_000), "seconds, or a duration such as 5m")
            }
            _ => (None, "a whole number"),
        };
        text.parse().ok().or(with_unit).ok_or_else(|| self.0.expected(expected).into())
    }

    fn entries<'de, V: Visitor<'de>>(&self, visitor: V, is_struct: bool) -> Result<V::Value, Failure> {
        if !matches!(self.0.node.value, Value::Map(_) | Value::Null | Value::Bool(true)) {
            return Err(self.0.wrong_type("a mapping").into());
        }
        let is_set = |(_, field): &(&str, Field)| !is_struct || !matches!(field.node.value, Value::Null);
        let entries = self.0.entries().into_iter().filter(is_set).map(|(name, field)| (self.field(name), Input(field)));
        visitor.visit_map(MapDeserializer::new(entries)).map_err(|error: Failure| error.at(&self.0))
    }
}

fn is_seconds(name: &str) -> bool {
    name.ends_with("_s") || name == "deploy_timeout" || FLAGS.iter().any(|(flag, _)| *flag == name)
}

impl<'a> IntoDeserializer<'_, Failure> for Input<'a> {
    type Deserializer = Input<'a>;

    fn into_deserializer(self) -> Input<'a> {
        self
    }
}

macro_rules! numbers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
            visitor.visit_u64(self.number()?).map_err(|error: Failure| error.at(&self.0))
        }
    )*};
}

impl<'de> de::Deserializer<'de> for Input<'_> {
    type Error = Failure;

    numbers! { deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 }

    serde::forward_to_deserialize_any! { i8 i16 i32 i64 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        match &self.0.node.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(_) => self.deserialize_bool(visitor),
            Value::Number { .. } => self.deserialize_u64(visitor),
            Value::Timestamp { .. } | Value::Text(_) => self.deserialize_str(visitor),
            Value::List(_) => self.deserialize_seq(visitor),
            Value::Map(_) => self.entries(visitor, false),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        visitor.visit_bool(self.0.flag()?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let text = match &self.0.node.value {
            Value::Number { written, .. } | Value::Timestamp { written, .. } => written,
            _ => self.scalar("a string")?,
        };
        visitor.visit_str(text).map_err(|error: Failure| error.at(&self.0))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        match self.0.node.value {
            Value::Null => visitor.visit_none(),
            Value::Bool(false) if SWITCHES.contains(&self.name()) => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Failure> {
        let field = self.0.clone();
        visitor.visit_newtype_struct(self).map_err(|error| error.at(&field))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let items = if matches!(self.0.node.value, Value::List(_)) { self.0.items() } else { vec![self.0.clone()] };
        visitor
            .visit_seq(SeqDeserializer::new(items.into_iter().map(Input)))
            .map_err(|error: Failure| error.at(&self.0))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.entries(visitor, false)
    }

    /// A type of the API skips the fields that it does not know, and a file's author must hear of them.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Failure> {
        if let Some((name, field)) = self.0.entries().into_iter().find(|(name, _)| !known.contains(&self.field(name))) {
            let finding = field.finding("unknown key").suggest(name, known.iter().copied());
            return Err(Failure(finding.with_hint("`slipway project schema` describes the keys of x-slipway.")));
        }
        self.entries(visitor, true)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Failure> {
        let outcome = match self.0.entries().as_slice() {
            [] => visitor.visit_enum(self.scalar("a string")?.into_deserializer()),
            [(name, field)] => visitor.visit_enum(MapAccessDeserializer::new(MapDeserializer::new(
                [(*name, Input(field.clone()))].into_iter(),
            ))),
            _ => Err(self.0.error("expected a mapping with one key").into()),
        };
        outcome.map_err(|error| error.at(&self.0))
    }
}

/// Let a schema accept all that [`read`] does.
fn loosen(name: &str, schema: &mut serde_json::Value) {
    let has_type = |wanted: &str| {
        schema["type"] == wanted || schema["type"].as_array().is_some_and(|all| all.contains(&wanted.into()))
    };
    let other = match () {
        () if has_type("integer") && (name.ends_with("_bytes") || name.ends_with("_ms") || is_seconds(name)) => {
            json!({ "type": "string" })
        }
        () if has_type("integer") || has_type("boolean") => json!({ "type": "string", "pattern": "\\$" }),
        () if has_type("array") => schema["items"].clone(),
        () if SWITCHES.contains(&name) => json!({ "type": "boolean" }),
        () => return,
    };
    let description = schema.as_object_mut().and_then(|object| object.remove("description"));
    *schema = json!({ "description": description.unwrap_or_default().as_str().unwrap_or_default(), "anyOf": [schema, other] });
}

/// The JSON Schema of the keys `x-slipway`. It allows any other key, so an editor can use it beside that of Compose.
#[must_use]
pub fn schema() -> serde_json::Value {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let with = |part: schemars::Schema| json!({ "type": ["object", "null"], "properties": { "x-slipway": part } });
    let project = generator.subschema_for::<ProjectSettings>();
    let (service, volume) =
        (with(generator.subschema_for::<ServiceSettings>()), with(generator.subschema_for::<VolumeSettings>()));
    let mut definitions = generator.take_definitions(true);
    for definition in definitions.values_mut().filter(|definition| definition.get("properties").is_some()) {
        definition["additionalProperties"] = false.into();
        definition["properties"].as_object_mut().into_iter().flatten().for_each(|(name, schema)| loosen(name, schema));
    }
    let previews = &mut definitions["ProjectPreviews"]["properties"];
    for (flag, field) in FLAGS {
        previews[flag] = previews[field].clone();
    }
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "The keys x-slipway of a Compose file",
        "type": "object",
        "properties": {
            "x-slipway": project,
            "services": { "type": "object", "additionalProperties": service },
            "volumes": { "type": ["object", "null"], "additionalProperties": volume },
        },
        "$defs": definitions,
    })
}
