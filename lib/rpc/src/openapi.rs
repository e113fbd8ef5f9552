//! Generates an OpenAPI 3.1 document from the endpoint table that the server and the client use.

use std::collections::BTreeMap;

use host_types::ApiError;
use host_types::access::Role;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::endpoint::{Entry, Lines, Needs, Raw, Upgrade};

/// The content type of a request or response body.
#[derive(Clone, Debug)]
pub enum Content {
    /// A JSON document.
    Json(Schema),
    /// JSON documents, one per line.
    Lines(Schema),
    /// Plain bytes.
    Bytes,
    /// The connection is upgraded to another protocol.
    Upgrade,
}

/// A request or response body type that can describe itself.
pub trait Shape {
    /// Describe the body. Named schemas are added to `schemas` and referenced.
    fn content(schemas: &mut SchemaGenerator) -> Content;
}

impl<T: JsonSchema> Shape for T {
    fn content(schemas: &mut SchemaGenerator) -> Content {
        Content::Json(schemas.subschema_for::<T>())
    }
}

impl<T: JsonSchema> Shape for Lines<T> {
    fn content(schemas: &mut SchemaGenerator) -> Content {
        Content::Lines(schemas.subschema_for::<T>())
    }
}

impl Shape for Raw {
    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Bytes
    }
}

impl Shape for Upgrade {
    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Upgrade
    }
}

/// The OpenAPI document for an endpoint table, with the given `title` and `version`.
#[must_use]
pub fn document(title: &str, version: &str, table: &[Entry]) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut schemas = settings.into_generator();
    let error = schemas.subschema_for::<ApiError>();
    let mut paths: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    for entry in table {
        let operations = paths.entry(braced(entry.path)).or_default();
        let new = operation(entry, &error, &mut schemas);
        match operations.get_mut(entry.method) {
            // One path that answers in several forms is one operation with several replies.
            Some(known) => add_replies(known, new),
            None => drop(operations.insert(entry.method.to_owned(), new)),
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": title, "version": version, "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" } },
        "servers": [{ "url": "/" }],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(false),
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer" },
                "key": { "type": "http", "scheme": "basic", "description": "A token as the password; any user name." },
            },
        },
    })
}

/// `/apps/:app` as `/apps/{app}`.
fn braced(path: &str) -> String {
    let segment = |segment: &str| segment.strip_prefix(':').map_or(segment.to_owned(), |name| format!("{{{name}}}"));
    path.split('/').map(segment).collect::<Vec<_>>().join("/")
}

fn operation(entry: &Entry, error: &Schema, schemas: &mut SchemaGenerator) -> Value {
    let text = entry.text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let text = text.trim();
    let summary = text.split_once(". ").map_or(text, |(first, _)| first).trim_end_matches('.');
    let named = entry.path.split('/').filter_map(|segment| segment.strip_prefix(':'));
    let in_path =
        named.map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }));
    let in_query = entry.queries.iter().map(|query| {
        let (name, kind) = query.split_once(": ").unwrap_or((query, "string"));
        json!({ "name": name, "in": "query", "schema": { "type": kind } })
    });
    let mut operation = json!({
        "operationId": entry.name.to_ascii_lowercase(),
        "summary": summary,
        "description": format!("{text}\n\n{}", needs(entry.needs)),
        "deprecated": false,
        "parameters": in_path.chain(in_query).collect::<Vec<_>>(),
        "security": if entry.needs == Needs::Nothing { json!([]) } else { json!([{ "token": [] }, { "key": [] }]) },
        "responses": { "default": { "description": "The error, with its code and a hint.", "content": json_content(error) } },
    });
    let (status, description, content) = match (entry.reply)(schemas) {
        Content::Json(schema) => ("200", "Success.", json_content(&schema)),
        Content::Lines(schema) => ("200", "Success.", json!({ "application/x-ndjson": { "schema": schema } })),
        Content::Bytes => ("200", "Success.", json!({ "*/*": {} })),
        Content::Upgrade => ("101", "The connection is upgraded to another protocol.", Value::Null),
    };
    let mut reply = json!({ "description": description });
    if !content.is_null() {
        reply["content"] = content;
    }
    operation["responses"][status] = reply;
    match (entry.body)(schemas) {
        // Nothing is sent where nothing is asked for.
        Content::Json(schema) if schema.get("type").is_some_and(|kind| kind == "null") => {}
        Content::Json(schema) => {
            operation["requestBody"] = json!({ "required": true, "content": json_content(&schema) })
        }
        _ => operation["requestBody"] = json!({ "required": true, "content": { "application/octet-stream": {} } }),
    }
    operation
}

fn json_content(schema: &Schema) -> Value {
    json!({ "application/json": { "schema": schema } })
}

fn needs(needs: Needs) -> String {
    let role = |role: Role| role.as_str();
    match needs {
        Needs::Nothing => "Requires no authentication.".to_owned(),
        Needs::App(needed) => format!("Requires the role `{}` for the app.", role(needed)),
        Needs::Some(needed) => {
            format!("Requires the role `{}`, and applies only to the apps for which the caller has it.", role(needed))
        }
        Needs::Cluster => format!("Requires the role `{}`.", role(Role::ClusterAdmin)),
    }
}

fn add_replies(known: &mut Value, new: Value) {
    let Some(replies) = new["responses"].as_object() else { return };
    for (status, reply) in replies {
        let slot = &mut known["responses"][status];
        if slot.is_null() {
            *slot = reply.clone();
        } else if let (Some(forms), Some(more)) = (slot["content"].as_object_mut(), reply["content"].as_object()) {
            for (kind, form) in more {
                let known = forms.entry(kind).or_insert_with(|| form.clone());
                if known != form {
                    known["schema"] = json!({ "anyOf": [known["schema"], form["schema"]] });
                }
            }
        }
    }
}
