//! The entry point of the `rookery` command. The commands are in the crate `rookery-cli`.

use crate::server::{Launch, Node, data_runtime};
use rookery_cli::{NodeRunner, NodeStart, execute};
use std::process::ExitCode;
use tokio::runtime::Runtime;

/// Runs the command in the arguments of this process.
pub fn run() -> ExitCode {
    ExitCode::from(execute(&Server))
}

/// Like [`run`], and ends the process in a way that is safe while storage threads still run.
pub fn run_and_exit() -> ! {
    rookery_storage::exit_process(execute(&Server))
}

struct Server;

impl NodeRunner for Server {
    fn data_runtime(&self) -> std::io::Result<Runtime> {
        data_runtime::build()
    }

    fn run(&self, runtime: &Runtime, start: NodeStart) -> anyhow::Result<()> {
        let NodeStart { config, security, control, prometheus, stop, on_bound, ephemeral } = start;
        let launch = Launch { on_bound, ephemeral };
        Ok(runtime.block_on(Node::run_with(config, security, control, prometheus, stop, launch))?)
    }
}
