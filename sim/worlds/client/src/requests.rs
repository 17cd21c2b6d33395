//! Measures request coverage: which methods and request fields of etcd's API a run used, and with
//! which outcomes. The list of fields comes from the API's protobuf definitions, and is compared
//! with the encoded requests. So the table also shows fields that no workload is able to set.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use detcd::member::io::{StreamKind, StreamMessage};
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::watch_request::RequestUnion;
use detcd_wire::grpc;
use detsim_record::{Call, Operation, Outcome, RunRecord};
use detsim_spec::errors;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

use crate::convert::{self, Shape};

/// How a request can end.
pub const ENDINGS: [&str; 3] = ["succeeds", "is refused", "is lost"];

/// The variants are in the order of [`ENDINGS`].
enum Ending {
    Succeeds,
    IsRefused,
    IsLost,
}

/// Client errors that mean no response arrived.
const UNANSWERED: [&str; 2] = [errors::CONNECTION_LOST, detsim_spec::outcomes::TIMED_OUT];

/// The protobuf definitions of etcd's API.
pub(crate) static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(detcd::proto::DESCRIPTORS)
        .expect("the build has generated valid descriptors")
});

static API: LazyLock<Api> = LazyLock::new(Api::read);

/// The rows of the coverage table, such as `KV.Range`, `KV.Range limit` and `KV.Range
/// sort_order=ASCEND`. A field of a nested message is written like `KV.Txn PutRequest.lease`.
pub fn kinds() -> Vec<&'static str> {
    API.rows.iter().map(String::as_str).collect()
}

/// The cells of the coverage table that a run has reached, such as `KV.Put lease: is refused`, in
/// the table's order.
pub fn reached(run: &RunRecord) -> Vec<String> {
    let mut by_ending = ENDINGS.map(|_| vec![false; API.rows.len()]);
    for operation in &run.history.operations {
        for shape in requests(&operation.call) {
            API.mark(&shape, &mut by_ending[ending(operation) as usize]);
        }
    }
    let mut cells = Vec::new();
    for (index, kind) in API.rows.iter().enumerate() {
        let reached = ENDINGS.iter().zip(&by_ending).filter(|(_, row)| row[index]);
        cells.extend(reached.map(|(ending, _)| format!("{kind}: {ending}")));
    }
    cells
}

/// How an operation has ended. A read without a response is a definite failure, but counts as lost
/// here. Every other definite failure counts as refused, even if the request reached no member.
fn ending(operation: &Operation) -> Ending {
    match &operation.outcome {
        Some(Outcome::Ok(_)) => Ending::Succeeds,
        Some(Outcome::Fail(text)) if UNANSWERED.iter().any(|error| text.starts_with(error)) => {
            Ending::IsLost
        }
        Some(Outcome::Fail(_)) => Ending::IsRefused,
        Some(Outcome::Unknown(_)) | None => Ending::IsLost,
    }
}

/// The request of a call. For a watch, this includes the further requests that its options ask
/// the client to send. The history does not say whether the client got to send them.
fn requests(call: &Call) -> impl Iterator<Item = Shape> {
    let mut more = Vec::new();
    if let Call::Watch(watch) = call {
        if watch.request_progress_ms > 0 {
            more.push(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        }
        if watch.stream > 0 {
            // Watches on a shared stream have IDs. Coverage only asks whether a field is set, so
            // any ID but 0 will do.
            let create = pb::WatchCreateRequest { watch_id: 1, ..Default::default() };
            more.push(RequestUnion::CreateRequest(create));
            more.push(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 1 }));
        }
    }
    let more = more.into_iter().map(|request| {
        let message = StreamMessage::Watch(pb::WatchRequest { request_union: Some(request) });
        Shape::Stream(StreamKind::Watch, Box::new(message))
    });
    let is_sent = !matches!(call, Call::Foreign { .. });
    is_sent.then(|| convert::shape(call)).into_iter().chain(more)
}

/// The rows of the coverage table that belong to one field.
enum Field {
    Scalar(usize),
    /// One row for each value of the enum that can be seen in an encoded message.
    Enum(BTreeMap<u64, usize>),
    Message(Nested),
}

/// A method with its request, or a field that holds a message.
struct Nested {
    row: usize,
    /// The index of the message in `Api::messages`.
    message: usize,
}

/// The coverage table, built from the API's protobuf definitions.
#[derive(Default)]
struct Api {
    rows: Vec<String>,
    /// The methods, by path.
    methods: BTreeMap<String, Nested>,
    /// The fields of each message, by field number. A message has one entry for each method that
    /// can contain it.
    messages: Vec<BTreeMap<u32, Field>>,
}

impl Api {
    fn read() -> Api {
        let mut api = Api::default();
        for service in DESCRIPTORS.services() {
            for method in service.methods() {
                let name = format!("{}.{}", service.name(), method.name());
                let row = api.add_row(name.clone());
                let message = api.add_message(&name, &method.input(), &mut BTreeMap::new());
                api.methods.insert(
                    format!("/{}/{}", service.full_name(), method.name()),
                    Nested { row, message },
                );
            }
        }
        api
    }

