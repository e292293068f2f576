//! The API's description, in OpenAPI 3.1.

use super::table::ROUTES;
use super::{ReplyKind, Route};
use crate::replies::ApiError;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};
use thermidor_api::page::Viewer;
use thermidor_api::page::action::ActionReport;
use thermidor_model::page::PageRole;

const FAILURES: [(u16, &str); 8] = [
    (400, "The request is not as this document says."),
    (401, "It has no valid token."),
    (403, "The token's role does not allow it, or it needs HTTPS."),
    (404, "The home has nothing of that name."),
    (409, "The home refuses it."),
    (413, "It is too large."),
    (429, "Too many requests came from this address."),
    (503, "The home has no majority, or the daemon does not answer."),
];

pub(super) fn document() -> Value {
    let settings =
        SchemaSettings::draft2020_12().with(|it| it.definitions_path = "/components/schemas".into());
    let mut schemas = settings.into_generator();
    let mut paths = json!({});
    for route in &ROUTES {
        paths[route.path][route.method.as_str().to_lowercase()] = operation(route, &mut schemas);
    }

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Thermidor",
            "version": "1",
            "description": "Every radiator answers for the whole home. `thermidor page token NAME` makes a token.",
        },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "schemas": schemas.take_definitions(true),
        },
    })
}

fn operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let in_json = |schema| json!({ "application/json": { "schema": schema } });
    let mut responses = Map::new();
    let mut respond = |status: u16, description: &str, content: Value| {
        responses.insert(status.to_string(), json!({ "description": description, "content": content }));
    };
    match route.reply {
        ReplyKind::Json(schema) => respond(200, "The answer.", in_json(schema(schemas))),
        ReplyKind::Text(kind) => respond(200, "The answer.", json!({ kind: {} })),
        ReplyKind::Action => {
            respond(200, "The command has succeeded.", in_json(schemas.subschema_for::<ActionReport>()));
            respond(202, "The command is still running.", in_json(schemas.subschema_for::<ActionReport>()));
        }
    }
    for (status, meaning) in FAILURES {
        respond(status, meaning, in_json(schemas.subschema_for::<ApiError>()));
    }

    let name = json!({ "name": "name", "in": "path", "required": true, "schema": { "type": "string" } });
    let query = route.query.iter().map(|(name, schema, meaning)| {
        json!({ "name": name, "in": "query", "schema": schema(schemas), "description": meaning })
    });
    let mut parameters = Vec::new();
    if route.path.contains("{name}") {
        parameters.push(name);
    }
    parameters.extend(query);

    let roles = |is_secure| {
        let has = |role: &PageRole| Viewer { person: String::new(), role: *role, is_secure }.has(route.needs);
        Vec::from_iter([PageRole::Read, PageRole::Family, PageRole::Admin].into_iter().filter(has))
    };
    let id_suffix = route.path.trim_start_matches("/api/v1").replace("/{name}", "").replace('/', "_");

    let mut operation = json!({
        "operationId": route.method.as_str().to_lowercase() + &id_suffix,
        "summary": route.summary,
        "x-roles": { "https": roles(true), "http": roles(false) },
        "parameters": parameters,
        "responses": responses,
    });
    if let Some(schema) = route.body {
        let schema = schema(schemas);
        let is_required = schemas.definitions().iter().any(|(name, it)| {
            schema.get("$ref") == Some(&json!(format!("#/components/schemas/{name}")))
                && it.get("required").is_some()
        });
        operation["requestBody"] = json!({ "required": is_required, "content": in_json(schema) });
    }
    operation
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_is_described_and_every_reference_leads_somewhere() {
        let document = document();
        let methods =
            document["paths"].as_object().unwrap().values().map(|path| path.as_object().unwrap().len());
        assert_eq!(methods.sum::<usize>(), ROUTES.len());
        for rest in document.to_string().split("\"$ref\":\"#").skip(1) {
            let pointer = rest.split('"').next().unwrap();
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }

        let target = &document["paths"]["/api/v1/radiators/{name}/target"]["put"];
        assert_eq!(
            (&target["x-roles"]["http"], &target["requestBody"]["required"]),
            (&json!(["family", "admin"]), &json!(true))
        );
    }
}
