//! The domains, maintenance pages and callable services of the cluster, and the part of them that
//! one gateway gets.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    change::Change,
    domain::{CallableService, Domain, InternalSites, Maintenance, Sites},
    tables::{Key, ReadTables, Record as _, Scan, Table, TablesError},
};
use swell_rules::network::service_names::is_retired;
use swell_values::service::ServedServices;

use crate::target_addresses::TargetAddresses;

#[derive(Debug, Default)]
pub(super) struct AllSites {
    domains: BTreeMap<Key, Domain>,
    maintenance: BTreeMap<Key, Maintenance>,
    callable: BTreeMap<Key, CallableService>,
    targets: TargetAddresses,
    /// The log index of the last change, or at which the records were read.
    pub changed_at: u64,
}

impl AllSites {
    pub fn from_tables<T: ReadTables>(tables: &T, applied: u64) -> Result<Self, TablesError> {
        let mut all = Self { changed_at: applied, ..Self::default() };
        tables.for_each(Scan::all(), |domain: Domain| {
            all.domains.insert(domain.key(), domain);
        })?;
        tables.for_each(Scan::all(), |page: Maintenance| {
            all.maintenance.insert(page.key(), page);
        })?;
        tables.for_each(Scan::all(), |callable: CallableService| {
            all.callable.insert(callable.key(), callable);
        })?;
        all.targets = TargetAddresses::from_tables(tables)?;
        Ok(all)
    }

    pub fn update(&mut self, change: &Change, index: u64) {
        let has_other_targets = self.targets.update(change);
        match change {
            Change::Domain(domain) => {
                drop(self.domains.insert(domain.key(), Domain::clone(domain)))
            }
            Change::Maintenance(page) => {
                drop(self.maintenance.insert(page.key(), Maintenance::clone(page)))
            }
            Change::Removed(Table::Domains, key) => drop(self.domains.remove(key)),
            Change::Removed(Table::Maintenance, key) => drop(self.maintenance.remove(key)),
            Change::CallableService(callable) => {
                drop(self.callable.insert(callable.key(), CallableService::clone(callable)))
            }
            Change::Removed(Table::CallableServices, key) => drop(self.callable.remove(key)),
            _ if has_other_targets && !self.callable.is_empty() => {}
            _ => return,
        }
        self.changed_at = index;
    }

    /// The sites of the gateway `name`. The domains that it kept through a restore take precedence,
    /// and `inherited` fills the gaps in its internal ports.
    pub fn of_gateway(
        &self,
        name: &str,
        serves: &ServedServices,
        inherited: &InternalSites,
    ) -> Sites {
        let mut sites = Sites::default();
        let added = self.domains.values().filter(|domain| !domain.is_kept());
        let kept = self.domains.values().filter(|domain| domain.kept_by.contains(name));
        for Domain { site, .. } in added.chain(kept) {
            sites.domains.insert(site.name.clone(), site.target.clone());
        }

        for page in self.maintenance.values() {
            if page.kept_by.is_empty() || page.kept_by.contains(name) {
                sites.maintenance.insert(page.deployment.clone(), page.message.clone());
            }
        }
        for callable in self.callable.values().filter(|one| !is_retired(one)) {
            sites.internal.services.insert(callable.service.clone(), callable.offset);
            if callable.exposure.callers.is_empty() {
                sites.internal.without_outside_callers.insert(callable.service.clone());
            }
        }

        let mut taken: BTreeSet<u16> = sites.internal.services.values().copied().collect();
        for (service, offset) in &inherited.services {
            if taken.insert(*offset) {
                sites.internal.services.entry(service.clone()).or_insert(*offset);
            }
        }

        sites.limit_to(serves);
        if !sites.internal.is_empty() {
            sites.internal.targets = self.targets.all();
            if !inherited.is_empty() {
                sites.internal.targets.extend(&inherited.targets);
            }
        }
        sites
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swell_records::domain::{DomainTarget, Site};
    use swell_values::testing::name;

    use super::*;

    #[test]
    fn gateway_gets_neither_the_claims_of_others_nor_other_environments() {
        let mut all = AllSites::default();
        for (service, keeper) in [("shop/production/web", None), ("blog/dev/web", Some("rogue"))] {
            let site =
                Site { name: name("shop.test"), target: DomainTarget::Service(name(service)) };
            let kept_by = keeper.into_iter().map(str::to_owned).collect();
            let domain =
                Domain { site, kept_by, owns_certificate: false, generation: 1, revision: 1 };
            all.update(&Change::Domain(Arc::new(domain)), 1);
        }

        let targets = |gateway: &str, serves: ServedServices| -> Vec<String> {
            all.of_gateway(gateway, &serves, &InternalSites::default())
                .domains
                .values()
                .map(ToString::to_string)
                .collect()
        };
        assert_eq!(targets("edge", ServedServices::All), ["shop/production/web"]);
        assert_eq!(targets("rogue", ServedServices::All), ["blog/dev/web"]);
        assert!(targets("edge", ServedServices::Environments([name("dev")].into())).is_empty());
    }
}
