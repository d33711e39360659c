//! The libraries in the program: a list in CycloneDX's format, and their licences.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use super::c_runtime::{self, Library};
use super::{Release, platform};
use crate::tidy::{field, items};
use crate::{output, root};

const PROGRAM: &str = "roo-cli";

/// Beginnings of the names of files with licences.
const LICENCES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Writes `sbom.cdx.json` and `third-party.txt`.
pub(super) fn write(release: &Release, dir: &Path) -> Result<()> {
    let target = platform::target()?;
    let metadata = output(
        "cargo",
        &[
            "metadata",
            "--format-version=1",
            "--locked",
            "--features=roo-cli/full",
            "--filter-platform",
            &target,
        ],
    )?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    // The metadata includes what the features of tests add, such as the test kit.
    let tree = "tree --locked --edges=normal --prefix=none --features=full --package";
    let tree: Vec<&str> = tree
        .split(' ')
        .chain([PROGRAM, "--target", &target])
        .collect();
    let graph = Graph::of(&metadata, &output("cargo", &tree)?);
    let c_runtime = c_runtime::libraries()?;
    let list = serde_json::to_string_pretty(&graph.list(release, &c_runtime)?)?;
    fs::write(dir.join("sbom.cdx.json"), &list)?;
    fs::write(release.out.join(release.name() + ".cdx.json"), list)?;
    fs::write(dir.join("third-party.txt"), graph.licences(&c_runtime)?)?;
    Ok(())
}

/// The packages that the program consists of, and the dependencies of each.
struct Graph<'m> {
    packages: BTreeMap<&'m str, &'m Value>,
    uses: BTreeMap<&'m str, BTreeSet<&'m str>>,
}

impl<'m> Graph<'m> {
    /// `tree` is the output of `cargo tree` for the program.
    fn of(metadata: &'m Value, tree: &str) -> Self {
        let linked: BTreeSet<_> = tree.lines().map(|line| line.split(" (").next()).collect();
        let is_linked = |package: &&Value| {
            let name = format!("{} v{}", field(package, "name"), field(package, "version"));
            linked.contains(&Some(name.as_str()))
        };
        let packages: BTreeMap<&str, &Value> = items(metadata, "packages")
            .filter(is_linked)
            .map(|package| (field(package, "id"), package))
            .collect();
        let used_by = |node: &'m Value| {
            let used = items(node, "dependencies").filter_map(Value::as_str);
            used.filter(|id| packages.contains_key(id)).collect()
        };
        let nodes = items(&metadata["resolve"], "nodes");
        let uses = nodes.map(|it| (field(it, "id"), used_by(it))).collect();
        Self { packages, uses }
    }

    /// The list in CycloneDX's format.
    fn list(&self, release: &Release, c_runtime: &[Library]) -> Result<Value> {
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
        for Library {
            name,
            version,
            licence,
            sha256,
        } in c_runtime
        {
            components.push(json!({
                "type": "library", "bom-ref": name, "name": name, "version": version,
                "licenses": [{ "expression": licence }],
                "hashes": [{ "alg": "SHA-256", "content": sha256 }],
            }));
        }
        let time = jiff::Timestamp::from_second(release.epoch.parse()?)?.to_string();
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
    fn licences(&self, c_runtime: &[Library]) -> Result<String> {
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
            "Licences of the libraries in RooKeeper. The list of all libraries is in sbom.cdx.json.\n",
        );
        for Library {
            name,
            version,
            licence,
            ..
        } in c_runtime
        {
            all.push_str(&format!(
                "\nThe program contains parts of {name} {version} ({licence}).\n\
                 RooKeeper's source and `cargo xtask release` build it with another version of that library.\n"
            ));
        }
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
        let package = |name: &str| json!({ "id": name, "name": name, "version": "1.0" });
        let metadata = json!({
            "packages": [package("p"), package("a"), package("t")],
            "resolve": { "nodes": [{ "id": "p", "dependencies": ["a", "t"] }] },
        });
        let graph = Graph::of(&metadata, "p v1.0 (/src/p)\na v1.0\na v1.0 (*)");
        assert_eq!(graph.packages.keys().collect::<Vec<_>>(), [&"a", &"p"]);
        assert_eq!(graph.uses["p"], BTreeSet::from(["a"]));
    }
}
