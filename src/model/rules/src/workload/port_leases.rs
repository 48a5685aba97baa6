//! Leases ports to the services on targets. Each `auto` port gets a pair of numbers, so that a new
//! instance can start beside the old one. Leases are computed for all targets of a chunk at once.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_pipeline_file::Port;
use swell_records::{
    fleet::{
        PortLeases, PortRange, Target, TargetAttributes,
        chunk::{TargetChunk, chunk_of, chunks_of},
        chunk_values::ChunkValues,
        lease_key,
    },
    rejection::{Rejection, RuleError},
    release::Release,
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};
use swell_values::ids::{DeploymentId, EnvironmentName, PortName, ServiceName};

/// On each of `targets`, leases a pair for every `auto` port of `release` that has none yet. The
/// pair is the lowest free one in the target's range. Targets that cannot run the release get no
/// leases (see [`without_ports`]).
pub(crate) fn lease<T: Tables>(
    tables: &mut T,
    targets: &RoaringBitmap,
    environment: &EnvironmentName,
    release: &Release,
) -> Result<(), TablesError> {
    for (chunk, wanted) in chunks_of(targets) {
        Places::new(chunk, wanted).lease(tables, environment, release)?;
    }
    Ok(())
}

/// The targets for which [`lease_uncordoned`] leased nothing. No target is in both sets.
#[derive(Default)]
pub(crate) struct Unleased {
    pub cordoned: RoaringBitmap,
    pub without_ports: RoaringBitmap,
}

/// Like [`lease`], but skips cordoned targets. Cordons and port ranges are in the same record,
/// which is read only once.
pub(crate) fn lease_uncordoned<T: Tables>(
    tables: &mut T,
    targets: &RoaringBitmap,
    environment: &EnvironmentName,
    release: &Release,
) -> Result<Unleased, TablesError> {
    let mut unleased = Unleased::default();
    for (chunk, wanted) in chunks_of(targets) {
        let attributes: Option<TargetAttributes> = tables.get(&key(chunk))?;
        let (cordoned, ranges) = attributes
            .map(|attributes| (attributes.cordoned, attributes.port_ranges))
            .unwrap_or_default();
        unleased.cordoned |= (wanted & cordoned).bitmap(chunk);
        let mut places = Places { ranges: Some(ranges), ..Places::new(chunk, wanted - cordoned) };
        unleased.without_ports |= places.lease(tables, environment, release)?;
    }
    Ok(unleased)
}

/// Leases the ports of all `releases` on `targets`. Rejects the first release that one of the
/// targets cannot run. Reads the leases of each chunk once.
pub(crate) fn lease_all<T: Tables>(
    tables: &mut T,
    targets: &RoaringBitmap,
    releases: &[(EnvironmentName, Release)],
) -> Result<(), RuleError> {
    for (chunk, wanted) in chunks_of(targets) {
        let mut places = Places::new(chunk, wanted);
        for (environment, release) in releases {
            let without = places.lease(tables, environment, release)?;
            refuse(tables, &without, release)?;
        }
    }
    Ok(())
}

/// The `targets` that cannot run `release`. Either their port range is used up, or it contains a
/// fixed port of the release, which might be leased to another service.
pub fn without_ports<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
    environment: &EnvironmentName,
    release: &Release,
) -> Result<RoaringBitmap, TablesError> {
    let mut without = RoaringBitmap::new();
    for (chunk, wanted) in chunks_of(targets) {
        without |= ChunkLeases::of(tables, &mut Places::new(chunk, wanted), environment, release)?
            .without
            .bitmap(chunk);
    }
    Ok(without)
}

/// Rejects `release` unless `without` is empty. The rejection explains why the first target of
/// `without` cannot run the release.
pub(crate) fn refuse<T: ReadTables>(
    tables: &T,
    without: &RoaringBitmap,
    release: &Release,
) -> Result<(), RuleError> {
    let Some(index) = without.min() else { return Ok(()) };
    let Some(target) = tables.get::<Target>(&key(index))? else { return Ok(()) };
    let PortRange { first, last } = target.info.ports;
    let target = target.info.name;
    let fixed = fixed_ports(release).into_iter().find(|(.., it)| (first..=last).contains(it));

    Err(match fixed {
        Some((service, port, number)) => {
            Rejection::FixedPortInRange { service, port, number, target, first, last }
        }
        None => Rejection::NoFreePorts { target, first, last },
    }
    .into())
}

