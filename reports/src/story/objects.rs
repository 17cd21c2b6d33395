//! Tells what became of a Kubernetes object that a finding is about: how its fields differ from those
//! without faults, who has written it, and under which fault.

use detsim_record::kubernetes::{Difference, Fields, Flaw, Object, Version, Write};
use detsim_record::words::{self, cut, seconds};
use detsim_record::{RunRecord, Time};
use maud::{Html, html};

use super::{Band, Story};
use crate::cells;
use crate::render::table::Table;

/// How much of the story a medium shows.
#[derive(Clone, Copy)]
struct Room {
    rows: usize,
    /// The fields of one write.
    fields: usize,
    value_chars: usize,
}

const TERMINAL: Room = Room { rows: 24, fields: 2, value_chars: 28 };
const PAGE: Room = Room { rows: 300, fields: 8, value_chars: 200 };
/// The mark of a row that is about the object.
const OWN: &str = "*";

/// The objects that a run's findings are about, the main one first.
fn differences(run: &RunRecord) -> &[Difference] {
    let mut all = run.execution.deviations.iter().map(|deviation| &deviation.objects[..]);
    all.find(|objects| !objects.is_empty()).unwrap_or_default()
}

fn diff(differences: &[Difference], room: Room) -> Table {
    let mut table = Table::new(["object", "field", "without faults", "in this run"]);
    let shown =
        |value: &Option<String>| cut(value.as_deref().unwrap_or("(none)"), 2 * room.value_chars);
    let mut rows = Vec::new();
    for Difference { object, flaw, fields, .. } in differences {
        match flaw {
            Flaw::Missing => rows.push(cells![&**object, "", "exists", "(none)"]),
            Flaw::Duplicate | Flaw::Orphan => rows.push(cells![&**object, "", "(none)", "exists"]),
            Flaw::Finalizer | Flaw::Deleted | Flaw::Replaced | Flaw::Outdated => {}
        }
        rows.extend(
            fields
                .iter()
                .map(|it| cells![&**object, &*it.path, shown(&it.expected), shown(&it.found)]),
        );
    }
    let rest = rows.split_off(rows.len().min(room.rows / 3));
    for row in rows {
        table.row(row);
    }
    if !rest.is_empty() {
        table.note(format!("and {}", words::counted(rest.len(), "more differences")));
    }
    table
}

/// The name of an object, or the beginning that its generated name shares with others.
fn family(object: &Object) -> String {
    let [name, stem] =
        ["name", "generateName"].map(|field| object.metadata(field).as_str().unwrap_or_default());
    let whole = object.name();
    if stem.is_empty() {
        whole
    } else {
        format!("{}{stem}", whole.strip_suffix(name).unwrap_or(&whole))
    }
}

/// What a write has changed.
fn change(Version { before, after }: &Version, room: Room) -> String {
    let (Some(before), Some(after)) = (before, after) else {
        return if before.is_none() { "created" } else { "deleted" }.to_owned();
    };
    let [old, new]: [Fields; 2] = [before, after].map(Object::fields);
    let set = new.iter().filter(|(path, value)| old.get(*path) != Some(value));
    let set = set.map(|(path, value)| format!("{path}={}", cut(value, room.value_chars)));
    let removed =
        old.keys().filter(|path| !new.contains_key(*path)).map(|path| format!("no {path}"));
    let mut all = Vec::from_iter(set.chain(removed));
    let rest = all.split_off(all.len().min(room.fields));
    all.extend((!rest.is_empty()).then(|| format!("{} more", rest.len())));
    all.join(", ")
}

/// The faults, and the downtimes of controllers. The user's steps show as their writes.
fn faults<'a>(run: &'a RunRecord, story: &'a Story) -> impl Iterator<Item = &'a Band> {
    let is_helper = |host: &_| run.history.app_on(*host).is_some_and(|app| app.is_helper);
    story
        .bands
        .iter()
        .filter(move |band| band.kind != Band::MOMENT && !band.members.iter().any(is_helper))
}

