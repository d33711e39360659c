//! The libraries in the program: a list in CycloneDX's format, and their licences.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Release, TARGET};
use crate::tidy::{field, items};
use crate::{output, root};

const PROGRAM: &str = "roo-cli";

/// Beginnings of the names of files with licences.
const LICENCES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Debian's packages whose code is in every static program, with their licences.
const OF_THE_SYSTEM: [(&str, &str, &str); 2] = [
    ("libc6-dev", "glibc", "LGPL-2.1-or-later"),
    (
        "libgcc-12-dev",
        "libgcc",
        "GPL-3.0-or-later WITH GCC-exception-3.1",
    ),
];

/// Writes `sbom.cdx.json` and `third-party.txt`.
pub(super) fn write(release: &Release, dir: &Path) -> Result<()> {
    let metadata = output(
        "cargo",
        &[
            "metadata",
            "--format-version=1",
            "--locked",
            "--features=roo-cli/full",
            "--filter-platform",
            TARGET,
        ],
    )?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let graph = Graph::of(&metadata)?;
    let list = serde_json::to_string_pretty(&graph.list(release)?)?;
    fs::write(dir.join("sbom.cdx.json"), &list)?;
    fs::write(release.out.join("sbom.cdx.json"), list)?;
    fs::write(dir.join("third-party.txt"), graph.licences()?)?;
    Ok(())
}

/// The packages that the program consists of, and the dependencies of each.
struct Graph<'m> {
    packages: BTreeMap<&'m str, &'m Value>,
    uses: BTreeMap<&'m str, BTreeSet<&'m str>>,
}

impl<'m> Graph<'m> {
    fn of(metadata: &'m Value) -> Result<Self> {
        let by_id: BTreeMap<&str, &Value> = items(metadata, "packages")
            .map(|package| (field(package, "id"), package))
            .collect();
        let resolve = metadata.get("resolve").context("resolved dependencies")?;
        let nodes: BTreeMap<&str, &Value> = items(resolve, "nodes")
            .map(|node| (field(node, "id"), node))
            .collect();
        let program = by_id.iter().find(|(_, it)| field(it, "name") == PROGRAM);
        let mut graph = Self {
            packages: BTreeMap::new(),
            uses: BTreeMap::new(),
        };
        let mut waiting: Vec<&str> = program.map(|(id, _)| *id).into_iter().collect();
        while let Some(id) = waiting.pop() {
            if graph.packages.contains_key(id) {
                continue;
            }
            let node = nodes.get(id).context("a package without dependencies")?;
            // Dependencies of tests and build scripts have a kind.
            let is_linked = |dep: &&Value| items(dep, "dep_kinds").any(|it| it["kind"].is_null());
            let used: BTreeSet<&str> = items(node, "deps")
                .filter(is_linked)
                .map(|dep| field(dep, "pkg"))
                .collect();
            waiting.extend(&used);
            graph.uses.insert(id, used);
            graph
                .packages
                .insert(id, by_id.get(id).context("an unknown package")?);
        }
        Ok(graph)
    }

    /// The list in CycloneDX's format.
    fn list(&self, release: &Release) -> Result<Value> {
        let lock = fs::read_to_string(root().join("Cargo.lock"))?;
        let checksums = checksums(&lock);
        let url = |id: &&str| {
            let package = self.packages.get(id);
            package.map(|it| format!("pkg:cargo/{}@{}", field(it, "name"), field(it, "version")))
        };
        let mut components = Vec::new();
        let mut dependencies = Vec::new();
        for (id, package) in &self.packages {
            let (name, version) = (field(package, "name"), field(package, "version"));
            let used: Vec<_> = self.uses[id].iter().filter_map(url).collect();
            dependencies.push(json!({ "ref": url(id), "dependsOn": used }));
            if name == PROGRAM {
                continue;
            }
            // Old packages write MIT/Apache-2.0.
            let licence = field(package, "license").replace('/', " OR ");
            let mut component = json!({
                "type": "library", "bom-ref": url(id), "name": name, "version": version,
                "purl": url(id), "licenses": [{ "expression": licence }],
            });
            if let Some(sum) = checksums.get(&(name, version)) {
                component["hashes"] = json!([{ "alg": "SHA-256", "content": sum }]);
            }
            components.push(component);
        }
        for (package, name, licence) in OF_THE_SYSTEM {
            let version = output(
                "dpkg-query",
                &["--show", "--showformat=${Version}", package],
            )?;
            components.push(json!({
                "type": "library", "bom-ref": name, "name": name, "version": version,
                "licenses": [{ "expression": licence }],
            }));
        }
        let time = format!("@{}", release.epoch);
        let time = output("date", &["--utc", "--date", &time, "+%Y-%m-%dT%H:%M:%SZ"])?;
        Ok(json!({
            "$schema": "http://cyclonedx.org/schema/bom-1.6.schema.json",
            "bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1,
            "metadata": { "timestamp": time, "component": {
                "type": "application", "bom-ref": format!("pkg:cargo/{PROGRAM}@{}", release.version),
                "name": "rookeeper", "version": release.version,
                "licenses": [{ "expression": "Apache-2.0" }],
            }},
            "components": components, "dependencies": dependencies,
        }))
    }

