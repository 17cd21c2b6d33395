//! Parses the settings of `stall`.

use super::super::error::Problem;
use super::super::value::{Parameter, Settings, ValueType, parameter};
use super::cursor::{Cursor, Parsed};
use crate::fault::{Stall, StallSites};

const STALL: [Parameter; 6] = [
    parameter("call-sites", ValueType::Count, "only at one call site in this many"),
    parameter("functions", ValueType::Count, "at the entry of one function in this many"),
    parameter("salt", ValueType::Count, "selects those call sites or functions"),
    parameter("function", ValueType::Text, "at the entry of functions whose name ends with this"),
    parameter("one-in", ValueType::Count, "a thread stalls at a site one time in this many"),
    parameter("longest", ValueType::Duration, "the longest stall"),
];

/// `never`, `one-in=300 longest=5ms`, `functions=30 salt=7 longest=20ms`.
pub fn stall(cursor: &mut Cursor) -> Parsed<Option<Stall>> {
    if cursor.takes("never") {
        return Ok(None);
    }
    let column = cursor.column();
    let settings = cursor.settings(&STALL)?;
    if settings.0.is_empty() {
        return Err(cursor.unexpected());
    }
    read(&settings).map(Some).map_err(|what| (column, Problem::Invalid(what)))
}

fn read(settings: &Settings) -> Result<Stall, String> {
    let one_in = |name: &str| {
        let given = settings.number(name).map(|count| {
            let valid = u32::try_from(count).ok().filter(|count| *count > 0);
            valid.ok_or_else(|| format!("`{name}=` takes 1 to {}, found `{count}`", u32::MAX))
        });
        given.transpose()
    };
    let salt = settings.number("salt").unwrap_or(0);
    let sites = match (one_in("call-sites")?, one_in("functions")?, settings.text("function")) {
        (None, None, _) if settings.has("salt") => {
            return Err("`salt=` needs `call-sites=` or `functions=`".to_owned());
        }
        (None, None, None) => StallSites::All,
        (Some(one_in), None, None) => StallSites::Sample { one_in, salt },
        (None, Some(one_in), None) => StallSites::Functions { one_in, salt },
        (None, None, Some("")) => return Err("`function=` takes the end of a name".to_owned()),
        (None, None, Some(name)) => StallSites::Named(name.to_owned()),
        _ => return Err("a stall takes one of `call-sites=`, `functions=`, `function=`".to_owned()),
    };
    let longest = settings.duration("longest").filter(|longest| !longest.is_zero());
    let longest = longest.ok_or("a stall needs `longest=`, more than 0s; `never` ends stalls")?;
    Ok(Stall { sites, one_in: one_in("one-in")?.unwrap_or(1), longest })
}
