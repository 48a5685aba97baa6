//! Applies commands on images. The content store's sweep deletes a layer once no image contains it.

use std::collections::BTreeSet;

use swell_records::{
    event::{DataKey, EventKind},
    image::{ImageAction, ImageByName, StoredImage, find_stored, names_like, recordable},
    registry::Registries,
    rejection::{InvalidValue, Rejection, RuleError},
    tables::{Record, SCAN_RECORDS_MAX, Scan, Tables, key},
};
use swell_values::{
    digest::Digest,
    ids::TeamName,
    image::{DEFAULT_REGISTRY, Image, ImageName},
    subject::Subject,
};

use super::quota::{self, TEAM_BYTES_MAX, TEAM_IMAGES_MAX};
use crate::{
    authorization::access::{Rights, team_of_image_name},
    context::{Context, invalid},
};

/// Maximum number of names per image, and of its sources.
const NAMES_MAX: usize = 32;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &ImageAction,
) -> Result<Subject, RuleError> {
    let (name, kind, digest) = match action {
        ImageAction::Import { name, image } => {
            (name, EventKind::ImageImported, import(context, name, image)?)
        }
        ImageAction::Remove { name } => (name, EventKind::ImageRemoved, remove(context, name)?),
    };
    let subject = Subject::Image(name.to_string());
    context.event(subject.clone(), kind).data(DataKey::Image, digest);
    Ok(subject)
}

fn import<T: Tables>(
    context: &mut Context<'_, T>,
    name: &ImageName,
    image: &Image,
) -> Result<Digest, RuleError> {
    if name.as_str() == "host" || name.as_str().parse::<Digest>().is_ok() {
        return Err(invalid(
            "name",
            "`host` and digests are reserved in `[build].image`; choose another name",
        ));
    }
    let team = team_of_image_name(context.tables, name.as_str())?;
    if let Some(team) = &team {
        check_quota(context, team)?;
    }
    let mut is_restricted = team.is_none() && is_in_private_registry(context.tables, name)?;
    for former in spellings_of_owner(context.tables, name, team.as_ref())? {
        is_restricted |= former.is_restricted;
        if let Some(mut stored) = find_stored(context.tables, former.name.as_str())? {
            stored.names.remove(&former.name);
            context.tables.put(&stored)?;
        }
        context.tables.delete::<ImageByName>(&former.key())?;
    }

    let name = if team.is_some() { name.clone() } else { recordable(name) };
    let named = ImageByName { name, digest: image.digest, team, is_restricted };
    store(context, &named, image, None)?;
    Ok(image.digest)
}

fn check_quota<T: Tables>(context: &Context<'_, T>, team: &TeamName) -> Result<(), RuleError> {
    if Rights::load(&*context.tables, &context.principal)?.is_administrator()
        || !quota::is_reached(&*context.tables, team)?
    {
        return Ok(());
    }
    let team = team.clone();
    Err(InvalidValue::ImageQuota { team, images: TEAM_IMAGES_MAX as u64, bytes: TEAM_BYTES_MAX }
        .into())
}

/// Limits the images from the registry `host` to the teams whose sources contain them.
pub(super) fn restrict_registry<T: Tables>(tables: &mut T, host: &str) -> Result<(), RuleError> {
    for named in tables.scan::<ImageByName>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let is_of_host = named.name.reference().is_some_and(|it| it.registry == host);
        if !is_of_host || named.team.is_some() || named.is_restricted {
            continue;
        }
        let Some(mut stored) = find_stored(tables, named.name.as_str())? else { continue };
        // Short names are also what people call their own images.
        if host == DEFAULT_REGISTRY && stored.pulled_for.is_none() {
            continue;
        }

        stored.teams.get_or_insert_default();
        add_source(&mut stored, &named.name);
        tables.put(&stored)?;
        tables.put(&ImageByName { is_restricted: true, ..named })?;
    }
    Ok(())
}

fn add_source(stored: &mut StoredImage, name: &ImageName) {
    if stored.sources.len() < NAMES_MAX {
        stored.sources.extend(name.reference().map(|it| it.address()));
    }
}

fn is_in_private_registry<T: Tables>(tables: &T, name: &ImageName) -> Result<bool, RuleError> {
    let allowed = Registries::load(tables)?.allowed;
    let registry = name.reference().and_then(|reference| allowed.get(&reference.registry));
    // Short names are also what people call their own images.
    Ok(registry.is_some_and(|it| !it.is_for_all_teams && it.host != DEFAULT_REGISTRY))
}

/// The names that mean the same as `name`, and belong to `team`.
fn spellings_of_owner<T: Tables>(
    tables: &T,
    name: &ImageName,
    team: Option<&TeamName>,
) -> Result<Vec<ImageByName>, RuleError> {
    let mut names = names_like(tables, name)?;
    names.retain(|named| named.team.as_ref() == team);
    Ok(names)
}

