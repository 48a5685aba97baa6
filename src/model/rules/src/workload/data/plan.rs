//! Plans a restore: which snapshot it uses, how much of the WAL, and what that means for the rows,
//! the schema and the passwords. The command and its dry run share this plan.

use std::collections::BTreeMap;

use swell_records::{
    data::{
        Cause, DataRejection, Home, Moment, RestoreRequest, Snapshot, Until, Volume, VolumeKey,
    },
    fleet::{Target, TargetByName},
    rejection::{Rejection, RuleError},
    rollout::{Deployment, RolloutHead, RolloutState},
    secret::{Entry, ReleaseSecrets, Secret},
    tables::{ReadTables, TablesError, key},
    task::{Migration, TaskHistory},
};
use swell_values::{
    ids::{ReleaseId, RolloutId, TargetName},
    secret::SecretId,
    subject::Subject,
    units::{Millis, Timestamp},
};

use super::{
    jobs::{is_ready, release_of},
    retention::unsaved_restore,
    volumes::{recorded_release, volumes_for},
};

/// What a restore would do.
#[derive(Debug, Clone, PartialEq)]
pub struct RestorePlan {
    pub snapshot: u64,
    pub until: Until,
    /// The moment that the data will show.
    pub moment: Timestamp,
    /// The time from that moment until now.
    pub gives_up: Millis,
    /// Whether the present data becomes a snapshot first. False if its target cannot be reached.
    pub saves_present: bool,
    pub from: Home,
    pub to: Home,
    /// The application's release at that moment, which fits the schema.
    pub application: Option<ReleaseId>,
    /// The application's release now.
    pub running: Option<ReleaseId>,
    /// The migrations that the restored data lacks, oldest first. They count as not run afterward.
    pub undone_migrations: Vec<Migration>,
    /// The secrets that go back to the versions which belong to the data.
    pub secrets: BTreeMap<SecretId, u32>,
    /// The secrets that cannot, because those versions were revoked.
    pub revoked_secrets: Vec<SecretId>,
    /// The secrets that have changed since, and that no rule brings into line with the data.
    pub newer_secrets: Vec<SecretId>,
}

/// A moment that a volume can return to.
struct Point<'v> {
    snapshot: &'v Snapshot,
    until: Until,
    at: Timestamp,
}

/// Plans `request` at the wall-clock time `now`. Whether it may begin is decided when it is
/// applied.
///
/// # Errors
/// When the volume or the target does not exist, or no good snapshot has that moment.
pub fn plan_restore<T: ReadTables>(
    tables: &T,
    request: &RestoreRequest,
    now: Timestamp,
) -> Result<RestorePlan, RuleError> {
    let volume = load(tables, &request.volume)?;
    let saves_present = is_ready(tables, volume.home.index)?;
    let Some(point) = point_of(tables, &volume, request.moment, saves_present, now)? else {
        return Err(DataRejection::NoSnapshot(volume.name(tables)?).into());
    };
    if let Some(why) = point.snapshot.damage.clone() {
        let snapshot = point.snapshot.number;
        return Err(DataRejection::Damaged { volume: volume.name(tables)?, snapshot, why }.into());
    }

    let owner = Deployment::load(tables, &volume.deployment.owner())?;
    let (secrets, revoked_secrets) = former_secrets(tables, &volume, point.snapshot)?;
    let mut undone_migrations = migrations_of(tables, &volume)?;
    undone_migrations.retain(|migration| lacks(point.snapshot, point.at, migration));
    undone_migrations.reverse();
    Ok(RestorePlan {
        snapshot: point.snapshot.number,
        until: point.until,
        moment: point.at,
        gives_up: now.since(point.at),
        saves_present,
        to: request.to.as_ref().map_or(Ok(volume.home.clone()), |to| home_named(tables, to))?,
        from: volume.home.clone(),
        application: application_at(&owner, &point, undone_migrations.first()),
        newer_secrets: newer_secrets(tables, &volume, &owner, point.at)?,
        running: recorded_release(&owner).cloned(),
        undone_migrations,
        secrets,
        revoked_secrets,
    })
}

pub(super) fn load<T: ReadTables>(tables: &T, volume: &VolumeKey) -> Result<Volume, RuleError> {
    let unknown = || DataRejection::NoVolume(volume.deployment.clone()).into();
    Volume::load(tables, volume)?.ok_or_else(unknown)
}

