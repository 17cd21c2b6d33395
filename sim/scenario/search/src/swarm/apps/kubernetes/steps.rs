//! The steps of a controller's user: those that the profile gives, and those that detsim chooses.

use detsim_language::apps::split;
use detsim_language::ast::Statement;
use detsim_language::value::{Settings, Value};
use detsim_record::RunRecord;
use detsim_record::kubernetes::Object;
use detsim_record::words::and;

use super::super::super::profiles::ProfileLines;
use super::super::commands;
use super::edits::{self, Edit};
use super::{APPLY, apps_with};

/// At most this many of the user's objects are changed, because each needs runs of kubectl.
const OBJECTS_MAX: usize = 3;

/// One action of the user, or the start of the controller.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// What happens, in words.
    pub story: String,
    pub purpose: Purpose,
    /// The name of each kubectl that takes the step, with its settings unless the profile declares it.
    programs: Vec<(String, Option<Settings>)>,
    /// The number of the controller's writes in it, without faults.
    pub writes: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    #[default]
    Change,
    Deletion,
    /// It creates what the previous step has deleted.
    Recreation,
    /// It only finds out which changes the API server accepts.
    Probe,
}

impl Step {
    /// A step whose programs are called `stem1`, `stem2` and so on.
    fn new(
        stem: &str,
        story: String,
        purpose: Purpose,
        commands: impl Iterator<Item = String>,
    ) -> Step {
        let settings =
            |command| Settings::of([("cmd", Value::Text(command)), ("step", Value::Switch)]);
        let programs =
            commands.zip(1..).map(|(it, number)| (format!("{stem}{number}"), Some(settings(it))));
        Step { story, purpose, programs: programs.collect(), writes: 0 }
    }

    fn names(&self) -> String {
        Vec::from_iter(self.programs.iter().map(|(name, _)| name.as_str())).join(" ")
    }

    pub fn last_name(&self) -> &str {
        &self.programs.last().expect("a user's step has a program").0
    }

    pub fn declarations(&self) -> impl Iterator<Item = Statement> {
        let programs = self.programs.iter().cloned();
        programs.filter_map(|(name, settings)| Some(Statement::App { name, settings: settings? }))
    }

    /// The statement that takes the step.
    pub fn statement(&self) -> String {
        format!("start {} # pin: {}", self.names(), self.story.replace(char::is_control, " "))
    }

    /// The line that waits for the end of its programs.
    pub fn exits(&self) -> String {
        let code = if self.purpose == Purpose::Probe { "" } else { " code=0" };
        format!("expect {} exits{code} within=60s # pin\n", self.names())
    }
}

/// The start of the controller, and the steps that a profile gives.
pub fn given(given: &ProfileLines) -> Vec<Step> {
    let mut steps = vec![Step { story: "the controller starts".to_owned(), ..Step::default() }];
    let is_step = |name: &str| name == APPLY || apps_with(given, "step").any(|own| own == name);
    for (name, command) in commands(given).filter(|(name, _)| is_step(name)) {
        let words = split(command).expect("the parser has checked the command line").words;
        let files = words
            .iter()
            .skip_while(|word| *word != "-f")
            .nth(1)
            .map(|it| Vec::from_iter(it.split(',')));
        let what = match files.as_deref() {
            Some(few @ ([_] | [_, _] | [_, _, _])) => {
                and(few.iter().map(|it| (*it).to_owned()).collect())
            }
            Some(files) => format!("{} files", files.len()),
            None => format!("the objects of {name}"),
        };
        let (verb, purpose) = match steps.last().map(|step| step.purpose) {
            _ if words.iter().any(|word| word == "delete") => ("deletes", Purpose::Deletion),
            Some(Purpose::Deletion) => ("applies", Purpose::Recreation),
            _ => ("applies", Purpose::Change),
        };
        let (story, programs) = (format!("the user {verb} {what}"), vec![(name.to_owned(), None)]);
        steps.push(Step { story, purpose, programs, writes: 0 });
    }
    steps
}

