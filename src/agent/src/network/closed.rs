//! A network that leads nowhere, for a command that nobody may reach. Blocking.

use std::{io, net::IpAddr, path::PathBuf};

use super::{links::Namespace, tools};

/// A namespace with nothing but loopback. It ends with this value and its last process.
pub(crate) struct ClosedNetwork(Namespace);

impl ClosedNetwork {
    /// Creates one whose loopback also has the target's `address`, which programs may bind.
    pub fn create(address: IpAddr) -> io::Result<Self> {
        let namespace = Namespace::without_rules()?;
        let mut script = "link set lo up\n".to_owned();
        if !address.is_loopback() && !address.is_unspecified() {
            script += &format!("address add {address} dev lo\n");
        }
        namespace.enter(|| tools::ip(&script))?;
        Ok(Self(namespace))
    }

    /// A path by which other processes can open the namespace, as long as this value exists.
    pub fn path(&self) -> PathBuf {
        self.0.path().into()
    }

    /// Runs `work` on a thread inside the network.
    pub fn enter(&self, work: impl FnOnce() -> io::Result<()> + Send) -> io::Result<()> {
        self.0.enter(work)
    }
}
