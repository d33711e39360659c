//! `du`: how much data each subtree contains.

use std::collections::BTreeMap;

use clap::Args;
use roo_client::internals::depth;
use roo_command::errors::{list_readable, node_failure};
use roo_command::failure::Result;
use serde_json::json;

use crate::shell::Shell;

/// Arguments of `roo du`.
#[derive(Args, Debug)]
pub struct DuArguments {
    /// Top node of the subtree
    #[arg(default_value = "/")]
    pub(super) path: String,
    /// List this many levels below it
    #[arg(long, short = 'd', value_name = "LEVELS", default_value_t = 1)]
    depth: usize,
    /// Print sizes in bytes
    #[arg(long, short = 'b')]
    bytes: bool,
}

/// Prints the total data size and the number of nodes of each subtree, largest first.
pub(super) async fn run(shell: &mut Shell, arguments: &DuArguments) -> Result<()> {
    let top = arguments.path.as_str();
    let (tree, completeness) = list_readable(&shell.client()?, top, usize::MAX).await?;
    let mut sums: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for path in tree.paths().map_err(node_failure)? {
        let Some(stat) = tree.stat(path) else {
            continue;
        };
        let bytes = u64::try_from(stat.data_length).unwrap_or_default();
        for root in enclosing_subtrees(path, top, arguments.depth) {
            let (sum, nodes) = sums.entry(root).or_default();
            *sum += bytes;
            *nodes += 1;
        }
    }
    let mut sums: Vec<(&str, (u64, u64))> = sums.into_iter().collect();
    sums.sort_by(|(a, left), (b, right)| right.cmp(left).then(a.cmp(b)));
    for (path, (bytes, nodes)) in sums {
        let size = match arguments.bytes {
            true => bytes.to_string(),
            false => roo_units::size(bytes),
        };
        let noun = if nodes == 1 { "node " } else { "nodes" };
        let text = format!("{size:>12} {nodes:>9} {noun}  {path}");
        let object = json!({ "path": path, "bytes": bytes, "nodes": nodes });
        shell.out.result(text, &object)?;
    }
    completeness
}

/// Returns the roots of the reported subtrees that contain `path`: the node itself and its
/// ancestors, as far as they are between `top` and `levels` levels below it.
fn enclosing_subtrees<'p>(path: &'p str, top: &str, levels: usize) -> Vec<&'p str> {
    let top_depth = depth(top);
    let mut roots = Vec::new();
    if top == "/" {
        roots.push(path.get(..1).unwrap_or(path));
    }
    let ends = path.match_indices('/').map(|(at, _)| at).skip(1);
    for end in ends.chain([path.len()]) {
        let prefix = path.get(..end).unwrap_or(path);
        let level = depth(prefix);
        if prefix != "/" && level >= top_depth.max(1) && level <= top_depth + levels {
            roots.push(prefix);
        }
    }
    roots
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_count_towards_their_ancestors() {
        assert_eq!(enclosing_subtrees("/a/b/c", "/", 1), ["/", "/a"]);
        assert_eq!(enclosing_subtrees("/a/b/c", "/a", 1), ["/a", "/a/b"]);
        assert_eq!(enclosing_subtrees("/", "/", 1), ["/"]);
        assert_eq!(enclosing_subtrees("/a", "/a", 0), ["/a"]);
        assert_eq!(
            enclosing_subtrees("/a/b/c", "/", 9),
            ["/", "/a", "/a/b", "/a/b/c"]
        );
    }
}
