//! The commands of `roo` that work on nodes as an ordinary client.
//!
//! - `signals`: the signals that the process receives.
//! - [`other_tools`]: maps the command names of other tools to ours, for suggestions.
//! - [`shell`]: the shell, zkCli's commands, and `tree`, `cp`, `export` and the like.
//! - [`coordination`]: `lock`, `elect`, `barrier` and the other recipes.
//! - [`mirror`]: keeps a directory and a subtree in sync.
#![warn(clippy::print_stderr)]
#![expect(
    unnameable_types,
    reason = "only clap makes the arguments of subcommands"
)]

pub mod coordination;
pub mod mirror;
pub mod other_tools;
pub mod shell;
mod signals;
