//! Shifts the wall clock that one node sees, with the preloaded library of the fault tests.

use super::Cluster;
use std::fs::File;
use std::io::Write;
use std::process::Command;

impl Cluster {
    /// Makes `command`, which launches node `i`, follow [`Cluster::set_clock`].
    pub fn with_clock(&self, i: usize, days_ahead: i64, mut command: Command) -> Command {
        let shim = self.log(i).with_extension("so");
        if !shim.exists() {
            let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/faults/clients/clock.c");
            assert!(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&shim).status().unwrap().success());
        }
        self.set_clock(i, days_ahead);
        command.env("LD_PRELOAD", shim).env("FAULTS_CLOCK", self.log(i).with_extension("clock"));
        command
    }

    pub fn set_clock(&self, i: usize, days_ahead: i64) {
        // The process maps the file, so it must not shrink.
        let file = File::options().create(true).write(true).truncate(false).open(self.log(i).with_extension("clock"));
        file.unwrap().write_all(&[days_ahead * 86_400_000_000_000, 0].map(i64::to_ne_bytes).concat()).unwrap();
    }
}
