//! Reads manifests with kubectl and a real API server, which validates them and fills in defaults.
//! Every request is a dry run. No controller and no kubelet runs: `node` has their rules.

mod node;

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command};

use serde_json::{Deserializer, Value};
use tempfile::TempDir;

use crate::reading::{IMAGE, Oracle, Reading, answer, command, items};

pub const CONSTRUCTS: &str = include_str!("constructs.txt");

const TOKEN: &str = "test-token";

/// The certificate that the API server makes for itself.
const CERTIFICATE: &str = "certs/apiserver.crt";

/// A process that ends with the test.
struct Server(Child);

impl Server {
    fn start(command: &mut Command, directory: &Path, log: &str) -> Server {
        let log = File::create(directory.join(log)).expect("the directory is writable");
        let child = command.current_dir(directory).stderr(log).spawn();
        Server(child.unwrap_or_else(|error| panic!("{command:?} does not start: {error}")))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub struct Kubernetes {
    url: String,
    _servers: [Server; 2],
    directory: TempDir,
}

impl Kubernetes {
    /// Starts etcd and the API server on loopback, and waits until they are ready.
    pub fn start() -> Kubernetes {
        let directory = tempfile::tempdir().expect("there is a temporary directory");
        let path = directory.path();
        let [client, peer, port] = [(); 3]
            .map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"))
            .map(|listener| listener.local_addr().expect("it is bound").port());
        let [client, peer] = [client, peer].map(|port| format!("http://127.0.0.1:{port}"));
        let url = format!("https://127.0.0.1:{port}");
        answer(command("openssl").current_dir(path).args(["genrsa", "-out", "key", "2048"]))
            .expect("openssl makes a key");
        std::fs::write(path.join("tokens"), format!("{TOKEN},admin,1,system:masters\n"))
            .expect("the directory is writable");
        let mut etcd = command(scripts::peers::of_release("etcd", "3.6"));
        etcd.args(["--unsafe-no-fsync", "--initial-cluster", &format!("default={peer}")])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        let mut api = command("kube-apiserver");
        api.args(["--etcd-servers", &client, "--secure-port", &port.to_string()])
            .args(["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"])
            .args(["--endpoint-reconciler-type=none", "--cert-dir=certs"])
            .args(["--token-auth-file=tokens", "--service-account-issuer", &url])
            .args(["--service-account-key-file=key", "--service-account-signing-key-file=key"])
            // Only a controller would create the default account.
            .arg("--disable-admission-plugins=ServiceAccount");
        let _servers =
            [Server::start(&mut api, path, "api.log"), Server::start(&mut etcd, path, "etcd.log")];
        let kubernetes = Kubernetes { url, _servers, directory };
        let patiently = ["--retry", "120", "--retry-delay", "1", "--retry-all-errors"];
        for resource in ["/readyz", "/api/v1/namespaces/default"] {
            if let Err(why) = answer(kubernetes.curl(resource).args(patiently)) {
                let log = std::fs::read_to_string(kubernetes.directory.path().join("api.log"));
                panic!("the API server is not ready: {why}\n{}", log.unwrap_or_default());
            }
        }
        kubernetes
    }

    fn curl(&self, resource: &str) -> Command {
        let mut curl = command("curl");
        curl.current_dir(&self.directory)
            .args(["--disable", "--silent", "--fail-with-body", "--cacert", CERTIFICATE])
            .args(["--oauth2-bearer", TOKEN, &format!("{}{resource}", self.url)]);
        curl
    }

    /// The objects of a file, as the API server would store them.
    fn create(&self, file: &Path) -> Result<Vec<Value>, String> {
        let printed = answer(
            command("kubectl")
                .current_dir(&self.directory)
                .env("HOME", self.directory.path())
                // kubectl ends too soon to gain from collecting garbage.
                .env("GOGC", "off")
                .args(["--server", &self.url, "--token", TOKEN])
                .args(["--certificate-authority", CERTIFICATE])
                .args(["create", "--dry-run=server", "--validate=strict", "--output=json", "-f"])
                .arg(file),
        )?;
        let objects = Deserializer::from_str(&printed).into_iter();
        Ok(objects.map(|object| object.expect("kubectl prints JSON")).collect())
    }

    /// Submits a controller's pod, for which the API server has stricter rules than for a template.
    fn create_pod(&self, pod: &Value) -> Result<Value, String> {
        let mut curl = self.curl("/api/v1/namespaces/default/pods?dryRun=All&pretty=false");
        curl.args(["--header", "Content-Type: application/json", "--data", &pod.to_string()]);
        Ok(serde_json::from_str(&answer(&mut curl)?).expect("the API server answers with JSON"))
    }
}

impl Oracle for Kubernetes {
    fn read(&self, root: &Path, given: &Path) -> Result<Vec<Reading>, String> {
        let objects = self.create(&root.join(given))?;
        let mut members = Vec::new();
        for pod in objects.iter().flat_map(node::pods) {
            let pod = self.create_pod(&pod)?;
            let containers = items(&pod["spec"]["containers"]).iter();
            for container in containers.filter(|container| container["image"] == IMAGE) {
                members.push(node::member(&pod, container, &objects)?);
            }
        }
        if members.is_empty() { Err("no pod runs etcd".into()) } else { Ok(members) }
    }
}
