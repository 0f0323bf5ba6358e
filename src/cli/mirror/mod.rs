//! `rookery mirror`: copies topics from another cluster at the same offsets.
//!
//! A topic *switches* when a promotion or failover makes it writable here. A *return* copies its
//! later records back to the source.
//!
//! The cluster does the work, so interrupting a command that waits cancels nothing.
//!
//! | file | job |
//! |---|---|
//! | `settings` | `create` and `alter` |
//! | `status` | `list`, and the text of a status |
//! | `waiting` | waits for a copy, a switch or a return |
//! | `verify` | `verify` |
//! | `promotion` | `promote`, its dry run, and `resume` |
//! | `losses` | `failover` and `resync`, which can lose records |
//! | `reverse` | both ways back |
//! | `attach` | follows the source again after a switch |

mod attach;
mod losses;
mod promotion;
mod reverse;
mod settings;
mod status;
mod verify;
mod waiting;

use crate::confirm::Confirm;
use crate::http::{CHANGE_MAX, HttpAddress, Typed, segment};
use crate::output::{OutputArgument, say};
use crate::tries::NotThere;
use anyhow::Result;
use clap::{Args, Subcommand};
use rookery_api::{MirrorActionRequest, MirrorStatus};
use rookery_client::Bootstrap;
use rookery_raft::shell;
use serde_json::{Value, json};
use settings::SettingFlags;
use waiting::Goal;

const PATH: &str = "/admin/v1/mirrors";

/// Copy topics from Kafka or another Rookery at the same offsets, for a migration or a standby
#[derive(Args)]
#[command(after_help = "\
Run these against the cluster that receives the copy. Its setting mirror.sources must allow the source.

  rookery mirror create old --source kafka1:9092 --dry-run    list what would not carry over
  rookery mirror create old --source kafka1:9092
  rookery mirror status old --wait                            wait until the copy has caught up
  rookery mirror verify old                                   compare both clusters
  rookery mirror promote old --dry-run                        list what a promotion would wait for
  rookery mirror promote old                                  make the topics writable, without loss
  rookery mirror failover old                                 make them writable if the source is lost
  rookery mirror attach old --dry-run                         list what following the source again would remove
  rookery mirror reverse old                                  copy new records back")]
