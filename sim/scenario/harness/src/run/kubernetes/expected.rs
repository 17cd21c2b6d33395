//! The objects that Kubernetes should hold after a step, and how the stored ones differ from them.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::kubernetes::{Difference, FieldDifference, Fields, Flaw, Object};
use detsim_record::words;

use super::scope::{Scope, is_within};

/// The kinds that hold data, which is lost if such an object is deleted and created again.
const HOLD_DATA: [&str; 3] = ["Namespace", "PersistentVolume", "PersistentVolumeClaim"];
const UID: &str = "metadata.uid";
const DELETION: &str = "metadata.deletionTimestamp";
/// The length to which a message shortens a value.
const VALUE_SHOWN: usize = 60;

/// The objects that Kubernetes should hold.
#[derive(Clone, Debug, Default)]
pub struct Expected {
    entries: Vec<Entry>,
    /// Any number of further objects may have names that begin with one of these.
    optional: Vec<String>,
}

/// One object that should exist.
#[derive(Clone, Debug)]
struct Entry {
    /// Its kind and name. A final `*` stands for a generated suffix.
    name: String,
    content: Content,
}

#[derive(Clone, Debug)]
enum Content {
    Any,
    /// It is not being deleted, and has this digest.
    Digest(String),
    /// It has these fields. It may have any others within its status, and within the `open` paths.
    Fields {
        wanted: BTreeMap<String, Wanted>,
        open: BTreeSet<String>,
    },
}

/// What a field should be.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Wanted {
    Value(String),
    /// The value is random.
    Any,
    /// The value is random, but is the one after the previous step.
    Unchanged,
}

/// Whether a field identifies data that would be lost if it changed: the UID of a volume, or a
/// generated password.
fn holds_data(kind: &str, path: &str) -> bool {
    path == UID || (kind == "Secret" && is_within(path, "data"))
}

fn is_false_condition(path: &str, value: &str) -> bool {
    is_within(path, "status.conditions") && value == r#""False""#
}

fn fields(scope: &Scope, object: &Object) -> Fields {
    let mut fields = scope.fields(object);
    if HOLD_DATA.contains(&object.kind()) {
        fields.insert(UID.to_owned(), object.metadata("uid").to_string());
    }
    fields
}