/// kubectl's message, if a run has ended because a step was rejected. A webhook also rejects everything
/// once its controller has exited, which is no fault of the manifests.
pub fn rejection(record: &RunRecord) -> Option<String> {
    let history = &record.history;
    let is_helper = |host| history.app_on(host).is_some_and(|app| app.is_helper);
    let failed = history.own_exits().rfind(|exit| exit.code != 0 && is_helper(exit.member))?;
    let began = history.facts().processes.starts(failed.member).next_back()?;
    let has_ended_run = record
        .execution
        .deviations
        .iter()
        .any(|it| it.at == failed.at || it.apps.contains(&failed.member));
    let lines = record.evidence.logs[failed.member].lines.iter().filter(|line| line.at >= began);
    let errors = lines
        .map(|line| line.message.as_str())
        .filter(|line| !line.ends_with("serverside-applied"));
    let has_other_exit = history.own_exits().any(|exit| !exit.requested && !is_helper(exit.member));
    (has_ended_run && !has_other_exit).then(|| Vec::from_iter(errors).join("\n"))
}

/// The objects that the user would change or delete. Those are the custom resources among the
/// manifests. If there is none, they are the objects that do not just prepare for a controller.
pub fn user_objects(stored: &[Object]) -> Vec<&Object> {
    const SETUP: [&str; 5] =
        ["CustomResourceDefinition", "Namespace", "ServiceAccount", "Role", "WebhookConfiguration"];
    let is_custom = |object: &&Object| {
        stored.iter().any(|definition| definition.0["spec"]["names"]["kind"] == object.kind())
    };
    let mut applied =
        Vec::from_iter(stored.iter().filter(|object| object.is_managed_by("kubectl")));
    if applied.iter().any(is_custom) {
        applied.retain(is_custom);
    } else {
        // A part of the name suffices, so that `Role` also covers `ClusterRoleBinding`.
        applied.retain(|object| SETUP.iter().all(|kind| !object.kind().contains(kind)));
    }
    applied
}

/// The beginning of a command about an object's namespace, and the word that names the object.
fn addressed(kubectl: &str, object: &Object) -> (String, String) {
    let [name, namespace] = ["name", "namespace"].map(|field| object.metadata(field).as_str());
    let version = object.0["apiVersion"].as_str().unwrap_or_default();
    // Kinds of the core group have the version `v1`, without a group.
    let group = version.split_once('/').map(|(group, _)| format!(".{group}")).unwrap_or_default();
    let target = format!("{}{group}/{}", object.kind(), name.unwrap_or_default());
    (format!("{kubectl} -n {}", namespace.unwrap_or("default")), target)
}

/// Some edits of one object.
type Patch<'a> = (&'a Object, Vec<Edit>);

fn patch_command(kubectl: &str, (object, edits): &Patch<'_>) -> String {
    let (kubectl, target) = addressed(kubectl, object);
    let patch = edits::patch(edits).replace('\'', "\\u0027").replace('$', "\\u0024");
    format!("{kubectl} patch {target} --type=json -p '{patch}'")
}

