//! Configures `kube-apiserver` and its clients, much as envtest does. Each controller has a token
//! with its own name, so that the audit log tells who has sent a request.

use detsim_language::apps::{ENDPOINTS, replace};
use detsim_record::kubernetes::USER;
use detsim_world::{KubernetesPart, Program};

use super::member::Member;

/// Objects are stored as JSON, which detsim can compare. Without the watch cache, a compaction of
/// etcd expires the watches of clients. The server signs tokens with the key that it makes for TLS.
const FLAGS: &str = "--storage-media-type=application/json --watch-cache=false --cert-dir=certs \
    --service-account-issuer=detsim --service-account-key-file=certs/apiserver.key \
    --service-account-signing-key-file=certs/apiserver.key --service-cluster-ip-range=10.96.0.0/24 \
    --token-auth-file=/etc/kubernetes/tokens.csv --audit-policy-file=/etc/kubernetes/audit.yaml \
    --audit-log-path=- --disable-admission-plugins=ServiceAccount --endpoint-reconciler-type=none \
    --enable-priority-and-fairness=false --allow-privileged";

const AUDIT_POLICY: &str = "\
apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- {level: None, users: ['system:apiserver']}
- {level: None, nonResourceURLs: ['*']}
- {level: None, resources: [{resources: [events]}, {group: events.k8s.io}]}
- {level: Metadata}
";

const KUBECONFIG: &str = "\
apiVersion: v1
kind: Config
clusters: [{name: detsim, cluster: {server: 'SERVER', insecure-skip-tls-verify: true}}]
users: [{name: detsim, user: {token: TOKEN}}]
contexts: [{name: detsim, context: {cluster: detsim, user: detsim}}]
current-context: detsim
";

/// Adds what an application needs if the run has an API server, whether it is that one or not.
///
/// Environment variables are appended. Go programs use the first value of a variable, so the user's
/// own values win.
pub fn equip(program: &mut Program, own: &Member, members: &[Member]) {
    let Some(server) = members.iter().find(|host| host.is_api_server()) else { return };
    let address =
        |host: &Member| replace(&format!("${{{}.host}}", host.name), &program.placeholders);
    let host = address(server);
    let is_controller = own.is_controller();
    let first_controller = members.iter().find(|host| host.is_controller());
    program.kubernetes = match first_controller {
        _ if is_controller => Some(KubernetesPart::Controller { token: own.name.clone() }),
        Some(first) if own.is_step() => Some(KubernetesPart::Step { webhooks: address(first) }),
        _ => None,
    };
    if !is_controller {
        // These programs are not under test. Fewer garbage collections save a fifth of a run's CPU.
        program.environment.push(("GOGC".to_owned(), "400".to_owned()));
    }
    let mut write = |path: &str, text: String| program.texts.push((path.to_owned(), text));
    if own.is_api_server() {
        // The steps share a token, so that the API server's start does not depend on them.
        let users = members.iter().filter(|host| !host.is_step()).map(|host| &*host.name);
        let users = users.filter(|name| *name != USER).chain([USER]);
        let tokens = users.map(|name| format!("{name},{name},{name},system:masters\n"));
        write("etc/kubernetes/tokens.csv", tokens.collect());
        write("etc/kubernetes/audit.yaml", AUDIT_POLICY.to_owned());
        let flags = format!("--etcd-servers={ENDPOINTS} --advertise-address={host} {FLAGS}");
        let flags = replace(&flags, &program.placeholders);
        // The user's own flags come later, and win.
        program.arguments.splice(..0, flags.split_whitespace().map(str::to_owned));
    } else {
        let url = match is_controller {
            true => format!("http://{host}:{}", KubernetesPart::RELAY_PORT),
            false => format!("https://{host}:{}", KubernetesPart::API_PORT),
        };
        let token = if own.is_step() { USER } else { &own.name };
        write("etc/kubernetes/config", KUBECONFIG.replace("SERVER", &url).replace("TOKEN", token));
        // Leader election takes its namespace from the file that every pod has.
        write("var/run/secrets/kubernetes.io/serviceaccount/namespace", "default".to_owned());
        program.environment.push(("KUBECONFIG".to_owned(), "/etc/kubernetes/config".to_owned()));
    }
}
