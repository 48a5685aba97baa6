//! Makes the target's links, rules and files match the record of this agent's networks. Every step
//! is safe to repeat after a crash. Blocking.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Permissions},
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    connections::Limits,
    links::{self, Link, Namespace},
    names::{self, Resolvers},
    record::{Network, Record},
    rules::{self, Rules, Settings},
    tools, transit,
};
use crate::{
    config::addresses::AddressRange,
    state::data_folder::{DataFolder, MAGIC},
};
use swell_sandbox::{
    runtime::{self, ShimStatus},
    shim::PrivateNetwork,
};
use swell_system::checksummed_file;
use swell_values::ids::DeploymentId;
use swell_wire::names::{AddressBook, DeploymentNames};

/// The name of the networks' directory in the agent's data directory.
pub(super) const FOLDER: &str = "networks";
const RECORD_FILE: &str = "record";
const RESOLVERS_FILE: &str = "resolv.conf";
/// Number of addresses that are tried, in case other agents take them at the same moment.
const LINK_TRIES_MAX: usize = 4;

/// The networks of one agent.
pub(super) struct Reconciler {
    pub record: Record,
    pub servers: BTreeSet<IpAddr>,
    /// See [`Rules::unreachable`].
    pub unreachable: BTreeSet<SocketAddr>,
    settings: Settings,
    /// Exists exactly as long as there may be something to clean up.
    folder: PathBuf,
    saved: Record,
    /// The namespaces that this process made. Keeping one open lets it refuse connections after its
    /// program has crashed. A second reference means that its shim is still being started.
    namespaces: BTreeMap<Ipv4Addr, Arc<Namespace>>,
    applied: Option<Applied>,
}

/// The last contents of the table.
struct Applied {
    script: String,
    targets: BTreeSet<IpAddr>,
    /// A random text in the table, which is gone if somebody has flushed or replaced the rules.
    version: String,
}

/// A new network.
pub(super) struct Added {
    pub namespace: Arc<Namespace>,
    pub for_shim: PrivateNetwork,
}

impl Reconciler {
    /// Loads the record that the previous agent left in `folder`.
    pub fn load(folder: PathBuf, settings: Settings) -> Self {
        let record = load_record(&folder);
        Self {
            saved: record.clone(),
            record,
            servers: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            settings,
            folder,
            namespaces: BTreeMap::new(),
            applied: None,
        }
    }

    /// Sets up `network` at a free address. The next [`Self::reconcile`] cleans up after a failure.
    pub fn add(&mut self, mut network: Network, book: &AddressBook) -> io::Result<Added> {
        let namespace = Arc::new(Namespace::create()?);
        fs::create_dir_all(&self.folder)?;
        if self.record.networks.iter().any(|network| self.has_ended(network)) {
            self.remove_ended(&links::list()?);
        }
        if self.record.networks.is_empty() {
            self.record.range = self.settings.policy.private_range;
            self.record.names.clear();
            self.record.salt = fastrand::u64(..);
        }

        let address = self.add_link(&namespace, &network)?;
        network.address = address;
        namespace.connect(&network, self.record.range.at(AddressRange::HOST))?;
        let host_name = Some(network.host_name.clone());
        self.record.networks.push(network);
        self.namespaces.insert(address, Arc::clone(&namespace));
        self.apply(book, &links::list()?)?;

        let files = BTreeMap::from([
            (PathBuf::from("/etc/hosts"), self.hosts_path(address)),
            (PathBuf::from("/etc/resolv.conf"), self.folder.join(RESOLVERS_FILE)),
        ]);
        let for_shim = PrivateNetwork { namespace: namespace.path().into(), files, host_name };
        Ok(Added { namespace, for_shim })
    }

    /// Removes the networks whose commands have ended, and repairs the others. It touches nothing
    /// on a target that has no private network.
    pub fn reconcile(&mut self, book: &AddressBook) -> io::Result<()> {
        if self.record.networks.is_empty() && !self.folder.exists() {
            return Ok(());
        }
        let mut links = links::list()?;
        self.remove_ended(&links);
        links.retain(|link| !self.is_abandoned(link));
        if self.record.networks.is_empty() { self.remove_all() } else { self.apply(book, &links) }
    }

