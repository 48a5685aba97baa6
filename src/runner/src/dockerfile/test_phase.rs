//! Runs `[test]` in the image that a Dockerfile built, with that image's user and directory.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use super::{
    command::step_spec, copy::find_user, network::cas_of, scaffold::Scaffold, work::Limits,
};
use crate::run::{Run, Stop};
use swell_dockerfile::Network;
use swell_pipeline_file::PipelineFile;
use swell_records::build::Phase;
use swell_sandbox::shim::{
    ImageSpec, Isolation, MountSource, SECRETS_FOLDER, ShimSecrets, ShimSpec, StepMount,
};
use swell_system::removal::remove_tree;

impl Run {
    /// Turns the container of the test phase into one of the built image, and gives it its network.
    /// The checkout stays at its usual place, where every user can leave test reports.
    pub(crate) async fn in_built_image(
        &mut self,
        mut spec: ShimSpec,
        file: &PipelineFile,
        secrets: &ShimSecrets,
    ) -> Result<ShimSpec, Stop> {
        let Isolation::Container(mut container) = spec.kind.clone() else { return Ok(spec) };
        let built = self.image_of_tests(file)?;
        let limits = Limits::new(self.context.options.caps.grant(file), self.record.spent);
        let image = self.open_layers(&limits, &built.layers).await?;
        let place = self.folder.step_scratch().join("test");
        let mut layers = vec![place.clone()];
        layers.extend(image.directories);
        container.image = Some(ImageSpec { layers, scratch: self.folder.image_writes() });
        spec.cwd = Path::new("/").join(&built.folder);

        let names: Vec<String> = secrets.files.keys().cloned().collect();
        let written = built.user.clone();
        let workdir = built.folder.clone();
        let workspace = self.folder.workspace();
        let prepared = self.work_on_files(&limits, move |bounds| {
            let user = find_user(&image.tree, &written)?;
            let image_cas = cas_of(&image.tree);
            let mut scaffold = Scaffold::new(image.tree, bounds)?;
            scaffold.add_workdir(&workdir, &written)?;
            // An image may keep its files at the place of the checkout.
            container.binds.retain(|bind| !Path::new(&workdir).starts_with(&bind.destination));
            for bind in &mut container.binds {
                let is_directory = bind.source.is_dir();
                bind.destination = scaffold.add_mount_point(&bind.destination, is_directory)?;
            }
            let mut mounts = Vec::new();
            for name in names {
                let path = Path::new(SECRETS_FOLDER).join(&name);
                mounts.push(StepMount {
                    source: MountSource::Secret { name, mode: 0o400, uid: user.uid, gid: user.gid },
                    destination: scaffold.add_mount_point(&path, false)?,
                    read_only: true,
                });
            }

            // After a restart, the running phase has the scaffold mounted.
            if !place.exists() {
                fs::set_permissions(&workspace, Permissions::from_mode(0o777))?;
                let unfinished = place.with_extension("new");
                remove_tree(&unfinished)?;
                fs::create_dir_all(place.parent().unwrap_or(&place))?;
                scaffold.create_in(&unfinished)?;
                fs::rename(unfinished, &place)?;
            }
            let home = user.home.clone();
            container.step = Some(step_spec(user, mounts));
            Ok((container, home, image_cas))
        });

        let (container, home, image_cas) = prepared.await?;
        spec.kind = Isolation::Container(container);
        let is_named = |name: &str| file.test.iter().any(|test| test.env.contains_key(name));
        if !built.env.contains_key("HOME") && !is_named("HOME") {
            spec.env.insert("HOME".to_owned(), home);
        }
        self.connect(spec, Phase::Test, file, Network::Default, image_cas).await
    }
}
