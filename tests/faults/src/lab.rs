//! Network namespaces: one per node, two for clients and one for this process. Each has one link to
//! a bridge in a separate namespace.
//!
//! In: which endpoints to cut off from which. Out: programs started in a namespace, and the number
//! of packets a cut has dropped. The host's network is not modified, because namespaces have their
//! own addresses, ports and rules. Names start with `rkf-PID-`, and the next lab removes a lab
//! whose process is gone.
//!
//! A lab is this set of namespaces. A packet pump is a process that a fault puts into a link to
//! delay its packets.

use anyhow::{Context, Result, bail};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// An endpoint linked to the bridge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    Node(i32),
    /// One of the two client namespaces, 1 or 2.
    Clients(u8),
    /// This process, which starts, watches and probes the nodes.
    Observer,
}

impl Port {
    /// All endpoints of a lab with this number of nodes.
    pub fn all(nodes: i32) -> Vec<Port> {
        (1..=nodes).map(Port::Node).chain([Port::Clients(1), Port::Clients(2), Port::Observer]).collect()
    }

    pub fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, self.host())
    }

    fn host(self) -> u8 {
        match self {
            Port::Node(id) => u8::try_from(id).unwrap_or(u8::MAX),
            Port::Clients(number) => 100 + number,
            Port::Observer => 200,
        }
    }

    /// The names of the veth pair that a packet pump adds: its ends at the pump and at the bridge.
    pub fn pump_interfaces(self) -> (String, String) {
        (format!("{}i", self.interface()), format!("{}o", self.interface()))
    }

    /// The name of the endpoint's interface at the bridge.
    pub fn interface(self) -> String {
        match self {
            Port::Node(id) => format!("n{id}"),
            Port::Clients(number) => format!("c{number}"),
            Port::Observer => "o".to_owned(),
        }
    }
}

impl std::fmt::Display for Port {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Port::Node(id) => write!(f, "node {id}"),
            Port::Clients(number) => write!(f, "clients {number}"),
            Port::Observer => write!(f, "observer"),
        }
    }
}

/// A rule that drops packets between two endpoints.
#[derive(Debug, Clone)]
pub struct Loss {
    pub from: Vec<Port>,
    pub to: Vec<Port>,
    /// The share of packets to drop; 100 is a cut.
    pub percent: u8,
}

/// The namespaces of one test. Dropping it removes them.
pub struct Lab {
    prefix: String,
    ports: Vec<Port>,
}

impl Lab {
    /// Creates the namespaces and links, and moves this thread into the observer's namespace.
    /// Threads that it starts inherit the namespace.
    pub fn create(nodes: i32) -> Result<Lab> {
        if !rustix::process::geteuid().is_root() {
            bail!("needs root, for network namespaces: run it as root, or with sudo");
        }
        for (tool, package) in [("ip", "iproute2"), ("nft", "nftables"), ("nsenter", "util-linux")] {
            if Command::new(tool).arg("-V").output().is_err() {
                bail!("needs the command {tool}: install the package {package} (scripts/setup clients faults)");
            }
        }
        sweep()?;
        let lab = Lab { prefix: format!("rkf-{}", std::process::id()), ports: Port::all(nodes) };
        let bridge = lab.bridge();
        ip(&["netns", "add", &bridge])?;
        ip(&["-n", &bridge, "link", "add", "br0", "type", "bridge"])?;
        ip(&["-n", &bridge, "link", "set", "br0", "up"])?;
        for port in &lab.ports {
            let (namespace, cable) = (lab.namespace(*port), port.interface());
            ip(&["netns", "add", &namespace])?;
            ip(&["-n", &bridge, "link", "add", &cable, "type", "veth", "peer", "name", "eth0", "netns", &namespace])?;
            ip(&["-n", &bridge, "link", "set", &cable, "master", "br0", "up"])?;
            ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
            ip(&["-n", &namespace, "address", "add", &format!("{}/24", port.address()), "dev", "eth0"])?;
            ip(&["-n", &namespace, "link", "set", "eth0", "up"])?;
        }
        lab.enter(Port::Observer)?;
        Ok(lab)
    }