/// Moves the leases of a target into its new port range. Running instances keep their ports, and
/// later instances use the new ones. A lease that does not fit into the range is freed.
pub(crate) fn follow_range<T: Tables>(
    tables: &mut T,
    target: u32,
    range: PortRange,
) -> Result<(), TablesError> {
    let chunk = chunk_of(target);
    let only = TargetChunk::of(&[target].into(), chunk);
    let mut taken = Taken::default();
    let mut outside = Vec::new();
    for leases in tables.scan::<PortLeases>(&Scan::prefix(key(chunk)), SCAN_RECORDS_MAX)? {
        match leases.pair(target) {
            Some([first, second]) if range.first <= first && second <= range.last => {
                taken.add(first, only)
            }
            Some(_) => outside.push(leases),
            None => {}
        }
    }

    for mut leases in outside {
        let free = first_ports(range).find(|first| taken.around(*first).is_empty());
        if let Some(first) = free {
            taken.add(first, only);
        }
        leases.first_ports.set(only, free);
        put_or_delete(tables, &leases)?;
    }
    Ok(())
}

/// Frees the pair that `targets` lease for a port of a service.
pub(crate) fn free<T: Tables>(
    tables: &mut T,
    targets: &RoaringBitmap,
    deployment: &DeploymentId,
    (service, port): &(ServiceName, PortName),
) -> Result<(), TablesError> {
    for (chunk, targets) in chunks_of(targets) {
        if let Some(leases) =
            tables.get::<PortLeases>(&lease_key(chunk, deployment, service, port))?
        {
            take_from(tables, leases, targets)?;
        }
    }
    Ok(())
}

/// Frees all pairs that `targets` lease for `deployment`.
pub(crate) fn free_all<T: Tables>(
    tables: &mut T,
    targets: &RoaringBitmap,
    deployment: &DeploymentId,
) -> Result<(), TablesError> {
    for (chunk, targets) in chunks_of(targets) {
        for leases in tables.scan::<PortLeases>(
            &Scan::prefix(key(chunk).then_deployment(deployment)),
            SCAN_RECORDS_MAX,
        )? {
            take_from(tables, leases, targets)?;
        }
    }
    Ok(())
}

/// Frees all pairs that `target` leases for deployments that are not in `kept`.
pub(crate) fn free_except<T: Tables>(
    tables: &mut T,
    target: u32,
    kept: &BTreeSet<DeploymentId>,
) -> Result<(), TablesError> {
    let chunk = chunk_of(target);
    let only = TargetChunk::of(&[target].into(), chunk);
    for leases in tables.scan::<PortLeases>(&Scan::prefix(key(chunk)), SCAN_RECORDS_MAX)? {
        if !kept.contains(&leases.deployment_id()) {
            take_from(tables, leases, only)?;
        }
    }
    Ok(())
}

/// Frees the pairs of `targets` in `leases`. Writes nothing if they have none, since a write wakes
/// the rollouts of the chunk.
fn take_from<T: Tables>(
    tables: &mut T,
    mut leases: PortLeases,
    targets: TargetChunk,
) -> Result<(), TablesError> {
    if (leases.first_ports.targets() & targets).is_empty() {
        return Ok(());
    }
    leases.first_ports.set(targets, None);
    put_or_delete(tables, &leases)
}

fn put_or_delete<T: Tables>(tables: &mut T, leases: &PortLeases) -> Result<(), TablesError> {
    if leases.first_ports.is_empty() {
        tables.delete::<PortLeases>(&leases.key())
    } else {
        tables.put(leases)
    }
}

/// The first port of each pair in `range`.
fn first_ports(range: PortRange) -> impl Iterator<Item = u16> {
    (0..range.pairs()).map(move |pair| range.first + 2 * pair)
}

fn ports(release: &Release) -> impl Iterator<Item = (&ServiceName, &PortName, Port)> {
    let services = release.file.service.iter();
    services.flat_map(|(service, settings)| {
        settings.ports.iter().map(move |(port, kind)| (service, port, settings.host_port(*kind)))
    })
}

