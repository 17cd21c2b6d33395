//! Keeps responses exactly as members sent them, so that a scenario can have expectations on any
//! field. The field names come from the protobuf definitions of etcd's API.

use std::collections::BTreeMap;

use detcd::api::Code;
use detcd_wire::nesting::decode_dynamic;
use detsim_language::response::{CODES, kebab_case};
use detsim_record::{Call, OpId};
use detsim_world::{Detail, FieldValue, RawResponse};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

use crate::convert;
use crate::requests::DESCRIPTORS;

/// The raw responses of the operations that have asked for them.
#[derive(Debug, Default)]
pub struct KeptResponses(BTreeMap<OpId, Kept>);

#[derive(Debug)]
struct Kept {
    detail: Detail,
    /// The path of the gRPC method. `None` for an HTTP GET, or if only the status code is kept.
    method: Option<&'static str>,
    code: Option<Code>,
    /// The body of an HTTP response, or the concatenated protobuf messages. Protobuf decodes a
    /// concatenation as the merge of its messages.
    content: Vec<u8>,
}

impl KeptResponses {
    /// Starts keeping the response to an operation.
    pub fn keep(&mut self, op: OpId, call: &Call, detail: Detail) {
        // Finding the method means encoding the request again, so it is done only if the content is
        // needed.
        let encoded = if detail == Detail::Content { convert::shape(call).encode() } else { None };
        let method = encoded.map(|(path, _)| path);
        self.0.insert(op, Kept { detail, method, code: None, content: Vec::new() });
    }

    /// Notes the status code of an operation, if its response is kept.
    pub fn add_code(&mut self, op: OpId, code: Code) {
        if let Some(kept) = self.0.get_mut(&op) {
            kept.code = Some(code);
        }
    }

    /// Adds an HTTP body or an encoded message. `content` is called only if the operation's content
    /// is kept.
    pub fn add(&mut self, op: OpId, content: impl FnOnce() -> Vec<u8>) {
        if let Some(kept) = self.0.get_mut(&op).filter(|kept| kept.detail == Detail::Content) {
            kept.content.extend(content());
        }
    }

    /// What was kept for an operation; empty if it has asked for nothing.
    pub fn get(&self, op: OpId) -> RawResponse {
        let Some(Kept { detail, method, code, content }) = self.0.get(&op) else {
            return RawResponse::default();
        };
        let mut raw =
            RawResponse { code: code.map(|code| CODES[code as usize]), ..Default::default() };
        if *detail == Detail::Code {
            return raw;
        }
        match method {
            None => raw.page = String::from_utf8_lossy(content).into_owned(),
            Some(path) => {
                let message = decode_dynamic(response_of(path), content.clone().into())
                    .expect("the client has encoded this message itself");
                flatten("", &message, &mut raw.fields);
            }
        }
        raw
    }
}

/// The type of the responses of the method at `/package.Service/Method`.
fn response_of(path: &str) -> MessageDescriptor {
    let (service, name) = path[1..].split_once('/').expect("a path names a service and a method");
    let service = DESCRIPTORS.get_service_by_name(service);
    let method = service.and_then(|service| service.methods().find(|method| method.name() == name));
    method.expect("clients call methods of the API").output()
}

/// Lists a message's fields, also those with default values, which the encoding leaves out.
fn flatten(prefix: &str, message: &DynamicMessage, fields: &mut Vec<(String, FieldValue)>) {
    for field in message.descriptor().fields() {
        if message.has_field(&field) || !field.supports_presence() {
            let path = format!("{prefix}{}", kebab_case(field.name()));
            add_value(path, &field.kind(), &message.get_field(&field), fields);
        }
    }
}

/// Lists a value. A list yields its length, and then each item under its index.
fn add_value(path: String, kind: &Kind, value: &Value, fields: &mut Vec<(String, FieldValue)>) {
    let value = match value {
        Value::Message(message) => return flatten(&format!("{path}."), message, fields),
        Value::List(items) => {
            fields.push((path.clone(), FieldValue::Number(items.len() as i128)));
            for (at, item) in items.iter().enumerate() {
                add_value(format!("{path}.{at}"), kind, item, fields);
            }
            return;
        }
        Value::EnumNumber(number) => {
            let all = kind.as_enum().expect("an enum number belongs to an enum field");
            let name =
                all.get_value(*number).map_or(number.to_string(), |value| value.name().into());
            FieldValue::OneOf(name, all.values().map(|value| value.name().to_owned()).collect())
        }
        Value::Bool(flag) => {
            FieldValue::OneOf(flag.to_string(), vec!["false".into(), "true".into()])
        }
        Value::Bytes(bytes) => FieldValue::Text(String::from_utf8_lossy(bytes).into_owned()),
        Value::String(text) => FieldValue::Text(text.clone()),
        Value::I64(number) => FieldValue::Number((*number).into()),
        Value::U32(number) => FieldValue::Number((*number).into()),
        Value::U64(number) => FieldValue::Number((*number).into()),
        other => unreachable!("no response has a field like {other:?}"),
    };
    fields.push((path, value));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use detcd::config::CompatVersion;
    use detsim_language::response::FIELDS;

    use super::*;

    #[test]
    fn the_language_knows_the_name_of_every_field() {
        let is_scripted = |path: &&str| {
            !path.starts_with("/grpc.") && !path.ends_with("/Snapshot") && !path.ends_with("Stream")
        };
        let paths = detcd_wire::grpc::method_paths(CompatVersion::V3_7).filter(is_scripted);
        let mut unseen = Vec::from_iter(paths.map(response_of));
        let mut seen = BTreeSet::new();
        let mut names = BTreeSet::new();
        while let Some(message) = unseen.pop() {
            if seen.insert(message.full_name().to_owned()) {
                names.extend(message.fields().map(|field| kebab_case(field.name())));
                unseen.extend(
                    message.fields().filter_map(|field| field.kind().as_message().cloned()),
                );
            }
        }
        assert_eq!(Vec::from_iter(names).join(" "), FIELDS);
    }

    #[test]
    fn the_language_has_the_codes_in_the_order_of_their_numbers() {
        for (number, name) in (0..).zip(CODES) {
            let code = format!("{:?}", Code::of_number(Some(number))).replace("lled", "led");
            assert!(code.eq_ignore_ascii_case(name), "{code} is not {name}");
        }
    }
}
