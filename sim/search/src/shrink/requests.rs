//! Converts a run's client requests to script statements.

use std::time::Duration;

use detsim_language::ast::Action;
use detsim_language::ast::{Compare, Extent, Operation, Request, SORTS, Statement, Target};
use detsim_language::value::{Settings, Value, word_for};
use detsim_record::{
    Blob, Call, DeleteRange, Operator, PerMember, Put, Range, RunRecord, SortOrder,
    Target as Compared, Time, TxnOp,
};

/// The operations invoked during a `run`, as `at` statements with the original order and timing.
/// Requests that a script cannot express are omitted.
pub fn statements(record: &RunRecord, began: Time, lasts: Duration) -> Vec<Statement> {
    let history = &record.history;
    let during = history
        .operations
        .iter()
        .filter(|it| it.invoked >= began && it.invoked < began.after(lasts));
    let written = during.filter_map(|operation| {
        // A script has one login for all.
        operation.login.is_none().then_some(())?;
        let via = &history.members.at(operation.member)?.0;
        let requested = Operation {
            request: request(&operation.call)?,
            via: Some(Target::Name(via.clone())),
            timeout: None,
            name: None,
            expect: Vec::new(),
        };
        let at = Duration::from_nanos(operation.invoked.0 - began.0);
        Some(Statement::At(at, Action::Ask(Box::new(requested))))
    });
    written.collect()
}

fn request(call: &Call) -> Option<Request> {
    Some(match call {
        Call::Range(range) => get(range)?,
        Call::Put(put) => self::put(put)?,
        Call::DeleteRange(delete) => self::delete(delete)?,
        Call::Txn(txn) => {
            let compare = txn.compare.iter().map(compare).collect::<Option<Vec<Compare>>>()?;
            let branch = |all: &[TxnOp]| all.iter().map(within).collect::<Option<Vec<Request>>>();
            Request::Txn { compare, success: branch(&txn.success)?, failure: branch(&txn.failure)? }
        }
        Call::Compact { revision, physical } => {
            Request::Compact { revision: Some((*revision).into()), physical: *physical }
        }
        Call::LeaseGrant { id, ttl_s } if *id != 0 => {
            Request::LeaseGrant { id: *id, ttl_s: *ttl_s }
        }
        Call::LeaseRevoke { id } => Request::LeaseRevoke { id: *id },
        Call::LeaseKeepAlive { id } => Request::LeaseKeepAlive { id: *id },
        Call::LeaseTimeToLive { id, keys } => Request::LeaseTimeToLive { id: *id, keys: *keys },
        Call::LeaseLeases => Request::LeaseList,
        _ => return None,
    })
}

fn within(operation: &TxnOp) -> Option<Request> {
    match operation {
        TxnOp::Range(range) => get(range),
        TxnOp::Put(put) => self::put(put),
        TxnOp::DeleteRange(delete) => self::delete(delete),
        TxnOp::Txn(_) => None,
    }
}

fn get(range: &Range) -> Option<Request> {
    // Scripts cannot express streamed ranges.
    (!range.streamed).then_some(())?;
    let mut how = Vec::new();
    let numbers = [
        ("limit", range.limit),
        ("min-mod", range.min_mod_revision),
        ("max-mod", range.max_mod_revision),
        ("min-create", range.min_create_revision),
        ("max-create", range.max_create_revision),
    ];
    for (name, number) in numbers {
        if number != 0 {
            how.push((name.to_owned(), Value::Integer(number)));
        }
    }
    if range.sort_order != SortOrder::None {
        let by = word_for(&SORTS, &range.sort_target).to_owned();
        how.push(("sort".to_owned(), Value::Words(vec![by])));
    }
    let switches = [
        ("descending", range.sort_order == SortOrder::Descend),
        ("serializable", range.serializable),
        ("keys-only", range.keys_only),
        ("streamed", range.streamed),
        ("count-only", range.count_only),
    ];
    let on = switches.into_iter().filter(|(_, is_on)| *is_on);
    how.extend(on.map(|(name, _)| (name.to_owned(), Value::Switch)));
    let (key, extent) = keys(&range.key, &range.range_end)?;
    Some(Request::Get { key, extent, revision: range.revision.into(), how: Settings(how) })
}

fn put(put: &Put) -> Option<Request> {
    let value = text(&put.value)?;
    let is_given = !put.ignore_value && !put.ignore_lease;
    is_given.then_some(())?;
    let key = text(&put.key)?;
    let lease = put.lease;
    let prev_kv = put.prev_kv;
    Some(Request::Put { key, value, size: 0, lease, prev_kv })
}

fn delete(delete: &DeleteRange) -> Option<Request> {
    let (key, extent) = keys(&delete.key, &delete.range_end)?;
    Some(Request::Delete { key, extent, prev_kv: delete.prev_kv })
}

fn compare(compare: &detsim_record::Compare) -> Option<Compare> {
    let (field, operand) = match &compare.target {
        Compared::Value(value) => ("value", text(value)?),
        Compared::Version(number) => ("version", number.to_string()),
        Compared::Create(number) => ("create", number.to_string()),
        Compared::Mod(number) => ("mod", number.to_string()),
        Compared::Lease(number) => ("lease", number.to_string()),
    };
    let operator = match compare.operator {
        Operator::Equal => "=",
        Operator::NotEqual => "!=",
        Operator::Less => "<",
        Operator::Greater => ">",
    };
    compare.range_end.is_empty().then_some(())?;
    let field = field.to_owned();
    let operator = operator.to_owned();
    Some(Compare { field, key: text(&compare.key)?, operator, operand })
}

fn keys(key: &Blob, end: &Blob) -> Option<(String, Extent)> {
    let extent = if end.is_empty() { Extent::Key } else { Extent::To(text(end)?) };
    Some((text(key)?, extent))
}

fn text(blob: &Blob) -> Option<String> {
    String::from_utf8(blob.0.to_vec()).ok()
}