pub struct MirrorArguments {
    #[command(subcommand)]
    command: MirrorCommand,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

#[derive(Subcommand)]
enum MirrorCommand {
    /// Create a mirror; by default it copies all topics and the offsets of all groups
    #[command(after_help = "\
The command returns once the topics exist, or after a minute.")]
    Create {
        /// Mirror name
        name: String,
        /// Kafka addresses of the source cluster, comma-separated
        #[arg(long, value_name = "HOST:PORT,...")]
        source: Bootstrap,
        #[command(flatten)]
        settings: SettingFlags,
        /// Only list what would and would not be copied; exits with 1 if something needs attention
        #[arg(long)]
        dry_run: bool,
    },
    /// Change settings of a mirror; its other settings stay
    #[command(after_help = "\
A pattern flag replaces its whole list. --groups '', --acls=false and --throttle none turn a setting off.")]
    Alter {
        /// Mirror name
        name: String,
        /// New addresses of the same source cluster
        #[arg(long, value_name = "HOST:PORT,...")]
        source: Option<Bootstrap>,
        #[command(flatten)]
        settings: SettingFlags,
    },
    /// List the mirrors
    List,
    /// Show progress, lag, the time remaining, and what is not copied
    #[command(after_help = "\
--wait then waits up to 10 s more for the first group offsets. It exits with 1 if a topic is stopped, paused or not \
created.")]
    Status {
        #[command(flatten)]
        scope: MirrorScope,
        /// Show each partition
        #[arg(long)]
        partitions: bool,
        /// Wait for the records that the source has now; exits with 1 if a topic stops
        #[arg(long)]
        wait: bool,
    },
    /// Compare both clusters; exits with 1 and the first difference
    #[command(after_help = "\
The comparison starts again if the mirror's coordinator changes.")]
    Verify(MirrorScope),
    /// Stop copying until `resume`, or cancel a `reverse`
    Pause(MirrorScope),
    /// Continue copying, or cancel a promotion
    Resume(MirrorScope),
    /// Make stopped topics follow the source again, removing the records that differ
    Resync {
        #[command(flatten)]
        scope: MirrorScope,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Make topics writable, all or none, once the source is fenced or idle and all is copied
    #[command(after_help = "\
The command returns once the topics are writable. It exits with 1 if a topic stops, or if `resume` cancels the \
promotion.

A Rookery source's topics become read-only, and Kafka's get a Deny ACL where that is possible. Any other topic waits \
until the source has had no write to it for ten minutes.")]
    Promote {
        #[command(flatten)]
        scope: MirrorScope,
        #[command(flatten)]
        fencing: promotion::FenceFlags,
        /// Return once the promotion has begun
        #[arg(long)]
        no_wait: bool,
        /// Only list the obstacles; exits with 1 if there are any
        #[arg(long, conflicts_with = "no_wait")]
        dry_run: bool,
    },
    /// Make topics writable without the source, and print what may be missing
    Failover {
        #[command(flatten)]
        scope: MirrorScope,
        #[command(flatten)]
        confirm: Confirm,
    },
    #[command(after_help = "\
--finish exits with 1 if `pause` cancels the return.

--to-http checks both cluster ids, and creates a mirror of the same name on the source, whose mirror.sources must \
allow this cluster. It never sends this cluster's credentials there. Unless you name topics, it then deletes the \
mirror here.")]
    Reverse(reverse::ReverseArguments),
    #[command(after_help = "\
The command returns once the topics refuse writes and their resync has begun. It exits with 1 if there is an \
obstacle.")]
    Attach(attach::AttachArguments),
    /// Delete a mirror after its promotion, failover or return; the topics stay
    Delete {
        /// Mirror name
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
}

// A mirror, or some of its topics.
#[derive(Args)]
struct MirrorScope {
    /// Mirror name
    name: String,
    /// Only these topics [default: the whole mirror]
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
}

impl MirrorScope {
    fn whole(name: &str) -> Self {
        Self { name: name.to_owned(), topics: Vec::new() }
    }

    fn path(&self) -> String {
        format!("{PATH}/{}", segment(&self.name))
    }

    fn includes(&self, topic: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|name| name == topic)
    }

    /// Another command on the same topics, to quote in a message.
    fn command(&self, action: &str) -> String {
        let mut words: Vec<&dyn std::fmt::Display> = vec![&action, &self.name];
        for topic in &self.topics {
            words.push(topic);
        }
        let template = "rookery mirror".to_owned() + &" {}".repeat(words.len());
        format!("`{}`", shell::command(&template, &words))
    }

    /// The mirror's status without the other topics.
    fn status(&self, http: &HttpAddress, with_partitions: bool) -> Result<Typed<MirrorStatus>> {
        let parameters = [("partitions", with_partitions.to_string())];
        let mut status = http.get_within::<MirrorStatus>(&self.path(), &parameters, CHANGE_MAX)?;
        status.body.topics.retain(|topic| self.includes(&topic.name));
        if let Some(topics) = status.json["topics"].as_array_mut() {
            topics.retain(|topic| topic["name"].as_str().is_some_and(|name| self.includes(name)));
        }
        Ok(status)
    }

    /// The first named topic that the mirror does not have.
    fn missing(&self, status: &MirrorStatus) -> Option<&String> {
        self.topics.iter().find(|name| status.topics.iter().all(|topic| topic.name != **name))
    }

    fn check_topics(&self, status: &MirrorStatus) -> Result<(), NotThere> {
        self.missing(status).map_or(Ok(()), |topic| Err(NotThere(format!("mirror {} has no topic {topic}", self.name))))
    }

    fn post(&self, http: &HttpAddress, action: &str) -> Result<Value> {
        let request = MirrorActionRequest { topics: self.topics.clone(), ..Default::default() };
        http.post(&format!("{}/{action}", self.path()), &request, CHANGE_MAX)
    }

    /// Ends a command that does not wait. Its JSON output is the status.
    fn report(&self, http: &HttpAddress, output: OutputArgument, done: &str) -> Result<()> {
        say(format_args!("{done}; see {}", self.command("status")));
        if output.is_json() { output.show(&self.status(http, false)?, String::new) } else { Ok(()) }
    }
}

pub fn run(arguments: &MirrorArguments) -> Result<()> {
    let http = &arguments.address;
    let output = arguments.output;
    match &arguments.command {
        MirrorCommand::Create { name, source, settings, dry_run } => {
            settings::create(http, name, source, settings, *dry_run, output)
        }
        MirrorCommand::Alter { name, source, settings } => {
            settings::alter(http, name, source.as_ref(), settings, output)
        }
        MirrorCommand::List => status::list(http, output),
        MirrorCommand::Status { scope, partitions, wait } => {
            let mut status = scope.status(http, *partitions)?;
            if *wait {
                status = waiting::until(http, scope, Goal::CaughtUp, *partitions)?;
            }
            scope.check_topics(&status)?;
            output.show(&status, || status::describe(&status))
        }
        MirrorCommand::Verify(scope) => verify::run(http, scope, output),
        MirrorCommand::Pause(scope) => {
            scope.post(http, "pause")?;
            scope.report(http, output, "paused")
        }
        MirrorCommand::Resume(scope) => promotion::resume(http, scope, output),
        MirrorCommand::Resync { scope, confirm } => losses::resync(http, scope, *confirm, output),
        MirrorCommand::Promote { scope, fencing, dry_run: true, .. } => {
            promotion::preview(http, scope, *fencing, output)
        }
        MirrorCommand::Promote { scope, fencing, no_wait, .. } => {
            promotion::run(http, scope, *fencing, *no_wait, output)
        }
        MirrorCommand::Failover { scope, confirm } => losses::fail_over(http, scope, *confirm, output),
        MirrorCommand::Reverse(arguments) => reverse::run(http, arguments, output),
        MirrorCommand::Attach(arguments) => attach::run(http, arguments, output),
        MirrorCommand::Delete { name, confirm } => {
            let loss = "the topics stay, but `rookery mirror reverse` can no longer copy them back, and they cannot \
                        be attached again";
            confirm.ask_on_terminal([loss], &format!("Delete mirror {name}?"))?;
            http.delete(&MirrorScope::whole(name).path())?;
            output.show(&json!({ "mirror": name, "status": "deleted" }), String::new)
        }
    }
}