pub(super) fn home_named<T: ReadTables>(tables: &T, name: &TargetName) -> Result<Home, RuleError> {
    let known: Option<TargetByName> = tables.get(&key(name.as_str()))?;
    let target: Option<Target> = known.map_or(Ok(None), |known| tables.get(&key(known.index)))?;
    let target = target.ok_or_else(|| Rejection::NotFound(Subject::Target(name.clone())))?;
    Ok(Home { index: target.index, name: target.info.name })
}

/// `is_live` says whether the volume's target can still send the WAL that it has.
fn point_of<'v, T: ReadTables>(
    tables: &T,
    volume: &'v Volume,
    moment: Moment,
    is_live: bool,
    now: Timestamp,
) -> Result<Option<Point<'v>>, RuleError> {
    // Until the restored data has a snapshot, the newest one is of the data that was given up.
    if let Some(restore) = unsaved_restore(volume)
        && (moment == Moment::Newest || matches!(moment, Moment::At(at) if at >= restore.since))
        && let Some(((number, until), at)) = restore.source.zip(restore.moment)
        && let Some(snapshot) = volume.snapshot(number)
    {
        return Ok(Some(Point { snapshot, until, at }));
    }
    Ok(match moment {
        Moment::Newest => volume.own().max_by_key(|snapshot| snapshot.until()).map(end_of),
        Moment::At(at) if at > now => return Err(DataRejection::Future.into()),
        Moment::At(at) => point_at(volume, at, is_live),
        Moment::Before(rollout) => point_before(tables, volume, rollout, is_live)?,
        Moment::Snapshot(number) => volume.snapshot(number).map(start_of),
        Moment::Undo => volume.replaced_by_restore().map(start_of),
    })
}

fn start_of(snapshot: &Snapshot) -> Point<'_> {
    Point { snapshot, until: Until::Snapshot, at: snapshot.at }
}

fn end_of(snapshot: &Snapshot) -> Point<'_> {
    match snapshot.wal.as_ref().and_then(|wal| wal.head) {
        Some(_) => Point { snapshot, until: Until::End, at: snapshot.until() },
        None => Point { at: snapshot.until(), ..start_of(snapshot) },
    }
}

fn point_at(volume: &Volume, at: Timestamp, is_live: bool) -> Option<Point<'_>> {
    let covers = |snapshot: &&Snapshot| {
        snapshot.wal.as_ref().is_some_and(|wal| at <= wal.until || wal.is_open && is_live)
    };
    let earlier = || volume.own().filter(|snapshot| snapshot.at <= at);
    match earlier().find(covers) {
        Some(snapshot) => Some(Point { snapshot, until: Until::Time(at), at }),
        None => earlier().max_by_key(|snapshot| snapshot.until()).map(end_of),
    }
}

fn point_before<'v, T: ReadTables>(
    tables: &T,
    volume: &'v Volume,
    rollout: RolloutId,
    is_live: bool,
) -> Result<Option<Point<'v>>, TablesError> {
    for snapshot in volume.own() {
        let mut marks = snapshot.wal.iter().flat_map(|wal| &wal.marks);
        if let Some(mark) = marks.rfind(|mark| mark.rollout == rollout) {
            let until = mark.position.map_or(Until::Time(mark.at), Until::Position);
            return Ok(Some(Point { snapshot, until, at: mark.at }));
        }
        if snapshot.cause == Cause::Deploy(rollout) {
            return Ok(Some(start_of(snapshot)));
        }
    }
    let head: Option<RolloutHead> = tables.get(&key(rollout.0))?;
    let own = head.filter(|head| head.deployment_id().owner() == volume.deployment.owner());
    Ok(own.and_then(|head| point_at(volume, head.started_at?, is_live)))
}

/// The release that ran at `point`, unless the data lacks its migration or an earlier one.
fn application_at(
    owner: &Deployment,
    point: &Point<'_>,
    first_undone: Option<&Migration>,
) -> Option<ReleaseId> {
    let mut deployed = owner.history.iter().filter(|past| past.end == RolloutState::Deployed);
    let since_snapshot = point.snapshot.at..point.at;
    let later = deployed.clone().find(|past| since_snapshot.contains(&past.at));
    let ran = later.map(|past| &past.release).or(point.snapshot.application.as_ref())?;
    match first_undone {
        Some(undone) if undone.release <= *ran => {
            deployed.find(|past| past.release < undone.release).map(|past| past.release.clone())
        }
        _ => Some(ran.clone()),
    }
}