/// Records an image with a name. Whoever may use the name may also name the image by its digest.
/// Unless an administrator provides it, a known image keeps its layers, which other teams may use.
pub(super) fn store<T: Tables>(
    context: &mut Context<'_, T>,
    named: &ImageByName,
    image: &Image,
    pulled_for: Option<TeamName>,
) -> Result<(), RuleError> {
    let is_for_all = named.team.is_none() && !named.is_restricted;
    let is_from_team = named.team.is_some() || pulled_for.is_some();
    let mut stored = StoredImage {
        image: image.clone(),
        names: BTreeSet::from([named.name.clone()]),
        teams: (!is_for_all).then(|| named.team.iter().cloned().collect()),
        sources: BTreeSet::new(),
        pulled_for,
        imported_at: context.at,
    };
    if let Some(known) = find_stored(context.tables, &image.digest.hex())? {
        stored.names.extend(known.names);
        stored.teams = stored.teams.zip(known.teams).map(|(new, former)| &new | &former);
        stored.sources = known.sources;
        if is_from_team {
            stored.image.layers = known.image.layers;
            stored.pulled_for = known.pulled_for;
        }
    }
    if named.is_restricted {
        add_source(&mut stored, &named.name);
    }
    if stored.names.len() > NAMES_MAX {
        return Err(invalid(
            "name",
            format!("the image has {NAMES_MAX} names already; remove some"),
        ));
    }

    context.tables.put(&stored)?;
    Ok(context.tables.put(named)?)
}

fn remove<T: Tables>(context: &mut Context<'_, T>, name: &ImageName) -> Result<Digest, RuleError> {
    let team = team_of_image_name(context.tables, name.as_str())?;
    let recorded = spellings_of_owner(context.tables, name, team.as_ref())?;
    let name = recorded.first().map_or(name, |named| &named.name);
    let stored = find_stored(context.tables, name.as_str())?;
    let mut stored = stored.ok_or_else(|| Rejection::NotFound(Subject::Image(name.to_string())))?;
    // A team gives up only its own use of an image that others may name by its digest.
    let is_used_by_others = team.is_some_and(|team| {
        stored.teams != Some(BTreeSet::from([team])) || !stored.sources.is_empty()
    });
    let removed = if stored.names.remove(name) {
        BTreeSet::from([name.clone()])
    } else {
        std::mem::take(&mut stored.names)
    };
    for name in removed {
        context.tables.delete::<ImageByName>(&key(name.as_str()))?;
    }

    if stored.names.is_empty() && !is_used_by_others {
        context.tables.delete::<StoredImage>(&stored.key())?;
    } else {
        context.tables.put(&stored)?;
    }
    Ok(stored.image.digest)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{backup::essential_content, image::find};
    use swell_values::{image::Layer, testing::name};

    use super::*;
    use crate::{
        artifact::release::retention::{unnamed_content, without_layers},
        testing::{FILE, World},
    };

    /// Imports an image with a single layer that has the same digest as the image.
    fn import_of(text: &str, digest: Digest) -> ImageAction {
        let layers = vec![Layer { digest, size: 1, diff_id: digest, ..Layer::default() }];
        ImageAction::Import {
            name: name(text),
            image: Box::new(Image { digest, layers, ..Image::default() }),
        }
    }

    #[test]
    fn image_outlives_a_name_that_moves_and_keeps_its_layers_until_it_is_removed() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let old = Digest([1; 32]);
        let new = Digest([2; 32]);
        let found = |world: &World, text: &str| {
            find(&world.tables, text).unwrap().map(|image| image.digest)
        };
        for (text, digest) in [("os", old), ("os", new), ("os:2", new)] {
            world.ok(import_of(text, digest));
        }

        assert_eq!((found(&world, "os"), found(&world, &old.to_string())), (Some(new), Some(old)));
        world.ok(ImageAction::Remove { name: name(&old.to_string()) });
        world.ok(ImageAction::Remove { name: name("os:2") });
        assert_eq!((found(&world, "os"), found(&world, "os:2")), (Some(new), None));
        assert_eq!(unnamed_content(&world.tables, vec![old, new]).unwrap(), [old]);
        assert_eq!(without_layers(&world.tables, vec![old, new]).unwrap(), [old]);
        assert!(essential_content(&world.tables).unwrap().contains(&new));
        world.ok(ImageAction::Remove { name: name("os") });
        assert_eq!(found(&world, &new.to_string()), None);
    }

    #[test]
    fn image_name_that_is_reserved_unknown_or_one_too_many_is_rejected() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let mut code = |action: ImageAction| {
            let command = world.command(action);
            world.propose(command).err().map(|rejection| rejection.code())
        };
        let digest = Digest([1; 32]);
        assert_eq!(
            [code(import_of("host", digest)), code(import_of(&digest.to_string(), digest))],
            [Some("invalid"); 2]
        );
        assert_eq!(code(ImageAction::Remove { name: name("os") }), Some("not_found"));
        assert_eq!(
            (0..99).find(|tag| code(import_of(&format!("os:{tag}"), digest)).is_some()),
            Some(NAMES_MAX)
        );
    }
}