/// The fields that an object had among the `earlier` objects. There are none if it did not exist.
fn earlier_fields(scope: &Scope, object: &Object, earlier: &[Object]) -> Fields {
    let name = object.name();
    earlier.iter().find(|it| it.name() == name).map(|it| fields(scope, it)).unwrap_or_default()
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// The whole words with which two names both begin, followed by a wildcard unless they are equal.
fn name_pattern(one: &str, other: &str) -> String {
    const SEPARATORS: [char; 4] = [' ', '/', '-', '.'];
    let words = one.split_inclusive(SEPARATORS).zip(other.split_inclusive(SEPARATORS));
    let shared = words.take_while(|(one, other)| one == other).map(|(word, _)| word);
    String::from_iter(shared.chain((one != other).then_some("*")))
}

impl Expected {
    /// Reads the entries of `expect objects`. `Pod web` stands for exactly that object, `Pod web-*` for
    /// one object with that prefix, and `Pod web-**` for any number of them. A suffix ` #DIGEST` also
    /// fixes the content of a single object.
    pub(crate) fn listed(listed: &[String]) -> Expected {
        let mut expected = Expected::default();
        for entry in listed {
            let (name, content) = match entry.split_once(" #") {
                Some((name, digest)) => (name, Content::Digest(digest.to_owned())),
                None => (&**entry, Content::Any),
            };
            match name.strip_suffix("**") {
                Some(prefix) => expected.optional.push(prefix.to_owned()),
                None => expected.entries.push(Entry { name: name.to_owned(), content }),
            }
        }
        expected
    }

    /// What two runs have in common after a step. `earlier` has their objects after the previous step.
    /// If they have different numbers of a kind, any further objects of that kind are allowed.
    pub(super) fn learn(scope: &Scope, runs: [&[Object]; 2], earlier: [&[Object]; 2]) -> Expected {
        let mut expected = Expected::default();
        let mut pairs = Vec::new();
        let mut others = BTreeMap::from_iter(runs[1].iter().map(|object| (object.name(), object)));
        // By kind, the objects whose names only one of the runs has.
        let mut random: BTreeMap<&str, [Vec<&Object>; 2]> = BTreeMap::new();
        for object in runs[0] {
            match others.remove(&object.name()) {
                Some(other) => pairs.push([object, other]),
                None => random.entry(object.kind()).or_default()[0].push(object),
            }
        }
        others
            .into_values()
            .for_each(|object| random.entry(object.kind()).or_default()[1].push(object));
        for (kind, [some, mut others]) in random {
            if some.len() != others.len() {
                expected.optional.push(format!("{kind} "));
                continue;
            }
            for object in some {
                let own = fields(scope, object);
                let likeness = |other: &Object| {
                    let shared = fields(scope, other)
                        .into_iter()
                        .filter(|(path, it)| own.get(path) == Some(it));
                    (name_pattern(&object.name(), &other.name()).len(), shared.count())
                };
                let closest = (0..others.len()).max_by_key(|index| likeness(others[*index]));
                pairs.push([object, others.remove(closest.expect("both runs have as many"))]);
            }
        }
        expected.entries.extend(pairs.into_iter().map(|pair| Entry::learn(scope, pair, earlier)));
        expected
    }

    /// What is expected if the user has done nothing since these objects were there.
    pub(super) fn repeated(&self) -> Expected {
        let mut expected = self.clone();
        for Entry { name, content } in &mut expected.entries {
            let Content::Fields { wanted, .. } = content else { continue };
            let kind = name.split(' ').next().unwrap_or_default();
            let data = wanted
                .iter_mut()
                .filter(|(path, it)| **it == Wanted::Any && holds_data(kind, path));
            data.for_each(|(_, it)| *it = Wanted::Unchanged);
        }
        expected
    }

    /// How the `stored` objects differ, sorted by their flaws. `earlier` has the objects after the
    /// previous step.
    pub(super) fn differences(
        &self,
        scope: &Scope,
        stored: &[Object],
        earlier: &[Object],
    ) -> Vec<Difference> {
        let mut found = Vec::new();
        let mut entries = Vec::from_iter(&self.entries);
        // Narrower patterns are matched first, so that a wider one does not take their objects.
        entries.sort_by_key(|it| (it.name.ends_with('*'), std::cmp::Reverse(it.name.len())));
        let mut others = Vec::from_iter(stored);
        // Of two objects with a generated name, the later one is the duplicate.
        others.sort_by_key(|object| object.metadata("creationTimestamp").as_str());
        for entry in entries {
            let covered =
                others.iter().enumerate().filter(|(_, it)| covers(&entry.name, &it.name()));
            let compared = covered.map(|(index, it)| (index, entry.differing(scope, it, earlier)));
            let Some((index, fields)) = compared.min_by_key(|(_, fields)| fields.len()) else {
                found.push(Difference {
                    flaw: Flaw::Missing,
                    object: entry.name.clone(),
                    fields: Vec::new(),
                });
                continue;
            };
            let object = others.remove(index);
            let differs = |path: &str| fields.iter().any(|field| field.path == path);
            let flaw = match () {
                () if fields.is_empty() => continue,
                () if differs(DELETION) && object.is_being_deleted() => Flaw::Deleted,
                () if differs(UID) => Flaw::Replaced,
                () => Flaw::Outdated,
            };
            found.push(Difference { flaw, object: object.name(), fields });
        }
        others
            .retain(|object| !self.optional.iter().any(|prefix| object.name().starts_with(prefix)));
        for object in others {
            let name = object.name();
            let (flaw, fields) = if object.is_being_deleted() {
                let (path, held) =
                    ("metadata.finalizers".to_owned(), object.metadata("finalizers"));
                (
                    Flaw::Finalizer,
                    vec![FieldDifference { path, expected: None, found: Some(held.to_string()) }],
                )
            } else if self.entries.iter().any(|entry| covers(&entry.name, &name)) {
                (Flaw::Duplicate, Vec::new())
            } else {
                (Flaw::Orphan, Vec::new())
            };
            found.push(Difference { flaw, object: name, fields });
        }
        found.sort();
        // Pods and statuses mostly follow from other objects.
        found.sort_by_key(|Difference { object, fields, .. }| {
            object.starts_with("Pod ")
                || fields.first().is_some_and(|it| is_within(&it.path, "status"))
        });
        found
    }
}

impl Entry {
    /// What an object has in common with its counterpart in another run.
    fn learn(scope: &Scope, pair: [&Object; 2], earlier: [&[Object]; 2]) -> Entry {
        let [one, other] = pair.map(|object| fields(scope, object));
        let before = [0, 1].map(|run| earlier_fields(scope, pair[run], earlier[run]));
        let (mut wanted, mut open) = (BTreeMap::new(), BTreeSet::new());
        for path in one.keys().chain(other.keys()) {
            let want = match (one.get(path), other.get(path)) {
                (Some(one), Some(other)) if one == other && path != UID => {
                    Wanted::Value(one.clone())
                }
                (Some(one), Some(other)) => {
                    let is_kept =
                        before[0].get(path) == Some(one) && before[1].get(path) == Some(other);
                    if is_kept && holds_data(pair[0].kind(), path) {
                        Wanted::Unchanged
                    } else {
                        Wanted::Any
                    }
                }
                // The path has a random part, such as the name of an owner.
                _ => {
                    let theirs = if one.contains_key(path) { &other } else { &one };
                    let ends = path.match_indices(['.', '[']).map(|(end, _)| &path[..end]);
                    let mut shared = ends
                        .filter(|it| it.len() > "metadata".len() || !path.starts_with("metadata"));
                    let parent = shared.rfind(|it| theirs.keys().any(|known| is_within(known, it)));
                    open.insert(parent.unwrap_or(path).to_owned());
                    continue;
                }
            };
            wanted.insert(path.clone(), want);
        }
        Entry {
            name: name_pattern(&pair[0].name(), &pair[1].name()),
            content: Content::Fields { wanted, open },
        }
    }

    /// The fields in which an object is not this one.
    fn differing(
        &self,
        scope: &Scope,
        object: &Object,
        earlier: &[Object],
    ) -> Vec<FieldDifference> {
        let difference = |path: &str, expected, found| FieldDifference {
            path: path.to_owned(),
            expected,
            found,
        };
        let (wanted, open) = match &self.content {
            Content::Digest(_) if object.is_being_deleted() => {
                return vec![difference(
                    DELETION,
                    None,
                    Some(object.metadata("deletionTimestamp").to_string()),
                )];
            }
            Content::Digest(digest) if *digest != object.digest() => {
                return vec![difference(
                    "its content",
                    Some(format!("#{digest}")),
                    Some(object.content()),
                )];
            }
            Content::Any | Content::Digest(_) => return Vec::new(),
            Content::Fields { wanted, open } => (wanted, open),
        };
        let mut own = fields(scope, object);
        let has_kept = wanted.values().any(|it| *it == Wanted::Unchanged);
        let before = if has_kept { earlier_fields(scope, object, earlier) } else { Fields::new() };
        let mut differing = Vec::new();
        for (path, want) in wanted {
            let found = own.remove(path);
            let expected = match want {
                // Many controllers add a condition only once it has been true.
                Wanted::Value(value) if found.is_none() && is_false_condition(path, value) => {
                    continue;
                }
                Wanted::Value(value) => Some(value),
                Wanted::Any => None,
                Wanted::Unchanged => before.get(path),
            };
            if found.is_none() || expected.is_some_and(|value| Some(value) != found.as_ref()) {
                let expected = expected.map_or("a random value", String::as_str);
                differing.push(difference(path, Some(expected.to_owned()), found));
            }
        }
        own.retain(|path, _| {
            !is_within(path, "status") && !open.iter().any(|it| is_within(path, it))
        });
        differing.extend(own.into_iter().map(|(path, value)| difference(&path, None, Some(value))));
        // A status follows from the rest.
        differing.sort_by_key(|field| is_within(&field.path, "status"));
        differing
    }
}

/// A clause that says what is wrong with an object.
pub fn describe(Difference { flaw, object, fields }: &Difference) -> String {
    let shown =
        |value: &Option<String>| words::cut(value.as_deref().unwrap_or("nothing"), VALUE_SHOWN);
    match (flaw, fields.first()) {
        (Flaw::Finalizer, Some(field)) => {
            format!(
                "{object} is still held by the finalizers {}",
                field.found.as_deref().unwrap_or_default()
            )
        }
        (Flaw::Outdated, Some(FieldDifference { path, expected, found })) => {
            format!("{object} has {} instead of {} in {path}", shown(found), shown(expected))
        }
        (Flaw::Finalizer | Flaw::Outdated, None) => unreachable!("these flaws are in fields"),
        (Flaw::Deleted, _) => format!("{object} is being deleted"),
        (Flaw::Replaced, _) => format!("{object} was deleted and created again"),
        (Flaw::Duplicate, _) => format!("{object} is a duplicate"),
        (Flaw::Missing, _) => format!("{object} is missing"),
        (Flaw::Orphan, _) => format!("{object} is left over"),
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::{Blob, KeyValue};

    use super::*;
    use crate::run::Registry;

    /// Each object is given as its kind, its name, its other metadata, and its other fields.
    fn objects(scope: &Scope, all: &[[&str; 4]]) -> Vec<Object> {
        let stored = all.iter().map(|[kind, name, metadata, rest]| {
            let uid = if metadata.contains("\"uid\":\"own") {
                String::new()
            } else {
                format!(r#","uid":"{name}""#)
            };
            let json = format!(
                r#"{{"kind":"{kind}","metadata":{{"name":"{name}"{uid}{metadata}}}{rest}}}"#
            );
            KeyValue { value: Blob::text(&json), ..KeyValue::default() }
        });
        scope.objects(&Vec::from_iter(stored))
    }

    fn clauses(
        expected: &Expected,
        scope: &Scope,
        stored: &[Object],
        earlier: &[Object],
    ) -> Vec<String> {
        expected.differences(scope, stored, earlier).iter().map(describe).collect()
    }

    #[test]
    fn each_flaw_is_told_from_the_others() {
        let (scope, deleted) = (&Scope::default(), r#","deletionTimestamp":"now""#);
        let names = [
            ("web-a", ""),
            ("web-b", ""),
            ("old", ""),
            ("held", deleted),
            ("dying", deleted),
            ("job-1", ""),
            ("db", ""),
            ("garbage", r#","ownerReferences":[{"uid":"gone"}]"#),
        ];
        let stored = objects(scope, &names.map(|(name, metadata)| ["Pod", name, metadata, ""]));
        let listed = ["Pod web-*", "Pod job-**", "Pod new", "Pod db #123456", "Pod dying #000000"];
        let found = Expected::listed(&listed.map(str::to_owned)).differences(scope, &stored, &[]);
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| (it.flaw, it.object.as_str()))),
            [
                (Flaw::Finalizer, "Pod held"),
                (Flaw::Deleted, "Pod dying"),
                (Flaw::Duplicate, "Pod web-b"),
                (Flaw::Missing, "Pod new"),
                (Flaw::Orphan, "Pod old"),
                (Flaw::Outdated, "Pod db"),
            ]
        );
    }

    #[test]
    fn only_what_two_runs_share_is_required() {
        let scope = &Scope::default();
        let run = |name: &str, token: &str, verb: &str, ready: &str, time: &str| {
            let rest = format!(
                r#","rules":[{{"verbs":["{verb}"]}}],"token":"{token}","at":"2027-01-09T00:00:{time}Z",
                "status":{{"lastError":"{time}","conditions":[{{"type":"Ready","status":"{ready}"}}]}}"#
            );
            objects(scope, &[["Role", name, "", &rest]])
        };
        let runs = [run("r-a", "1", "get", "True", "01"), run("r-b", "2", "get", "True", "01")];
        let expected = Expected::learn(scope, [&runs[0], &runs[1]], [&[], &[]]);
        let found = |stored: Vec<Object>| clauses(&expected, scope, &stored, &[]).join("; ");
        assert_eq!(found(run("r-c", "3", "get", "True", "59")), "");
        assert!(found(run("r-c", "3", "list", "True", "01")).ends_with("in rules[0].verbs[get]"));
        let unready =
            r#"Role r-c has "False" instead of "True" in status.conditions[Ready].status"#;
        assert_eq!(found(run("r-c", "3", "get", "False", "01")), unready);
    }

    #[test]
    fn only_a_false_condition_may_be_absent() {
        let scope = &Scope::default();
        let set = |status: &str| {
            let condition = format!(r#"{{"type":"Busy","status":"{status}"}}"#);
            let conditions = if status.is_empty() { "" } else { &condition };
            objects(
                scope,
                &[["Set", "s", "", &format!(r#","status":{{"conditions":[{conditions}]}}"#)]],
            )
        };
        for (wanted, found, count) in [("False", "", 0), ("False", "True", 1), ("True", "", 1)] {
            let expected = Expected::learn(scope, [&set(wanted), &set(wanted)], [&[], &[]]);
            assert_eq!(
                clauses(&expected, scope, &set(found), &[]).len(),
                count,
                "{wanted} {found}"
            );
        }
    }

    #[test]
    fn a_volume_and_a_password_must_stay_if_they_stay_without_faults() {
        let scope = &Scope::default();
        let run = |uid: u32, password: u32| {
            let (uid, data) =
                (format!(r#","uid":"own{uid}""#), format!(r#","data":{{"p":"{password}"}}"#));
            objects(scope, &[["PersistentVolumeClaim", "c", &uid, ""], ["Secret", "s", "", &data]])
        };
        let runs: [&[Object]; 2] = [&run(1, 1), &run(2, 2)];
        let [created, kept] =
            [[&[][..], &[]], runs].map(|earlier| Expected::learn(scope, runs, earlier));
        assert_eq!(clauses(&created, scope, &run(4, 4), &run(3, 3)), [""; 0]);
        for expected in [kept, created.repeated()] {
            assert_eq!(clauses(&expected, scope, &run(3, 3), &run(3, 3)), [""; 0]);
            assert_eq!(
                clauses(&expected, scope, &run(4, 4), &run(3, 3)),
                [
                    "PersistentVolumeClaim c was deleted and created again",
                    "Secret s has secret #20e270 instead of secret #20e175 in data.p"
                ]
            );
        }
    }

    #[test]
    fn scheduled_and_ignored_objects_and_ignored_fields_are_left_out() {
        let text = "cluster n1\napp api cmd=x kubernetes ignore=Note,Plan.spec.load\nstart all";
        let scope = &Scope::of(&Registry::BUILT_IN.parse("", text).unwrap());
        let of = |owner: &str| format!(r#","ownerReferences":[{{"uid":"{owner}"}}]"#);
        let spec = r#","spec":{"schedule":"@daily","load":{"a":1},"loader":2}"#;
        let stored = objects(
            scope,
            &[
                ["Plan", "p", "", spec],
                ["Job", "p-29961360", &of("p"), ""],
                ["Pod", "p-29961360-x", &of("p-29961360"), ""],
                ["Job", "p-setup", &of("p"), ""],
                ["Note", "n", "", ""],
            ],
        );
        assert_eq!(Vec::from_iter(stored.iter().map(Object::name)), ["Plan p", "Job p-setup"]);
        assert_eq!(
            Vec::from_iter(scope.fields(&stored[0]).into_keys()),
            ["spec.loader", "spec.schedule"]
        );
    }
}