    /// Moves this thread into the namespace of `port`.
    fn enter(&self, port: Port) -> Result<()> {
        let path = format!("/run/netns/{}", self.namespace(port));
        let namespace = File::open(&path).with_context(|| format!("cannot open {path}"))?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .with_context(|| format!("cannot enter {path}"))
    }

    /// Runs `work` in the namespace of `port`, where no cut separates the observer from the
    /// processes in it.
    pub fn visit<T>(&self, port: Port, work: impl FnOnce() -> T) -> Result<T> {
        self.enter(port)?;
        let done = work();
        self.enter(Port::Observer)?;
        Ok(done)
    }

    /// The namespace of the bridge, where every packet passes.
    pub fn bridge(&self) -> String {
        format!("{}-bridge", self.prefix)
    }

    fn namespace(&self, port: Port) -> String {
        format!("{}-{}", self.prefix, port.interface())
    }

    /// A command that will run in the namespace of `port`.
    pub fn command(&self, port: Port, program: impl AsRef<std::ffi::OsStr>) -> Command {
        within(&self.namespace(port), program)
    }

    /// A command that will run in the bridge's namespace.
    pub fn command_at_bridge(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        within(&self.bridge(), program)
    }

    /// Drops these packets until [`Lab::restore`].
    pub fn cut(&self, name: &str, drops: &[Loss]) -> Result<()> {
        let mut rules = String::new();
        for drop in drops {
            let set = |ports: &[Port]| {
                // Also match the interface that a packet pump adds.
                let ends = ports.iter().flat_map(|p| [p.interface(), p.pump_interfaces().1]);
                let names: Vec<String> = ends.map(|name| format!("\"{name}\"")).collect();
                format!("{{ {} }}", names.join(", "))
            };
            let chance =
                if drop.percent < 100 { format!("numgen random mod 100 < {} ", drop.percent) } else { String::new() };
            rules.push_str(&format!("  iifname {} oifname {} {chance}counter drop\n", set(&drop.from), set(&drop.to)));
        }
        let script = format!(
            "table bridge {name} {{\n chain forward {{\n  type filter hook forward priority 0; policy accept;\n{rules} }}\n}}\n"
        );
        let mut nft = self.command_at_bridge("nft").args(["-f", "-"]).stdin(Stdio::piped()).spawn()?;
        if let Some(mut input) = nft.stdin.take() {
            input.write_all(script.as_bytes())?;
        }
        if !nft.wait()?.success() {
            bail!("nft refused the rules of {name}:\n{script}");
        }
        Ok(())
    }

    /// How many packets the rules of that name have dropped so far.
    pub fn dropped(&self, name: &str) -> Result<u64> {
        let out = self.command_at_bridge("nft").args(["-j", "list", "table", "bridge", name]).output()?;
        let listed: serde_json::Value = serde_json::from_slice(&out.stdout).context("nft -j list")?;
        let rules = listed["nftables"].as_array().into_iter().flatten();
        let expressions = rules.flat_map(|r| r["rule"]["expr"].as_array().into_iter().flatten());
        Ok(expressions.filter_map(|e| e["counter"]["packets"].as_u64()).sum())
    }

    /// Removes the rules of that name.
    pub fn restore(&self, name: &str) -> Result<()> {
        let done = self.command_at_bridge("nft").args(["delete", "table", "bridge", name]).status()?;
        if !done.success() {
            bail!("nft did not delete the rules of {name}");
        }
        Ok(())
    }
}

/// Enters only the network namespace. `ip netns exec` would also give the program its own mounts,
/// which would outlive ours.
fn within(namespace: &str, program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{namespace}")).arg("--").arg(program);
    command
}

impl Drop for Lab {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.prefix) {
            eprintln!("faults: cannot remove the namespaces {}-*: {error:#}", self.prefix);
        }
    }
}

