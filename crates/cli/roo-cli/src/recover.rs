//! `roo recover`: reports what a server with damaged files has lost. With `--accept-data-loss`, it
//! creates a marker file that makes the server continue with its remaining data.

use clap::Args;
use roo_config::ServerConfig;
use roo_proto::ids::Zxid;
use roo_server::server::StartError;
use roo_server::server::recover::{DataLoss, examine};
use roo_shell::failure::{Exit, Failure, exit_if_problems};
use roo_shell::output::Output;
use roo_store::data_dir::{FORCE_FILE, create_force_mark};
use serde_json::json;

use crate::server::{ConfigArguments, read_config, start_failure};

/// Arguments of `roo recover`.
#[derive(Args, Debug)]
#[command(
    after_help = "A member of an ensemble repairs itself from the others. Use this command \
only if `roo status` says that the ensemble waits for a server that won't come back, or if a \
standalone server refuses its data and there is no backup.

Run it on the server's machine, as the server's user or as root, with the same configuration as \
`roo server`. The server may be running. To cancel --accept-data-loss before it takes effect, \
delete the file roo.recover in the data directory.

Examples:
  roo recover zoo.cfg                      say what is wrong; change nothing
  roo recover zoo.cfg --accept-data-loss   continue with the data that is left

Exit codes:
  0   nothing is wrong, or the server will continue with the data that is left
  1   failed
  2   invalid configuration
  3   the data directory cannot be used
  6   data has been lost; nothing was changed without --accept-data-loss"
)]
pub(crate) struct RecoverArguments {
    #[command(flatten)]
    config: ConfigArguments,
    /// Continue with the data that is left, although acknowledged writes may be lost.
    #[arg(long)]
    accept_data_loss: bool,
}

/// What the command has found and done.
struct Outcome {
    text: String,
    loss: Option<DataLoss>,
    /// Whether the marker file exists now, created by this or an earlier `--accept-data-loss`.
    is_accepted: bool,
}

/// Runs the command.
pub(crate) fn run(arguments: RecoverArguments, json: bool) -> Result<(), Failure> {
    let config = read_config(arguments.config);
    let config =
        config.map_err(|error| Failure::new(Exit::Code(error.exit_code), error.to_string()))?;
    let outcome = recover(config, arguments.accept_data_loss).map_err(start_failure)?;
    let loss = outcome.loss.as_ref().map(|loss| {
        let left = loss.last_remaining_zxid.map(|zxid| zxid.to_string());
        json!({ "problems": loss.problems, "zxid_left": left, "zxid_before": loss.highest_known_zxid.to_string() })
    });
    let object = json!({ "loss": loss, "accepted": outcome.is_accepted });
    Output::new(json).result(outcome.text.trim_end(), &object)?;
    exit_if_problems(loss.is_some() && !outcome.is_accepted)
}

fn recover(config: ServerConfig, accept_data_loss: bool) -> Result<Outcome, StartError> {
    let dir = config.data_dir.clone();
    let loss = examine(config)?;
    let marker_file = dir.join(FORCE_FILE);
    let cancel_hint = format!("To cancel that, delete {}.", marker_file.display());
    let pending = marker_file.exists().then(|| {
        format!(
            "An earlier --accept-data-loss is pending: at its next start, the server continues \
             with the remaining data. {cancel_hint}\n"
        )
    });
    let will_accept = pending.is_some() || (accept_data_loss && loss.is_some());
    let text = match &loss {
        None => {
            let (dir, pending) = (dir.display(), pending.unwrap_or_default());
            format!("{dir}: there is nothing to recover; nothing was changed\n{pending}")
        }
        Some(loss) if !accept_data_loss => {
            let next =
                "Nothing was changed. To continue with the remaining data, add --accept-data-loss.";
            describe(loss) + pending.as_deref().unwrap_or(next)
        }
        Some(loss) => {
            create_force_mark(&dir)?;
            describe(loss) + &next_step(loss, &cancel_hint)
        }
    };
    Ok(Outcome {
        text,
        loss,
        is_accepted: will_accept,
    })
}

fn next_step(loss: &DataLoss, cancel_hint: &str) -> String {
    if loss.is_running {
        "The server restarts within seconds, and continues with the remaining data. If it finds \
         a leader first, it repairs itself instead."
            .to_owned()
    } else {
        format!(
            "Start the server now: it continues with the remaining data, and keeps damaged files \
             aside. {cancel_hint}"
        )
    }
}

fn describe(loss: &DataLoss) -> String {
    let problems = loss.problems.iter();
    let problems: String = problems
        .flat_map(|problem| ["Problem: ", problem, "\n"])
        .collect();
    let left = match loss.last_remaining_zxid {
        Some(Zxid::ZERO) => "no data".to_owned(),
        Some(left) => format!("the changes up to {left}"),
        None => "unknown, because forceSync=no; the server's log has the last zxid".to_owned(),
    };
    let missing = if loss.highest_known_zxid > loss.last_remaining_zxid.unwrap_or_default() {
        format!(
            "all later changes; this server had them at least up to {}",
            loss.highest_known_zxid
        )
    } else {
        "any later changes; it's unknown whether there were some".to_owned()
    };
    let risk = if loss.is_member {
        "acknowledged writes that no running server has are lost for good. Only continue if `roo \
         status` names this server for `roo recover`. If the voters have changed since this data \
         was written and the current ones still exist, don't continue: the former voters could \
         elect a second leader"
    } else {
        "the missing changes are lost for good, although they were acknowledged. If you \
         have a newer backup, restore it instead"
    };
    format!("{problems}Left:    {left}\nMissing: {missing}\nRisk:    {risk}\n")
}
