//! The `rookery` binary. It connects the commands of `rookery-cli` to the node of `server`.

use rookery::server::{Launch, Node, data_runtime};
use rookery_cli::{NodeRunner, NodeStart, execute};
use tokio::runtime::Runtime;

fn main() {
    // Unlike a return from `main`, this is safe while storage threads still run.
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
        Ok(runtime.block_on(Node::run(config, security, control, prometheus, stop, launch))?)
    }
}