    fn add_row(&mut self, name: String) -> usize {
        self.rows.push(name);
        self.rows.len() - 1
    }

    /// Adds the rows of a message for one method, and returns the message's index. `known` has the
    /// messages that this method already contains, which ends the recursion.
    fn add_message(
        &mut self,
        method: &str,
        message: &MessageDescriptor,
        known: &mut BTreeMap<String, usize>,
    ) -> usize {
        if let Some(index) = known.get(message.name()) {
            return *index;
        }
        // The first message is the request itself, whose fields are listed without a prefix.
        let prefix = if known.is_empty() { String::new() } else { format!("{}.", message.name()) };
        let index = self.messages.len();
        known.insert(message.name().to_owned(), index);
        self.messages.push(BTreeMap::new());
        for field in message.fields() {
            let name = format!("{method} {prefix}{}", field.name());
            let rows = match field.kind() {
                Kind::Enum(descriptor) => {
                    let mut rows = BTreeMap::new();
                    for value in descriptor.values() {
                        // Protobuf encodes the default value only as an item of a list.
                        if value.number() != 0 || field.is_list() {
                            rows.insert(
                                value.number() as u64,
                                self.add_row(format!("{name}={}", value.name())),
                            );
                        }
                    }
                    Field::Enum(rows)
                }
                Kind::Message(inner) => Field::Message(Nested {
                    row: self.add_row(name),
                    message: self.add_message(method, &inner, known),
                }),
                _ => Field::Scalar(self.add_row(name)),
            };
            self.messages[index].insert(field.number(), rows);
        }
        index
    }

    /// Marks the rows of a request.
    fn mark(&self, shape: &Shape, rows: &mut [bool]) {
        let Some((path, bytes)) = shape.encode() else { return };
        let Nested { row, message } = self.methods[path];
        rows[row] = true;
        self.mark_fields(message, &bytes[grpc::PREFIX_BYTES..], rows);
    }

    /// Marks the rows of the fields in an encoded message. It walks the encoding by hand, because
    /// decoding into a `DynamicMessage` would cost more than simulating the request.
    fn mark_fields(&self, message: usize, mut bytes: &[u8], rows: &mut [bool]) {
        const VALID: &str = "the client has just encoded this request";
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes).expect(VALID);
            // The varint after a key is either the field's value or its length. `content` is the
            // encoded value in both cases, so a single enum value reads like a packed list of them.
            let before = bytes;
            let value = decode_varint(&mut bytes).expect(VALID);
            let mut content = match wire_type {
                WireType::Varint => &before[..before.len() - bytes.len()],
                WireType::LengthDelimited => bytes.split_off(..value as usize).expect(VALID),
                other => unreachable!("no request has a field of type {other:?}"),
            };
            match &self.messages[message][&number] {
                Field::Scalar(row) => rows[*row] = true,
                Field::Message(nested) => {
                    rows[nested.row] = true;
                    self.mark_fields(nested.message, content, rows);
                }
                Field::Enum(values) => {
                    while !content.is_empty() {
                        let value = decode_varint(&mut content).expect(VALID);
                        if let Some(row) = values.get(&value) {
                            rows[*row] = true;
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{Blob, Put, Range, SortOrder, Txn, TxnOp, Watch};

    use super::*;

    fn rows(call: &Call) -> Vec<&'static str> {
        let mut marked = vec![false; API.rows.len()];
        requests(call).for_each(|shape| API.mark(&shape, &mut marked));
        kinds()
            .into_iter()
            .zip(marked)
            .filter_map(|(row, is_marked)| is_marked.then_some(row))
            .collect()
    }

    #[test]
    fn the_table_has_what_the_harness_cannot_ask_for() {
        for row in
            ["Maintenance.Hash", "Auth.UserAdd UserAddOptions.no_password", "Election.Observe name"]
        {
            assert!(kinds().contains(&row), "{row}");
        }
    }

    #[test]
    fn a_request_reaches_the_rows_of_the_fields_that_it_sets() {
        let range = Range { limit: 1, sort_order: SortOrder::Descend, ..Range::default() };
        assert_eq!(
            rows(&Call::Range(range)),
            ["KV.Range", "KV.Range limit", "KV.Range sort_order=DESCEND"]
        );
        let put = Put { value: Blob::text("v"), lease: -1, ..Put::default() };
        let inner = Txn { success: vec![TxnOp::Put(put)], ..Txn::default() };
        let txn = Call::Txn(Box::new(Txn { failure: vec![TxnOp::Txn(inner)], ..Txn::default() }));
        let fields = [
            "success",
            "RequestOp.request_put",
            "PutRequest.value",
            "PutRequest.lease",
            "RequestOp.request_txn",
            "failure",
        ];
        assert_eq!(rows(&txn)[1..], fields.map(|field| format!("KV.Txn {field}")));
        let watch = Call::Watch(Watch { no_put: true, ..Watch::default() });
        assert_eq!(rows(&watch)[2..], ["Watch.Watch WatchCreateRequest.filters=NOPUT"]);
    }
}