/// Removes the edits that the API server or a webhook rejects. `probe` must run a further step.
fn keep_accepted(kubectl: &str, patches: &mut [&mut Patch<'_>], probe: impl Fn(Step) -> RunRecord) {
    let accepted = |patches: &[Patch<'_>]| {
        let commands =
            patches.iter().map(|patch| patch_command(kubectl, patch) + " --dry-run=server");
        let step = Step::new("probe", "kubectl tries changes".to_owned(), Purpose::Probe, commands);
        let record = (!patches.is_empty()).then(|| probe(step.clone()));
        Vec::from_iter(step.programs.iter().map(|(name, _)| {
            let history = &record.as_ref().expect("there are programs").history;
            history
                .own_exits()
                .any(|exit| history.members[exit.member].0 == *name && exit.code == 0)
        }))
    };
    let whole = accepted(&Vec::from_iter(patches.iter().map(|patch| (**patch).clone())));
    let mut rejected =
        Vec::from_iter(patches.iter_mut().zip(whole).filter(|(_, is_accepted)| !is_accepted));
    let single = rejected
        .iter()
        .flat_map(|(patch, _)| patch.1.iter().map(|edit| (patch.0, vec![edit.clone()])));
    let mut answers = accepted(&Vec::from_iter(single)).into_iter();
    rejected.iter_mut().for_each(|(patch, _)| patch.1.retain(|_| answers.next() == Some(true)));
}

/// The steps that detsim adds, given the objects that are `stored` after those of the profile. There are
/// none unless the profile has only the step `APPLY`, and that runs `kubectl apply`.
pub fn further(
    profile: &ProfileLines,
    stored: &[Object],
    probe: impl Fn(Step) -> RunRecord,
) -> Vec<Step> {
    let apply = profile.apps.iter().find_map(|app| match app {
        Statement::App { name, settings } if name == APPLY && given(profile).len() == 2 => {
            Some(settings)
        }
        _ => None,
    });
    let kubectl = apply.and_then(|settings| settings.text("cmd")?.split_once(" apply "));
    let objects = user_objects(stored);
    let (Some(apply), Some((kubectl, _)), [_, ..]) = (apply, kubectl, &objects[..]) else {
        return Vec::new();
    };
    let mut changes = edits::KINDS.map(|(stem, edits_of)| {
        let patches = objects.iter().map(|object| (*object, edits_of(object, stored)));
        (stem, Vec::from_iter(patches.filter(|(_, edits)| !edits.is_empty()).take(OBJECTS_MAX)))
    });
    keep_accepted(kubectl, &mut Vec::from_iter(changes.iter_mut().flat_map(|(_, all)| all)), probe);
    let mut steps = Vec::new();
    for (stem, mut patches) in changes {
        patches.retain(|(_, edits)| !edits.is_empty());
        let told = |(object, edits): &Patch<'_>| {
            format!("{} in {}", and(edits.iter().map(Edit::to_string).collect()), object.name())
        };
        let story =
            format!("the user sets {}", Vec::from_iter(patches.iter().map(told)).join("; "));
        let commands = patches.iter().map(|patch| patch_command(kubectl, patch));
        steps.extend(
            (!patches.is_empty()).then(|| Step::new(stem, story, Purpose::Change, commands)),
        );
    }
    // Starting kubectl is expensive, so one command deletes all objects of a namespace.
    let mut deletions = std::collections::BTreeMap::<String, String>::new();
    for (kubectl, target) in objects.iter().map(|object| addressed(kubectl, object)) {
        *deletions.entry(kubectl).or_default() += &format!(" {target}");
    }
    let commands = deletions
        .iter()
        .map(|(kubectl, all)| format!("{kubectl} delete --wait=false --ignore-not-found{all}"));
    let story =
        format!("the user deletes {}", and(objects.iter().map(|object| object.name()).collect()));
    steps.push(Step::new("delete", story, Purpose::Deletion, commands));
    let mut again = apply.clone();
    again.set("step", Value::Switch);
    let (story, programs) = (
        "the user applies the manifests again".to_owned(),
        vec![("again".to_owned(), Some(again))],
    );
    steps.push(Step { story, purpose: Purpose::Recreation, programs, writes: 0 });
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_custom_kind_may_be_named_like_a_built_in_one() {
        let applied = |fields: &str| {
            let metadata = r#""metadata":{"managedFields":[{"manager":"kubectl"}]}"#;
            Object(format!("{{{fields},{metadata}}}").parse().expect("valid JSON"))
        };
        let stored = [
            applied(r#""kind":"CustomResourceDefinition","spec":{"names":{"kind":"SqlRole"}}"#),
            applied(r#""kind":"ClusterRole""#),
            applied(r#""kind":"SqlRole""#),
        ];
        assert_eq!(user_objects(&stored), [&stored[2]]);
    }
}
