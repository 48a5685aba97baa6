//! Allocates the user ids under which the services of each deployment run. Blocking.
//!
//! All agents on a machine share one directory of claims. A claim is a symlink that is named after
//! the id and points to the agent's directory for the deployment. Only one agent can succeed in
//! creating the symlink, so no lock is needed. A file `ID.data` next to the claim marks an id that
//! may own data.

use std::{
    fs::{self, File},
    io,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::{Path, PathBuf},
};

use nix::unistd::{Group, User};

use crate::config::policy::IdRange;
use swell_values::digest::Digest;

/// Number of ids that are tried before the range counts as exhausted.
const TRIES_MAX: usize = 65_536;

/// The directory of claims, and the range from which this agent takes new ids.
#[derive(Debug, Clone)]
pub(crate) struct IdClaims {
    pub folder: PathBuf,
    pub range: IdRange,
}

impl IdClaims {
    /// Returns the id of the deployment in the directory `owner`, and claims one if it has none.
    /// With `has_data`, the id is never given to another deployment.
    pub fn claim(&self, owner: &Path, has_data: bool) -> io::Result<u32> {
        let id = self.find(owner)?.map_or_else(|| self.claim_free(owner), Ok)?;
        // A claim without data need not survive a power loss, because nothing else with that id
        // does.
        if has_data {
            File::create(self.data_mark(id))?;
            File::open(&self.folder)?.sync_all()?;
        }
        Ok(id)
    }

    /// Releases the id of a deployment that no longer runs anything, unless the id may own data.
    pub fn release(&self, owner: &Path) -> io::Result<()> {
        match self.find(owner)? {
            Some(id) if !self.data_mark(id).try_exists()? => {
                fs::remove_file(self.folder.join(id.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// Gives `id` to `owner`, if `owner` has no id yet and the present holder `is_gone`.
    pub fn take_over(
        &self,
        id: u32,
        owner: &Path,
        is_gone: impl Fn(&Path) -> bool,
    ) -> io::Result<()> {
        let claim = self.folder.join(id.to_string());
        if !fs::read_link(&claim).is_ok_and(|holder| is_gone(&holder))
            || self.find(owner)?.is_some()
        {
            return Ok(());
        }

        // The new link is made where `find` does not see it, in case the agent crashes.
        let aside = self.folder.join("new");
        let link = aside.join(id.to_string());
        fs::create_dir_all(&aside)?;
        fs::remove_file(&link).ok();
        symlink(owner, &link)?;
        fs::rename(&link, &claim)?;
        fs::remove_dir(&aside).ok();
        Ok(())
    }

    /// Whether `owner` has an id that may own data.
    pub fn has_data(&self, owner: &Path) -> bool {
        self.find(owner).ok().flatten().is_some_and(|id| self.data_mark(id).exists())
    }

    fn data_mark(&self, id: u32) -> PathBuf {
        self.folder.join(format!("{id}.data"))
    }

    fn find(&self, owner: &Path) -> io::Result<Option<u32>> {
        let claims = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            claims => claims?,
        };
        let own = claims
            .flatten()
            .find(|claim| fs::read_link(claim.path()).is_ok_and(|target| target == owner));
        Ok(own.and_then(|claim| claim.file_name().to_str()?.parse().ok()))
    }

    fn claim_free(&self, owner: &Path) -> io::Result<u32> {
        fs::create_dir_all(&self.folder)?;
        let IdRange { first, last } = self.range;
        // Derive the id from a hash of the path, so that data restored on an identically configured
        // machine gets the same owner.
        let hash = u32::from_str_radix(&Digest::of(owner.as_os_str().as_bytes()).hex()[..8], 16)
            .map_err(io::Error::other)?;
        let preferred = first + hash % (last - first + 1);
        for id in (preferred..=last).chain(first..preferred).take(TRIES_MAX) {
            // Some name services answer an unknown id with an error.
            if matches!(User::from_uid(id.into()), Ok(Some(_)))
                || matches!(Group::from_gid(id.into()), Ok(Some(_)))
            {
                continue;
            }
            match symlink(owner, self.folder.join(id.to_string())) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                claimed => return claimed.map(|()| id),
            }
        }
        Err(io::Error::other(format!("no id from {first} to {last} is free")))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn racing_agents_get_ids_that_differ_and_stay() {
        let folder = tempfile::tempdir().unwrap();
        let claims = IdClaims {
            folder: folder.path().join("ids"),
            range: IdRange { first: 700_000, last: 700_015 },
        };
        let claim = |agent: u32| claims.claim(Path::new(&format!("/agent-{agent}/shop")), false);
        let ids: Vec<u32> = std::thread::scope(|scope| {
            let racing: Vec<_> =
                (0..16).map(|agent| scope.spawn(move || claim(agent).unwrap())).collect();
            racing.into_iter().map(|agent| agent.join().unwrap()).collect()
        });
        assert_eq!(BTreeSet::from_iter(&ids).len(), 16);
        assert_eq!(claim(7).unwrap(), ids[7]);
        assert_eq!(claim(16).unwrap_err().to_string(), "no id from 700000 to 700015 is free");
    }

    #[test]
    fn id_of_a_user_or_with_data_is_not_given_out() {
        let folder = tempfile::tempdir().unwrap();
        let only = |id| IdClaims {
            folder: folder.path().to_owned(),
            range: IdRange { first: id, last: id },
        };
        let claims = only(700_000);
        let shop = Path::new("/shop");
        let blog = Path::new("/blog");
        assert!(only(65_534).claim(shop, false).is_err(), "it is nobody's");

        claims.claim(shop, false).unwrap();
        claims.release(shop).unwrap();
        claims.claim(blog, true).unwrap();
        claims.release(blog).unwrap();
        assert!(claims.claim(shop, false).is_err());
        assert_eq!(
            only(800_000).claim(blog, false).unwrap(),
            700_000,
            "it stays when the range changes"
        );
    }
}
