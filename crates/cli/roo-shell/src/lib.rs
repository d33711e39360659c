//! The commands of `roo` that work on nodes as an ordinary client, and the code that all commands
//! of `roo` share.
//!
//! - [`failure`]: the error type of commands, and the exit codes.
//! - [`terminal`]: prints text, tables and JSON, with control characters escaped.
//! - [`output`]: results as text or as JSON.
//! - [`connect`]: the connection options.
//! - [`errors`]: the messages for operations that a server refused.
//! - [`quotas`]: copies quotas along with their nodes.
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

pub mod connect;
pub mod coordination;
pub mod errors;
pub mod failure;
pub mod mirror;
pub mod other_tools;
pub mod output;
pub mod quotas;
pub mod shell;
mod signals;
pub mod terminal;
