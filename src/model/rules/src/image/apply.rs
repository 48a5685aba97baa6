//! Applies commands on images. The content store's sweep deletes a layer once no image contains it.

use std::collections::BTreeSet;

use swell_records::{
    event::{DataKey, EventKind},
    image::{ImageAction, ImageByName, StoredImage, find_stored},
    rejection::{Rejection, RuleError},
    tables::{Record, Tables, key},
};
use swell_values::{
    digest::Digest,
    ids::TeamName,
    image::{Image, ImageName},
    subject::Subject,
};

use crate::access::team_of_image_name;
use crate::context::{Context, invalid};

/// Maximum number of names per image.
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
    if let Some(mut former) = find_stored(context.tables, name.as_str())? {
        former.names.remove(name);
        context.tables.put(&former)?;
    }

    let team = team_of_image_name(context.tables, name.as_str())?;
    let known = find_stored(context.tables, &image.digest.hex())?;
    let teams = teams_after_import(known.as_ref(), team.as_ref());
    // One team's import must not replace the layers that other teams use.
    let kept = match &known {
        Some(known) if team.is_some() => {
            Image { layers: known.image.layers.clone(), ..image.clone() }
        }
        _ => image.clone(),
    };

    let mut names = known.map(|known| known.names).unwrap_or_default();
    names.insert(name.clone());
    if names.len() > NAMES_MAX {
        return Err(invalid(
            "name",
            format!("the image has {NAMES_MAX} names already; remove some"),
        ));
    }

    context.tables.put(&StoredImage { image: kept, names, teams, imported_at: context.at })?;
    context.tables.put(&ImageByName { name: name.clone(), digest: image.digest, team })?;
    Ok(image.digest)
}

/// The teams that may use an image after `team` has imported it. None means all teams.
fn teams_after_import(
    known: Option<&StoredImage>,
    team: Option<&TeamName>,
) -> Option<BTreeSet<TeamName>> {
    let mut teams = match known {
        Some(known) => known.teams.clone()?,
        None => BTreeSet::new(),
    };
    teams.insert(team?.clone());
    Some(teams)
}

fn remove<T: Tables>(context: &mut Context<'_, T>, name: &ImageName) -> Result<Digest, RuleError> {
    let stored = find_stored(context.tables, name.as_str())?;
    let mut stored = stored.ok_or_else(|| Rejection::NotFound(Subject::Image(name.to_string())))?;
    // A team gives up only its own use of an image that others may name by its digest.
    let is_used_by_others = team_of_image_name(context.tables, name.as_str())?
        .is_some_and(|team| stored.teams != Some(BTreeSet::from([team])));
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
        release::retention::{unnamed_content, without_layers},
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