/// The ports of `release` that need a certain number on the target.
fn fixed_ports(release: &Release) -> Vec<(ServiceName, PortName, u16)> {
    let mut all = Vec::new();
    for (service, settings) in &release.file.service {
        all.extend(settings.fixed_ports().map(|(port, it)| (service.clone(), port.clone(), it)));
        let Ok(key) = "publish".parse::<PortName>() else { continue };
        all.extend(settings.publish.iter().map(|port| (service.clone(), key.clone(), port.outer)));
    }
    all
}

/// The ports of `release` that need a lease.
pub fn auto_ports(release: &Release) -> BTreeSet<(ServiceName, PortName)> {
    let auto = ports(release).filter(|(_, _, kind)| *kind == Port::Auto);
    auto.map(|(service, port, _)| (service.clone(), port.clone())).collect()
}

/// The port ranges and existing leases of the targets of one chunk. Each is read when it is first
/// needed, and then reused for further releases.
struct Places {
    chunk: u32,
    /// The targets that need leases.
    wanted: TargetChunk,
    ranges: Option<ChunkValues<PortRange>>,
    taken: Option<Taken>,
}

impl Places {
    fn new(chunk: u32, wanted: TargetChunk) -> Self {
        Self { chunk, wanted, ranges: None, taken: None }
    }

    /// Leases the ports of `release` on the wanted targets, and returns the targets that cannot run
    /// the release.
    fn lease<T: Tables>(
        &mut self,
        tables: &mut T,
        environment: &EnvironmentName,
        release: &Release,
    ) -> Result<RoaringBitmap, TablesError> {
        let leased = ChunkLeases::of(tables, self, environment, release)?;
        leased.changed.iter().try_for_each(|leases| tables.put(leases))?;
        Ok(leased.without.bitmap(self.chunk))
    }

    /// The port range of each target.
    fn ranges<T: ReadTables>(
        &mut self,
        tables: &T,
    ) -> Result<&ChunkValues<PortRange>, TablesError> {
        if self.ranges.is_none() {
            let attributes: Option<TargetAttributes> = tables.get(&key(self.chunk))?;
            self.ranges = attributes.map(|attributes| attributes.port_ranges);
        }
        Ok(self.ranges.get_or_insert_default())
    }

    /// The pairs that the wanted targets lease.
    fn taken<T: ReadTables>(&mut self, tables: &T) -> Result<&mut Taken, TablesError> {
        if self.taken.is_none() {
            let mut taken = Taken::default();
            for leases in
                tables.scan::<PortLeases>(&Scan::prefix(key(self.chunk)), SCAN_RECORDS_MAX)?
            {
                for (first, targets) in leases.first_ports.iter() {
                    taken.add(*first, *targets & self.wanted);
                }
            }
            self.taken = Some(taken);
        }
        Ok(self.taken.get_or_insert_default())
    }
}

/// Result of leasing the ports of a release to targets of one chunk.
#[derive(Default)]
struct ChunkLeases {
    /// The records that differ from state.
    changed: Vec<PortLeases>,
    /// The targets that cannot run the release.
    without: TargetChunk,
}

impl ChunkLeases {
    fn of<T: ReadTables>(
        tables: &T,
        places: &mut Places,
        environment: &EnvironmentName,
        release: &Release,
    ) -> Result<Self, TablesError> {
        let chunk = places.chunk;
        let wanted = places.wanted;
        let own = own_leases(tables, chunk, environment, release)?;
        let has_all = own.iter().all(|leases| (wanted - leases.first_ports.targets()).is_empty());
        let fixed_ports = fixed_ports(release);
        let fixed = |range: &PortRange| {
            fixed_ports.iter().any(|(.., number)| (range.first..=range.last).contains(number))
        };
        if has_all && fixed_ports.is_empty() {
            return Ok(Self::default());
        }

        let ranges = places.ranges(tables)?.clone();
        let refused = ranges.iter().filter(|(range, _)| fixed(range));
        let without =
            refused.fold(TargetChunk::default(), |all, (_, targets)| all | (wanted & *targets));
        if has_all {
            return Ok(Self { changed: Vec::new(), without });
        }
        Ok(choose(own, &ranges, wanted, without, places.taken(tables)?))
    }
}

