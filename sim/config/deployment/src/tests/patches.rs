//! A setting can be changed, added and removed in each way of writing it.

use super::with_files;
use crate::Deployment;

#[test]
fn each_layout_is_patched_in_its_own_manner() {
    let pod = |lines: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: a}}\nspec:\n  containers:\n  - name: etcd\n    image: quay.io/coreos/etcd:v3.5.6\n    {}\n",
            lines.replace('\n', "\n    ")
        )
    };
    let service = |lines: &str| {
        format!(
            "services:\n  e:\n    image: quay.io/coreos/etcd\n    {}\n",
            lines.replace('\n', "\n    ")
        )
    };
    for text in [
        "ETCD_NAME=a\nETCD_MAX_WALS=\"1\"\n# Why.\nETCD_PRE_VOTE=true\n",
        "name: 'a'\nmax-wals: 1 # Why.\npre-vote: true\n",
        "[Service]\nExecStart=/bin/etcd --name a \\\n  --max-wals 1 \\\n  --pre-vote\nType=notify\n",
        "[Service]\nEnvironment=\"ETCD_PRE_VOTE=true\"\nEnvironment=\"ETCD_MAX_WALS=1\"\nExecStart=/bin/etcd\n",
        "docker run -e ETCD_NAME=a quay.io/coreos/etcd etcd -pre-vote -max-wals=1\n",
        &pod("args: [etcd, \"--pre-vote\", \"--max-wals\", \"1\"]"),
        &pod("args:\n- etcd\n- --max-wals\n- '1'\n- --pre-vote=true"),
        &pod("env:\n- name: ETCD_PRE_VOTE\n  value: 'true'\n- name: ETCD_MAX_WALS\n  value: '1'"),
        &pod("command:\n- sh\n- -c\n- |\n  set -e\n  exec etcd --pre-vote \\\n    --max-wals 1"),
        &service("environment:\n  ETCD_PRE_VOTE: 'true'\n  ETCD_MAX_WALS: 1"),
        &service("environment:\n- ETCD_PRE_VOTE=true\n- ETCD_MAX_WALS=1"),
    ] {
        with_files(1, &[("e", text)], |request| {
            let before = Deployment::read(request).unwrap();
            let wanted = [("max-wals", "7"), ("pre-vote", ""), ("auto-compaction-retention", "1h")];
            let after =
                before.patched(&wanted.map(|(flag, value)| before.set(flag, value)).concat());
            assert_eq!(after.by_hand, [], "{text}");
            for (flag, value) in wanted {
                assert_eq!(after.members[0].get(flag).unwrap_or_default(), value, "{text}");
            }
            assert_eq!(std::fs::read_to_string(&request.files[0]).unwrap(), text);
            before.diff(&after).unwrap().1
        });
    }
}

#[test]
fn the_remedy_keeps_a_variable_from_which_a_flag_takes_its_value() {
    for (value, removed) in [("${ETCD_NAME}", "--name"), ("a", "ETCD_NAME")] {
        let unit =
            format!("[Service]\nEnvironment=ETCD_NAME=a\nExecStart=/bin/etcd --name {value}\n");
        let spelled = with_files(1, &[("e.service", unit.as_str())], |request| {
            let problems = Deployment::read(request).unwrap().problems;
            let both = problems.iter().find(|problem| problem.what.contains("exits if both"));
            let [crate::Edit::Remove(setting)] = &both.unwrap().remedy.edits[..] else {
                panic!("the remedy removes one setting: {problems:?}");
            };
            setting.spelled()
        });
        assert_eq!(spelled, removed);
    }
}

#[test]
fn the_remedy_for_a_named_listener_keeps_the_other_ports() {
    let unit = "[Service]\nExecStart=/bin/etcd --advertise-client-urls=http://db:2379 \
                --listen-client-urls=http://127.0.0.1:2379,http://db:2379,http://127.0.0.1:4001\n";
    let urls = with_files(1, &[("e.service", unit)], |request| {
        let problems = Deployment::read(request).unwrap().problems;
        let named = problems.iter().find(|problem| problem.what.contains("listen on the name"));
        let [crate::Edit::Set { value, .. }] = &named.unwrap().remedy.edits[..] else {
            panic!("the remedy sets one flag: {problems:?}");
        };
        value.clone()
    });
    assert_eq!(urls, "http://0.0.0.0:2379,http://127.0.0.1:4001");
}

#[test]
fn no_patch_quotes_a_secret() {
    for (beside, has_patch) in [
        ("Environment=VAULT_TOKEN=hunter2 ETCD_MAX_WALS=1\nExecStart=/bin/etcd", false),
        ("ExecStart=/bin/etcd --discovery-password hunter2 --max-wals 1", false),
        ("ExecStart=/bin/etcd --discovery-password hunter2 --max-wals 1\t", false),
        ("ExecStart=/bin/etcd --discovery-password hunter2 \\\n  --max-wals 1", true),
        ("ExecStart=/bin/etcd --initial-cluster-token=my-token --max-wals 1", true),
    ] {
        let unit = format!("[Service]\n{beside}\n");
        let diff = with_files(1, &[("e.service", &unit)], |request| {
            let before = Deployment::read(request).unwrap();
            before.diff(&before.patched(&before.set("max-wals", "7"))).unwrap_or_default().1
        });
        assert_eq!((diff.contains('7'), diff.contains("hunter2")), (has_patch, false), "{unit}");
    }
}