    fn add_link(&self, namespace: &Namespace, network: &Network) -> io::Result<Ipv4Addr> {
        // The kernel remembers where it sent a flow, so a port should lead to the same address
        // after a restart.
        let port = network.ports.keys().next();
        let seed = port.map_or_else(|| fastrand::u32(..), |port| u32::from(*port));
        let candidates = self.record.range.candidates(AddressRange::INSTANCES, seed);

        let mut failure = io::Error::other("all addresses of `policy.private_range` are in use");
        for address in candidates.filter(|address| !links::exists(*address)).take(LINK_TRIES_MAX) {
            match namespace.add_link(address, self.settings.group) {
                Ok(()) => return Ok(address),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn has_ended(&self, network: &Network) -> bool {
        let namespace = self.namespaces.get(&network.address);
        if namespace.is_some_and(|namespace| Arc::strong_count(namespace) > 1) {
            return false;
        }
        let status = runtime::status_now(&network.shim);
        !links::exists(network.address)
            || status.is_ok_and(|status| !matches!(status, ShimStatus::Running(_)))
    }

    fn is_abandoned(&self, link: &Link) -> bool {
        let is_behind = |network: &Network| Some(network.address) == link.instance();
        link.is_in(self.settings.group) && !self.record.networks.iter().any(is_behind)
    }

    fn remove_ended(&mut self, links: &[Link]) {
        for network in std::mem::take(&mut self.record.networks) {
            if self.has_ended(&network) {
                self.namespaces.remove(&network.address);
                fs::remove_file(self.hosts_path(network.address)).ok();
            } else {
                self.record.networks.push(network);
            }
        }

        for link in links.iter().filter(|link| self.is_abandoned(link)) {
            // A closing connection can keep the namespace alive. Otherwise the kernel may be first.
            tools::ip(&format!("link delete {}\n", link.name)).ok();
        }
    }

    fn remove_all(&mut self) -> io::Result<()> {
        self.applied = None;
        undo(&self.record, &self.settings.table, &self.folder)?;
        self.record = Record::default();
        self.saved = Record::default();
        Ok(())
    }

    fn apply(&mut self, book: &AddressBook, links: &[Link]) -> io::Result<()> {
        let mut names = BTreeMap::new();
        for network in &self.record.networks {
            let own = names::of(network, book, &self.settings.policy);
            names.insert(network.deployment.clone(), own);
        }
        self.record.assign_names(&names.values().flat_map(|own| own.keys()).collect());
        let is_router = links::forwards("all");
        self.choose_forwarding(links, is_router)?;
        self.save();

        let resolvers = Resolvers::translate(&text_of("/etc/resolv.conf"), self.record.range);
        let rules = Rules {
            settings: &self.settings,
            record: &self.record,
            book,
            names: &names,
            resolvers: &resolvers,
            links,
            servers: &self.servers,
            unreachable: &self.unreachable,
            limits: Limits::of(links::tracked_connections_max()),
            is_router,
        };
        let script = rules.script();
        self.install(script, &book.targets)?;
        transit::block(&self.record.forwarding)?;

        // Forwarding is safe only now that the rules exist.
        let own = self.record.networks.iter().map(|network| links::name_of(network.address));
        for link in own.chain(self.record.forwarding.iter().cloned()) {
            links::set_forwarding(&link, true)?;
        }
        self.write_files(&names, &resolvers)
    }

    /// The agent never changes the machine's general setting. So if that is on, somebody else wants
    /// a router, such as Docker, and the agent must not drop their packets.
    fn choose_forwarding(&mut self, links: &[Link], is_router: bool) -> io::Result<()> {
        let mut chosen = BTreeSet::new();
        if !is_router {
            let own = self.record.forwarding.iter().filter(|link| links::forwards(link));
            chosen.extend(own.cloned());
            let closed =
                links.iter().filter(|link| link.is_uplink() && !links::forwards(&link.name));
            chosen.extend(closed.map(|link| link.name.clone()));
        }
        transit::unblock(&(&self.record.forwarding - &chosen))?;
        self.record.forwarding = chosen;
        Ok(())
    }

    /// A full disk must not stop the repair of rules, so a failure is only retried later.
    fn save(&mut self) {
        if self.record == self.saved {
            return;
        }
        match checksummed_file::save(&self.folder.join(RECORD_FILE), MAGIC, &self.record) {
            Ok(()) => self.saved = self.record.clone(),
            Err(error) => tracing::error!(%error, "failed to save private networks"),
        }
    }

    /// Loads the rules if they have changed or are gone. The long list of targets is loaded only if
    /// the same is true of it.
    fn install(&mut self, script: String, targets: &BTreeSet<IpAddr>) -> io::Result<()> {
        let table = &self.settings.table;
        let intact = self.applied.as_ref().filter(|applied| has_version(table, &applied.version));
        let has_targets = intact.is_some_and(|applied| applied.targets == *targets);
        if has_targets && intact.is_some_and(|applied| applied.script == script) {
            return Ok(());
        }
        if intact.is_none() && self.applied.is_some() {
            tracing::warn!(%table, "firewall rules were removed, restoring them");
        }

        let version = format!("{:016x}", fastrand::u64(..));
        let stamp = format!("add rule ip {table} version return comment \"{version}\"\n");
        tools::nft(&if has_targets {
            // The first line fails if the table, and with it the list, has just been removed.
            format!("flush chain ip {table} version\n{script}{stamp}")
        } else {
            format!("{script}{stamp}{}", rules::targets_script(table, targets))
        })?;
        self.applied = Some(Applied { script, targets: targets.clone(), version });
        Ok(())
    }

    fn write_files(
        &self,
        names: &BTreeMap<DeploymentId, DeploymentNames>,
        resolvers: &Resolvers,
    ) -> io::Result<()> {
        overwrite(&self.folder.join(RESOLVERS_FILE), &resolvers.file)?;
        let of_target = text_of("/etc/hosts");
        for network in &self.record.networks {
            let Some(names) = names.get(&network.deployment) else { continue };
            let own = (network.address, network.host_name.as_str());
            let text = names::hosts_file(&of_target, names, &self.record, own);
            overwrite(&self.hosts_path(network.address), &text)?;
        }
        Ok(())
    }

    fn hosts_path(&self, address: Ipv4Addr) -> PathBuf {
        self.folder.join(format!("hosts-{address}"))
    }
}

/// Removes the rules that a stopped agent left in `data_dir`, once its instances have ended.
///
/// # Errors
/// When the agent is running, or the kernel refuses.
pub fn remove_private_networks(data_dir: &Path) -> io::Result<()> {
    let folder = data_dir.join(FOLDER);
    if !folder.exists() {
        return Ok(());
    }
    let locked = DataFolder::open(data_dir).map_err(io::Error::other)?;
    undo(&load_record(&folder), &rules::table_name(&locked.tag()), &folder)
}

fn undo(record: &Record, table: &str, folder: &Path) -> io::Result<()> {
    if !links::forwards("all") {
        for link in &record.forwarding {
            links::set_forwarding(link, false)?;
        }
    }
    transit::unblock(&record.forwarding)?;
    tools::nft(&format!("add table ip {table}\ndelete table ip {table}\n"))?;
    fs::remove_dir_all(folder)
}

fn load_record(folder: &Path) -> Record {
    let loaded = checksummed_file::load::<Record>(&folder.join(RECORD_FILE), MAGIC);
    if let Err(error) = &loaded {
        tracing::error!(%error, "failed to load private networks, instances need a restart");
    }
    loaded.ok().flatten().unwrap_or_default()
}

fn has_version(table: &str, version: &str) -> bool {
    let listed = tools::run("nft", &["--terse", "list", "chain", "ip", table, "version"], "");
    listed.is_ok_and(|chain| chain.contains(version))
}

fn text_of(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// Changes a file in place, because instances have it mounted. Blank lines cover the rest of the
/// old text, so that a reader sees neither an empty file nor a partial line.
fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let old = text_of(path);
    if old == text && path.exists() {
        return Ok(());
    }
    let padding = "\n".repeat(old.len().saturating_sub(text.len()));
    let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.set_permissions(Permissions::from_mode(0o644))?;
    file.write_all(format!("{text}{padding}").as_bytes())?;
    file.set_len(text.len() as u64)
}
