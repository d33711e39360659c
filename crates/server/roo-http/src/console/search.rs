//! Finds nodes by their name and data, like `roo find`. It goes only where a client with the user's
//! identities could, so neither its results nor its counts depend on what is hidden.

use std::collections::{BTreeMap, VecDeque};

use roo_base::limits;
use roo_client::subtree::{data_contains, name_matches};
use roo_proto::path::join;
use roo_server::access::Principal;
use serde::Serialize;

use super::masks::is_masked;
use super::order::sort_key;
use super::tree::find;
use super::{Console, ConsoleError};

/// Work of one search in the console, in bytes of data; names and patterns count, too.
const CONSOLE_SEARCH_BYTES: usize = 256 * 1024 * 1024;

/// What a node must have.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conditions {
    /// A pattern for the whole name.
    pub name: Option<String>,
    /// A part of the data.
    pub data: Option<String>,
}

/// The result of a search.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Matches {
    /// The first page, those closest to the top first.
    pub paths: Vec<String>,
    pub total: usize,
    /// The number of nodes that were examined.
    pub searched: usize,
    /// Whether the search stopped before it had examined all nodes.
    pub cut: bool,
}

const LONGEST_CONDITION: usize = 200;
/// The work for any node, in the unit of [`CONSOLE_SEARCH_BYTES`].
const NODE_COST: usize = 256;
/// The least work for a byte of a path. This also limits the memory for the paths.
const PATH_COST: usize = 4;

/// The children of a node that a search can afford.
#[derive(Default)]
struct Listing {
    /// With whether the user can list children below them.
    names: Vec<(String, bool)>,
    cost: usize,
}

impl Console {
    /// Searches the nodes below `top`, level by level, until the limit for its work is reached. Others
    /// can use the state in between.
    ///
    /// # Errors
    /// If there is no such node, the user may not read it, or a condition is too long.
    pub(crate) fn search(
        &self,
        principal: &Principal,
        top: &str,
        Conditions { name, data }: &Conditions,
    ) -> Result<Matches, ConsoleError> {
        if name
            .iter()
            .chain(data)
            .any(|it| it.len() > LONGEST_CONDITION)
        {
            let text = format!("Search for at most {LONGEST_CONDITION} bytes.");
            return Err(ConsoleError::Invalid(text));
        }
        find(&self.shared.state.read(), principal, top)?;
        let pattern_len = name.as_ref().map_or(0, String::len);
        let (mut matches, mut first) = (Matches::default(), BTreeMap::new());
        let mut left = CONSOLE_SEARCH_BYTES;
        let mut parents = VecDeque::from([(top.to_owned(), 0_usize)]);
        'search: while let Some((parent, depth)) = parents.pop_front() {
            let cost = |name: &str| {
                NODE_COST + PATH_COST * (parent.len() + name.len()) + pattern_len * name.len()
            };
            let listing = self.list_within(principal, &parent, left, cost);
            matches.cut = listing.cost > left;
            for (child, is_parent) in listing.names {
                let Some(rest) = left.checked_sub(cost(&child)) else {
                    matches.cut = true;
                    break 'search;
                };
                left = rest;
                matches.searched += 1;
                if is_parent {
                    parents.push_back((join(&parent, &child), depth + 1));
                }
                if !name.as_ref().is_none_or(|it| name_matches(it, &child)) {
                    continue;
                }
                let path = join(&parent, &child);
                if (data.as_ref()).is_none_or(|it| self.contains(principal, &path, it, &mut left)) {
                    matches.total += 1;
                    first.insert((depth, sort_key(&parent), sort_key(&child)), path);
                    if first.len() > limits::CONSOLE_PAGE {
                        first.pop_last();
                    }
                }
            }
            if matches.cut {
                break;
            }
        }
        matches.paths = first.into_values().collect();
        Ok(matches)
    }

    /// The children of a node as long as their cost is at most `max`. A node that was deleted or
    /// protected in the meantime has none.
    fn list_within(
        &self,
        principal: &Principal,
        path: &str,
        max: usize,
        cost: impl Fn(&str) -> usize,
    ) -> Listing {
        let listing = self.collect(
            |state| find(state, principal, path),
            |listing: &mut Listing, state, child| {
                let name = state.tree.name(child);
                listing.cost = listing.cost.saturating_add(cost(name));
                if listing.cost <= max {
                    let is_parent =
                        state.tree.num_children(child) > 0 && principal.may_read(state, child);
                    listing.names.push((name.to_owned(), is_parent));
                }
            },
        );
        listing.unwrap_or_default()
    }

    /// Whether the user can see a text in a node's data. Subtracts the work from `left`.
    fn contains(&self, principal: &Principal, path: &str, text: &str, left: &mut usize) -> bool {
        if is_masked(&self.config.admin.console_mask, path) {
            return false;
        }
        // A copy, so that writes don't wait for the comparison.
        let data = {
            let state = self.shared.state.read();
            let node = find(&state, principal, path).ok();
            let data = node.and_then(|node| state.tree.data(node));
            data.unwrap_or_default().to_vec()
        };
        *left = left.saturating_sub(data.len());
        data_contains(&data, text)
    }
}