/// Waits for an exclusive lock on a directory, which lasts until the result is dropped.
pub fn lock(directory: &Path) -> Result<File> {
    let file = File::open(directory)?;
    rustix::fs::flock(&file, rustix::fs::FlockOperation::LockExclusive)?;
    Ok(file)
}

/// Removes the labs of harness processes that have exited.
fn sweep() -> Result<()> {
    // Of two concurrent sweeps, the slower could detach a loop device that is already in use again.
    std::fs::create_dir_all("/run/lock/rookery-faults")?;
    let _lock = lock(Path::new("/run/lock/rookery-faults"))?;
    let mut dead: Vec<String> = Vec::new();
    for name in namespaces()? {
        let mut parts = name.splitn(3, '-');
        if let (Some("rkf"), Some(pid), Some(_)) = (parts.next(), parts.next(), parts.next())
            && is_gone(pid)
        {
            dead.push(format!("rkf-{pid}"));
        }
    }
    dead.sort();
    dead.dedup();
    dead.iter().try_for_each(|prefix| remove(prefix))?;
    // The processes that used the disks and cgroups are now killed.
    crate::disks::sweep()?;
    crate::faults::sweep_throttles()
}

/// Whether the process with this pid, taken from a resource's name, has exited.
pub fn is_gone(pid: &str) -> bool {
    pid.bytes().all(|b| b.is_ascii_digit()) && !Path::new(&format!("/proc/{pid}")).exists()
}

fn namespaces() -> Result<Vec<String>> {
    let out = Command::new("ip").args(["netns", "list"]).output()?;
    let text = String::from_utf8_lossy(&out.stdout);
    Ok(text.lines().filter_map(|l| l.split_whitespace().next()).map(str::to_owned).collect())
}

/// Kills the processes in the namespaces, and then deletes the namespaces.
fn remove(prefix: &str) -> Result<()> {
    for name in namespaces()?.iter().filter(|n| n.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('-'))) {
        let pids = Command::new("ip").args(["netns", "pids", name]).output()?;
        for pid in String::from_utf8_lossy(&pids.stdout).split_whitespace() {
            if let Some(pid) = pid.parse().ok().filter(|p| *p != std::process::id().cast_signed())
                && let Some(pid) = rustix::process::Pid::from_raw(pid)
            {
                // The process may have exited just now.
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
        ip(&["netns", "delete", name])?;
    }
    Ok(())
}

fn ip(arguments: &[&str]) -> Result<()> {
    let out = Command::new("ip").args(arguments).output().context("cannot run ip")?;
    if !out.status.success() {
        bail!("ip {}: {}", arguments.join(" "), String::from_utf8_lossy(&out.stderr).trim());
    }
    Ok(())
}

/// A flag that SIGINT and SIGTERM set to stop the test.
#[derive(Clone, Default)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    /// Fails once the flag is set.
    pub fn check(&self) -> Result<()> {
        if self.0.load(Ordering::Relaxed) {
            bail!("interrupted");
        }
        Ok(())
    }

    /// Sleeps, but fails early if the flag is set.
    pub fn sleep(&self, time: std::time::Duration) -> Result<()> {
        let end = std::time::Instant::now() + time;
        loop {
            self.check()?;
            let left = end.saturating_duration_since(std::time::Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            std::thread::sleep(left.min(std::time::Duration::from_millis(200)));
        }
    }
}

/// Runs `work` on its own thread. SIGINT and SIGTERM only set its stop flag, so that it cleans up.
pub fn run_interruptible(work: impl FnOnce(Stop) -> Result<ExitCode> + Send + 'static) -> Result<ExitCode> {
    let stop = Stop::default();
    let stop_requested = stop.clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async move {
        let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
        let mut interrupt = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
        let mut work = tokio::task::spawn_blocking(move || work(stop));
        loop {
            tokio::select! {
                done = &mut work => return done?,
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            eprintln!("faults: interrupted, cleaning up");
            stop_requested.0.store(true, Ordering::Relaxed);
        }
    })
}