    /// The texts of all licences, each once, after the names of the packages that use it.
    fn licences(&self) -> Result<String> {
        let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for package in self.packages.values().filter(|it| !it["source"].is_null()) {
            let name = format!("{} {}", field(package, "name"), field(package, "version"));
            let dir = Path::new(field(package, "manifest_path")).with_file_name("");
            for entry in fs::read_dir(&dir)? {
                let entry = entry?;
                let file = entry.file_name().to_string_lossy().to_uppercase();
                let is_licence = LICENCES.iter().any(|start| file.starts_with(start));
                if is_licence && entry.file_type()?.is_file() {
                    let text = String::from_utf8_lossy(&fs::read(entry.path())?).into_owned();
                    users
                        .entry(text.trim().replace('\r', ""))
                        .or_default()
                        .insert(name.clone());
                }
            }
        }
        let mut all = String::from(
            "Licences of the libraries in RooKeeper. The list of all \
             libraries is in sbom.cdx.json.\nThe static program also contains parts of the GNU C \
             Library (LGPL-2.1-or-later); RooKeeper's source\nand `cargo xtask release` build it \
             with another version of that library.\n",
        );
        for (licence, names) in users {
            let names: Vec<String> = names.into_iter().collect();
            let line = "=".repeat(80);
            all.push_str(&format!(
                "\n{line}\n{}\n{line}\n\n{licence}\n",
                names.join(", ")
            ));
        }
        Ok(all)
    }
}

/// The checksums of all packages in `Cargo.lock`, by name and version.
fn checksums(lock: &str) -> BTreeMap<(&str, &str), &str> {
    let value = |entry: &&'_ str, key: &str| -> Option<(usize, usize)> {
        let start = entry.find(&format!("\n{key} = \""))? + key.len() + 5;
        let length = entry.get(start..)?.find('"')?;
        Some((start, start + length))
    };
    let entries = lock.split("[[package]]");
    let found = entries.filter_map(|entry| {
        let part = |key| value(&entry, key).and_then(|(from, to)| entry.get(from..to));
        Some(((part("name")?, part("version")?), part("checksum")?))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_belong_to_a_name_and_a_version() {
        let lock = "version = 4\n\n[[package]]\nname = \"a\"\nversion = \"1.0\"\nsource = \"x\"\n\
                    checksum = \"ab\"\n\n[[package]]\nname = \"ours\"\nversion = \"0.1\"\n";
        assert_eq!(checksums(lock), BTreeMap::from([(("a", "1.0"), "ab")]));
    }

    #[test]
    fn the_program_contains_its_dependencies_but_not_those_of_tests() {
        let dep = |name: &str, kind: Value| json!({ "pkg": name, "dep_kinds": [{ "kind": kind }] });
        let metadata = json!({
            "packages": [
                { "id": "p", "name": PROGRAM }, { "id": "a", "name": "a" },
                { "id": "b", "name": "b" }, { "id": "t", "name": "t" },
            ],
            "resolve": { "nodes": [
                { "id": "p", "deps": [dep("a", Value::Null), dep("t", "dev".into())] },
                { "id": "a", "deps": [dep("b", Value::Null)] },
                { "id": "b", "deps": [] }, { "id": "t", "deps": [] },
            ]},
        });
        let graph = Graph::of(&metadata).unwrap();
        assert_eq!(
            graph.packages.keys().collect::<Vec<_>>(),
            [&"a", &"b", &"p"]
        );
    }
}