/// The leases in `chunk` of each `auto` port of `release`.
fn own_leases<T: ReadTables>(
    tables: &T,
    chunk: u32,
    environment: &EnvironmentName,
    release: &Release,
) -> Result<Vec<PortLeases>, TablesError> {
    let deployment = &DeploymentId::new(&release.id.pipeline, environment);
    let mut own = Vec::new();
    for (service, port) in auto_ports(release) {
        let kept: Option<PortLeases> =
            tables.get(&lease_key(chunk, deployment, &service, &port))?;
        let none = || PortLeases {
            chunk,
            pipeline: deployment.pipeline.clone(),
            environment: environment.clone(),
            service,
            port,
            first_ports: ChunkValues::default(),
        };
        own.push(kept.unwrap_or_else(none));
    }
    Ok(own)
}

/// For each port in `own`, chooses the lowest free pair on every `wanted` target that has no lease
/// yet. A target that cannot get a pair for one port is added to `without`, and gets no pair for
/// the other ports either.
fn choose(
    mut own: Vec<PortLeases>,
    ranges: &ChunkValues<PortRange>,
    wanted: TargetChunk,
    mut without: TargetChunk,
    taken: &mut Taken,
) -> ChunkLeases {
    let mut chosen = Vec::new();
    for (place, leases) in own.iter().enumerate() {
        let lacking = wanted - without - leases.first_ports.targets();
        for (range, targets) in ranges.iter() {
            let mut left = lacking & *targets;
            let mut pairs = first_ports(*range);
            while !left.is_empty()
                && let Some(first) = pairs.next()
            {
                let free = left - taken.around(first);
                taken.add(first, free);
                chosen.push((place, first, free));
                left = left - free;
            }
            without |= left;
        }
    }

    let mut changed = BTreeSet::new();
    for (place, first, targets) in chosen {
        let targets = targets - without;
        if !targets.is_empty() {
            own[place].first_ports.set(targets, Some(first));
            changed.insert(place);
        }
    }

    let changed = own
        .into_iter()
        .enumerate()
        .filter(|(place, _)| changed.contains(place))
        .map(|(_, leases)| leases);
    ChunkLeases { changed: changed.collect(), without }
}

/// Targets by the first ports of the pairs that they lease.
#[derive(Default)]
struct Taken(BTreeMap<u16, TargetChunk>);

impl Taken {
    fn add(&mut self, first: u16, targets: TargetChunk) {
        if !targets.is_empty() {
            *self.0.entry(first).or_default() |= targets;
        }
    }

    /// The targets on which the pair that begins at `first` is not free. A pair leased from an
    /// earlier range may overlap either of its two ports.
    fn around(&self, first: u16) -> TargetChunk {
        let overlapping = self.0.range(first.saturating_sub(1)..=first.saturating_add(1));
        overlapping.fold(TargetChunk::default(), |all, (_, targets)| all | *targets)
    }
}

#[cfg(test)]
mod tests {
    use swell_records::fleet::free_port;

    use super::*;

    #[test]
    fn new_instance_takes_the_port_that_no_other_has() {
        let range = PortRange { first: 20_000, last: 20_005 };
        let choose = |own: &[u16], others: &[u16]| {
            free_port(
                &[20_000, 20_001],
                &own.iter().copied().collect(),
                &others.iter().copied().collect(),
                range,
            )
        };

        assert_eq!(choose(&[], &[]), Some(20_000));
        assert_eq!(choose(&[20_000], &[20_002]), Some(20_001));
        assert_eq!(choose(&[], &[20_000]), Some(20_001), "another service has it from before");
        assert_eq!(
            choose(&[20_001], &[20_000]),
            Some(20_005),
            "between them they have all that it is leased"
        );
        assert_eq!(choose(&[20_001], &[20_000, 20_005]), Some(20_004));
        assert_eq!(choose(&[20_000, 20_001], &[]), None, "one of its own leaves first");
        assert_eq!(choose(&[20_001, 20_005], &[20_000]), None);
        assert_eq!(
            choose(&[20_001], &[20_000, 20_002, 20_003, 20_004, 20_005]),
            Some(20_000),
            "it says who has the port"
        );
    }
}
