//! Writes the files that an operator's script finds on a member's host.
//!
//! They are the user's own files if `originals` can provide those. Otherwise they are generated from
//! the settings that were read.

use std::path::{Path, PathBuf};

use detsim_language::value::{quoted, quoted_if_needed};

use crate::container::{Mount, Volume};
use crate::launcher::{HostFile, MANIFESTS};
use crate::{Launcher, LauncherKind, Member, Setting, Source, distinct};

/// The other static pods of a control plane. Restore scripts move their manifests too, so stubs
/// must exist.
const CONTROL_PLANE: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// Formats a setting as `NAME=value` for a unit or an environment file, with quotes if needed.
fn assignment(setting: &Setting) -> String {
    let is_plain = !setting
        .value
        .contains(|character: char| character.is_whitespace() || "\"'\\$&;".contains(character));
    let value = if is_plain { setting.value.clone() } else { format!("{:?}", setting.value) };
    format!("{}={value}", setting.spelled())
}

impl Member {
    /// The scenario statements that put the member's files on `host`, and make its supervisor start
    /// it from them. `originals` are the user's own files as (path, text), with any configuration
    /// file last.
    pub(crate) fn installation(
        &self,
        host: &str,
        originals: Option<Vec<(String, String)>>,
    ) -> Vec<String> {
        let is_static_pod = self.launcher.kind == LauncherKind::StaticPod;
        let mut files = match originals {
            Some(files) => files,
            None if is_static_pod => vec![(format!("{MANIFESTS}/etcd.yaml"), self.manifest())],
            None => self.unit_files(),
        };
        let config = files.pop_if(|(path, _)| Some(&*path) == self.file_path().as_ref());
        // The supervisor starts etcd from these files only, and not from the stubs. It watches the
        // whole directory of a drop-in.
        let watched = |path: &String| match path.rsplit_once('/') {
            Some((directory, _)) if directory.ends_with("service.d") => directory.to_owned(),
            _ => path.clone(),
        };
        let own_paths = distinct(files.iter().map(|(path, _)| watched(path)));
        if is_static_pod {
            for name in CONTROL_PLANE {
                let stub = format!("apiVersion: v1\nkind: Pod\nmetadata:\n  name: {name}\n");
                files.push((format!("{MANIFESTS}/{name}.yaml"), stub));
            }
        }
        let writes = files.iter().map(|(path, text)| {
            format!("disk-file {host} {} text={}", quoted_if_needed(path), quoted(text))
        });
        // A pod of the API has no manifest on its host, so a plain unit stands in for it.
        let launcher = if self.launcher.kind == LauncherKind::Pod {
            &Launcher::default()
        } else {
            &self.launcher
        };
        let config = config.map(|(path, text)| {
            format!("file {host} {} text={}", quoted_if_needed(&path), quoted(&text))
        });
        writes.chain(config).chain(launcher.statements(host, &own_paths)).collect()
    }

    /// The member's flags, or its variables. The result is empty for `Source::Key`.
    pub(crate) fn given_as(&self, source: Source) -> impl Iterator<Item = &Setting> {
        self.given.iter().filter(move |setting| setting.source == source)
    }

    /// Generates the unit, followed by its environment files, as (path, text).
    pub(crate) fn unit_files(&self) -> Vec<(String, String)> {
        let mut unit = "[Service]\n".to_owned();
        let mut files = Vec::new();
        let mut variables =
            Vec::from_iter(self.given_as(Source::Variable).chain(&self.launcher.tool_variables));
        for HostFile { local, on_host } in &self.launcher.environment_files {
            let own = variables.extract_if(.., |variable| variable.place.file == *local);
            files
                .push((on_host.clone(), own.map(|variable| assignment(variable) + "\n").collect()));
            unit += &format!("EnvironmentFile={on_host}\n");
        }
        unit.extend(
            variables.iter().map(|variable| format!("Environment={}\n", assignment(variable))),
        );
        unit += "ExecStart=/usr/local/bin/etcd";
        unit.extend(self.given_as(Source::Flag).map(|flag| format!(" \\\n  {}", assignment(flag))));
        let name = self.place.file.rsplit('/').next().filter(|name| name.ends_with(".service"));
        files.insert(
            0,
            (format!("/etc/systemd/system/{}", name.unwrap_or("etcd.service")), unit + "\n"),
        );
        files
    }

    /// Generates a static pod manifest. It has kubeadm's layout, because operators' scripts edit it
    /// with `sed`.
    fn manifest(&self) -> String {
        let mut text =
            "apiVersion: v1\nkind: Pod\nmetadata:\n  name: etcd\n  namespace: kube-system\n\
            spec:\n  containers:\n  - command:\n    - etcd\n"
                .to_owned();
        for flag in self.given_as(Source::Flag) {
            let mut value = flag.value.clone();
            // The settings hold the directories on the host, but etcd sees them in its container.
            let location = match &*flag.name {
                "data-dir" => Some(&self.data),
                "wal-dir" => self.wal.as_ref(),
                _ => None,
            };
            if let Some(location) =
                location.filter(|it| it.source().is_some_and(|it| it == Path::new(&value)))
            {
                value = location.path.to_string_lossy().into_owned();
            }
            text += &format!("    - --{}={value}\n", flag.name);
        }
        if self.given_as(Source::Variable).next().is_some() {
            text += "    env:\n";
        }
        for Setting { name, value, .. } in self.given_as(Source::Variable) {
            text += &format!("    - name: {name}\n      value: {value:?}\n");
        }
        let release = self.release.as_deref().unwrap_or("latest");
        text += &format!("    image: etcd:{release}\n    name: etcd\n    volumeMounts:\n");
        text + &self.mounts_and_volumes()
    }

    /// The end of the manifest: the items of `volumeMounts`, and then the pod's volumes. Only the
    /// directories of the host are mounted. The data's volume has the name that kubeadm gives it.
    fn mounts_and_volumes(&self) -> String {
        let mut mounts = String::new();
        let mut volumes = "  hostNetwork: true\n  volumes:\n".to_owned();
        for (index, Mount { at, volume, sub_path, .. }) in
            self.container.iter().flat_map(|container| &container.mounts).enumerate()
        {
            let Volume::Host(path) = volume else { continue };
            let (at, path) =
                (at.display(), path.components().chain(sub_path.components()).collect::<PathBuf>());
            let has_data =
                self.get("data-dir").is_some_and(|data| Path::new(&data).starts_with(&path));
            let name = if has_data { "etcd-data".to_owned() } else { format!("volume-{index}") };
            mounts += &format!("    - mountPath: {at}\n      name: {name}\n");
            volumes += &format!(
                "  - hostPath:\n      path: {}\n      type: DirectoryOrCreate\n    name: {name}\n",
                path.display()
            );
        }
        mounts + &volumes
    }
}