/// The time from which all writes are told, and the time at which the story ends.
fn period(run: &RunRecord, story: &Story, all: &[Write<'_>]) -> (Time, Time) {
    let history = &run.history;
    let fault = faults(run, story).next().map_or(Time::NEVER, |band| Time(band.from));
    // A fault that strikes a write comes after the user's step that has led to it.
    let by_user = all.iter().filter(|it| it.request.is_some_and(|request| request.is_from_kubectl));
    let step =
        by_user.map(|write| write.at).rfind(|at| *at <= fault && fault.since(*at).as_secs() < 3);
    let since = step.unwrap_or(fault);
    // The applications are stopped after the last look at the objects.
    let is_look = |it: &&detsim_record::Operation| !history.registry_read(it.id).is_empty();
    let looked =
        history.own_operations().filter(is_look).last().map_or(Time::ZERO, |read| read.completed);
    let ended = run.execution.deviations.iter().map(|it| it.at).fold(looked, Time::max);
    (since, ended)
}

/// The writes to an object, and all writes and faults from the first fault on.
fn writes(run: &RunRecord, story: &Story, object: &str, room: Room) -> Table {
    let history = &run.history;
    let all = history.api_writes();
    let versions = all.iter().filter_map(|write| Some(write.version.as_ref()?.object()));
    let stem = versions.clone().rfind(|it| it.name() == object).map(family);
    let is_own = |write: &Write<'_>| {
        write.version.as_ref().map(Version::object).is_some_and(|it| {
            Some(family(it)) == stem
                || object.strip_suffix('*').is_some_and(|stem| it.name().starts_with(stem))
        })
    };
    let (since, ended) = period(run, story, &all);
    let mut rows = Vec::new();
    for write in
        all.iter().filter(|write| write.at <= ended && (is_own(write) || since <= write.at))
    {
        let Write { at, request, version } = write;
        let who = request.map_or("Kubernetes", |request| &request.user);
        let is_helper =
            history.apps.iter().any(|app| app.is_helper && history.app_name(app) == who);
        // Of what Kubernetes does to other objects, only the collection of garbage is told.
        let is_collected =
            version.as_ref().is_some_and(|it| it.after.is_none() && it.object().kind() != "Pod");
        if !is_own(write) && (is_helper || request.is_none()) && !is_collected {
            continue;
        }
        let verb = request.map_or("change", |request| &request.verb);
        let target =
            version.as_ref().map(|it| it.object().name()).or(request.map(|it| it.object.clone()));
        let result = match (version, request.and_then(|request| request.code)) {
            (Some(version), _) => change(version, room),
            (None, Some(code @ 300..)) => format!("refused with status {code}"),
            (None, _) => "no change".to_owned(),
        };
        let active = story
            .bands
            .iter()
            .filter(|band| band.kind != Band::DOWN && band.from < at.0 && band.lasts_at(at.0));
        let under = Vec::from_iter(active.map(|band| &*band.what)).join(", ");
        let what = format!("{verb} {}: {result}", target.unwrap_or_default());
        rows.push((*at, if is_own(write) { OWN } else { "" }, who, what, under));
    }
    for Band { from, to, what, ended_by, .. } in faults(run, story) {
        let end = to.filter(|to| to > from).map(|to| (to, ended_by));
        let events = [(*from, what)].into_iter().chain(end).filter(|(at, _)| *at <= ended.0);
        rows.extend(events.map(|(at, what)| (Time(at), "!", "", what.clone(), String::new())));
    }
    rows.sort_by_key(|(at, ..)| *at);
    // The other objects give way first, from the end on. Of an object's own writes, the middle does.
    let count = rows.len();
    while rows.len() > room.rows {
        rows.remove(
            rows.iter().rposition(|(_, mark, ..)| mark.is_empty()).unwrap_or(room.rows / 2),
        );
    }
    let mut table = Table::new([""]).numbers(["time (s)"]).texts(["by", "during", "what"]);
    for (at, mark, who, what, under) in &rows {
        let class = match *mark {
            OWN => "own",
            "" => "other",
            _ => "fault",
        };
        table.row_with_class(Some(class), cells![*mark, seconds(at.0, 3), *who, &**under, &**what]);
    }
    if count > rows.len() {
        table.note(format!("{} left out", words::counted(count - rows.len(), "rows")));
    }
    table
}

/// The story for a terminal. It is empty if no finding is about an object.
pub fn text(run: &RunRecord, story: &Story) -> String {
    let all @ [Difference { object, .. }, ..] = differences(run) else { return String::new() };
    let diff = diff(all, TERMINAL);
    let diff = if diff.is_empty() { String::new() } else { format!("\n{}", diff.text()) };
    let writes = writes(run, story, object, TERMINAL).text();
    format!(
        "{diff}\nthe writes to {object} ({OWN}), the faults (!), and the other writes since\n{writes}"
    )
}

/// The story as sections of a page.
pub fn sections(run: &RunRecord, story: &Story) -> Html {
    let all @ [Difference { object, .. }, ..] = differences(run) else { return Html::default() };
    let rows = format!(
        "{OWN} marks a write to this object, and ! a fault. The other rows are the writes since the first fault."
    );
    html! {
        div.objects {
            (diff(all, PAGE).section("What differs", "The objects after this run, beside those after two runs without faults."))
            (writes(run, story, object, PAGE).section(&format!("The writes to {object}"), &rows))
        }
    }
}
