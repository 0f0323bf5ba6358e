//! `rookery support-bundle`: saves the archive that one node collects from the whole cluster
//! (`admin/support_bundle`).
//!
//! The archive is downloaded and checked before a file is created. It is then written under a
//! temporary name with mode 0600, and renamed, so its path never has a partial file.

use super::http::{HttpAddress, Refusal};
use super::output::{self, OutputArgument, Results};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use flate2::read::GzDecoder;
use rookery_api::BundleManifest;
use rookery_base::text::escape;
use serde_json::json;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::NamedTempFile;
use ureq::http::StatusCode;

/// The node waits up to 20 s for the others, and then compresses the archive.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Write an archive with the settings, versions, health, events and metrics of all nodes
#[derive(Args)]
#[command(after_help = "\
The archive has no passwords, keys, tokens or records. It does have names and addresses: of hosts, topics, groups and \
users. One node collects it, also without a controller. The command lists what is missing, such as a node that is \
down, and still succeeds.

  rookery support-bundle                      write rookery-support-TIME.tar.gz in this directory
  rookery support-bundle incident.tar.gz --bootstrap broker-2:9092
  rookery support-bundle - | tar -tz          write to standard output")]
pub struct SupportBundleArguments {
    /// The tar.gz file to create, or - for standard output [default: rookery-support-TIME.tar.gz]
    file: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    address: HttpAddress,
}

/// Runs `rookery support-bundle`.
pub fn run(arguments: &SupportBundleArguments) -> Result<()> {
    let is_stdout = arguments.file.as_deref() == Some(Path::new("-"));
    if is_stdout {
        ensure!(!io::stdout().is_terminal(), "standard output is a terminal: redirect it, or name a file");
    } else if let Some(path) = &arguments.file {
        check_target(path, arguments.replace)?;
    }
    let archive = download(&arguments.address)?;
    let manifest = read_manifest(&archive).context("the node has sent an invalid archive")?;
    let missing = manifest.missing.iter().map(|part| format!("missing {}: {}", part.path, part.reason));
    if is_stdout {
        missing.for_each(output::say);
        let mut stdout = Results::new();
        return Ok(stdout.write_all(&archive).and_then(|()| stdout.flush())?);
    }
    let path = arguments.file.clone().unwrap_or_else(|| format!("{}.tar.gz", manifest.name()).into());
    write(&path, &archive, arguments.replace).with_context(|| format!("cannot write {}", path.display()))?;
    let file = path.to_string_lossy();
    arguments.output.show(&json!({ "file": file, "bytes": archive.len(), "manifest": manifest }), || {
        let size = output::size(i64::try_from(archive.len()).ok());
        let summary =
            format!("wrote {file} ({size}), collected from {}", output::counted(manifest.versions.len(), "node"));
        output::joined([summary].into_iter().chain(missing).map(|line| escape(&line).into_owned()), "\n")
    })
}

/// Fails before the collection if `path` is taken. A rename would also replace a device or a link.
fn check_target(path: &Path, may_replace: bool) -> Result<()> {
    let Ok(existing) = path.symlink_metadata() else { return Ok(()) };
    ensure!(existing.is_file(), "{} exists and is not a regular file", path.display());
    ensure!(may_replace, "{} exists: name another file, or pass --replace", path.display());
    Ok(())
}

fn download(address: &HttpAddress) -> Result<Vec<u8>> {
    address.download("/admin/v1/support-bundle", TIMEOUT).map_err(|error| match error.downcast_ref::<Refusal>() {
        Some(refusal) if refusal.status == StatusCode::NOT_FOUND => anyhow!(
            "the node at {address} runs a release before 0.5.0, which collects no support bundle: select an upgraded \
             node with --bootstrap or --http"
        ),
        _ => error,
    })
}

/// Parses the archive's first file, and reads the rest so that gzip's checksum is verified.
fn read_manifest(archive: &[u8]) -> Result<BundleManifest> {
    let mut archive = tar::Archive::new(GzDecoder::new(archive));
    let first = archive.entries()?.next().context("it is empty")??;
    let manifest = serde_json::from_reader(io::BufReader::new(first))?;
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(manifest)
}

fn write(path: &Path, archive: &[u8], may_replace: bool) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // It is created with mode 0600, and deleted if any step fails.
    let mut file = NamedTempFile::with_prefix_in(".rookery-support-", directory)?;
    file.write_all(archive)?;
    file.as_file().sync_all()?;
    let renamed = if may_replace { file.persist(path) } else { file.persist_noclobber(path) };
    renamed.map(drop).map_err(|failure| failure.error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_appears_during_the_collection_stays_and_nothing_else_is_left() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bundle");
        write(&path, b"first", false).unwrap();
        assert_eq!(write(&path, b"second", false).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read(&path).unwrap(), b"first");
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }
}