/// The application's secrets that have changed since `at`. One of them may be the password of a
/// further role in the database, which no rule can know.
fn newer_secrets<T: ReadTables>(
    tables: &T,
    volume: &Volume,
    owner: &Deployment,
    at: Timestamp,
) -> Result<Vec<SecretId>, TablesError> {
    let pins_of = |deployment: &Deployment| -> Result<_, TablesError> {
        let Some(release) = recorded_release(deployment) else { return Ok(BTreeMap::new()) };
        let mut pins = ReleaseSecrets::load(tables, release)?.pins;
        Ok(pins.remove(&deployment.environment).unwrap_or_default())
    };
    let shared = pins_of(&Deployment::load(tables, &volume.deployment)?)?;
    let role = release_of(tables, volume).ok().and_then(|(release, _)| {
        let service = release.file.service.get(&volume.service)?;
        let mut variables = service.secrets.iter();
        let (_, used) = variables.find(|(name, _)| name.starts_with("POSTGRES_PASSWORD"))?;
        Some(used.name().to_owned())
    });
    // PostgreSQL's own role gets the current password. Other accessories get their former secrets.
    let follows = |id: &SecretId| {
        if volume.is_postgres() {
            role.as_deref() == Some(id.name.as_str())
        } else {
            shared.contains_key(id)
        }
    };
    let mut names = pins_of(owner)?;
    names.retain(|id, _| !follows(id));

    let mut newer = Vec::new();
    for (id, number) in names {
        let secret: Option<Secret> = tables.get(&Secret::key_of(&id))?;
        let mut versions = secret.iter().flat_map(|it| &it.entries).flat_map(Entry::usable);
        if versions.any(|it| it.number == number && it.created_at > at && it.contains.is_empty()) {
            newer.push(id);
        }
    }
    Ok(newer)
}

/// Whether the data of `snapshot`, brought forward to `at`, lacks the effects of `migration`.
pub(super) fn lacks(snapshot: &Snapshot, at: Timestamp, migration: &Migration) -> bool {
    snapshot.undone_migrations.contains(&migration.run)
        || migration.ended_at.is_some_and(|ended| ended > at)
}

fn migrations_of<T: ReadTables>(tables: &T, volume: &Volume) -> Result<Vec<Migration>, RuleError> {
    if !holds_schema(tables, volume)? {
        return Ok(Vec::new());
    }
    let owner = volume.deployment.owner();
    Ok(TaskHistory::load(tables, &owner.pipeline, &owner.environment)?.migrations)
}

/// Whether the application's migrations change this volume. They change its SQL accessory if it has
/// one, and otherwise its own files, as with SQLite.
pub(super) fn holds_schema<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, RuleError> {
    if volume.deployment.pipeline.is_accessory() {
        return is_sql(tables, volume);
    }
    for other in volumes_for(tables, &volume.deployment)? {
        if other.is_in_use && other.deployment != volume.deployment && is_sql(tables, &other)? {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn is_sql<T: ReadTables>(tables: &T, volume: &Volume) -> Result<bool, RuleError> {
    let (release, _) = release_of(tables, volume)?;
    let Some(service) = release.file.service.get(&volume.service) else { return Ok(false) };
    let mut words = service.own_words();
    words.extend(service.image.as_ref().map(ToString::to_string));
    let is_named = |name| words.iter().any(|word| word.contains(name));
    Ok(volume.is_postgres() || ["postgres", "mysql", "mariadb"].into_iter().any(is_named))
}

/// The versions that `snapshot` recorded and its accessory no longer runs with: those that can come
/// back, and the secrets of those that cannot. PostgreSQL gets the current password instead.
pub(super) fn former_secrets<T: ReadTables>(
    tables: &T,
    volume: &Volume,
    snapshot: &Snapshot,
) -> Result<(BTreeMap<SecretId, u32>, Vec<SecretId>), RuleError> {
    let mut usable = BTreeMap::new();
    let mut revoked = Vec::new();
    if volume.is_postgres() || !volume.deployment.pipeline.is_accessory() {
        return Ok((usable, revoked));
    }
    let (release, _) = release_of(tables, volume)?;
    let mut pins = ReleaseSecrets::load(tables, &release.id)?.pins;
    for (id, current) in pins.remove(&volume.deployment.environment).unwrap_or_default() {
        let Some(former) = snapshot.secrets.get(&id).filter(|it| **it != current) else { continue };
        let secret: Option<Secret> = tables.get(&Secret::key_of(&id))?;
        let mut versions = secret.iter().flat_map(|it| &it.entries).flat_map(Entry::usable);
        if versions.any(|version| version.number == *former) {
            usable.insert(id, *former);
        } else {
            revoked.push(id);
        }
    }
    Ok((usable, revoked))
}
