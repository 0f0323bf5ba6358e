//! A disk that cannot sync: for a while, every fsync of a node fails with EIO and syncs nothing. A
//! library preloaded into every node injects the error (`clients/sync.c`), because not every kernel
//! has device-mapper. Evidence that the fault took effect: the library counts the failed calls. The
//! node is not restarted.

use super::{Active, Kind, Need, Target, World, shim};
use anyhow::Result;
use std::path::PathBuf;

struct FailingSyncs {
    file: PathBuf,
    /// The library's count of failed syncs before the fault.
    before: u64,
    detail: String,
}

/// Failing syncs on a leader or on the active controller.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, target| Kind {
        name,
        group: "fsync-error",
        about,
        need: Need::Syncs,
        inject: Box::new(move |world: &mut World, _: &str| {
            let node = world.target(target)?;
            let (file, detail) = (world.syncs.file(node)?, world.role(node));
            let before = shim::count(&file)?;
            world.nodes.mark(node, name);
            // Command 1 makes the syncs fail, and 0 ends that.
            shim::command(&file, 1)?;
            Ok(Box::new(FailingSyncs { file, before, detail }) as Box<dyn Active>)
        }),
    };
    vec![
        of("fsync-error-leader", "every fsync of a leader fails", Target::Leader),
        of("fsync-error-controller", "every fsync of the active controller fails", Target::Controller),
    ]
}

impl Active for FailingSyncs {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        let count = shim::count(&self.file)? - self.before;
        Ok((count > 0).then(|| format!("{count} syncs failed")))
    }

    fn heal(self: Box<Self>, _: &mut World) -> Result<()> {
        shim::command(&self.file, 0)
    }
}
