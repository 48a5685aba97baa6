//! Checks the accessories of the tests and finds their images, before any code of the repository
//! runs.

use super::failed;
use crate::{
    accessory_plan::{listed, secret_names},
    run::{Run, Stop, lost},
};
use swell_pipeline_file::PipelineFile;
use swell_records::build::Phase;

impl Run {
    /// Refuses accessories that cannot run here, and records the images of the others.
    pub(crate) async fn resolve_accessories(&mut self, file: &PipelineFile) -> Result<(), Stop> {
        self.check_accessories(file)?;
        let mut wanted = Vec::new();
        for (name, accessory) in listed(file) {
            if !self.record.accessory_images.contains_key(name) {
                wanted.extend(accessory.image.clone().map(|image| (name, image)));
            }
        }
        if wanted.is_empty() {
            return Ok(());
        }

        let names = Vec::from_iter(wanted.iter().map(|(_, image)| image.clone()));
        let found = self.resolve_images(file, &names).await?;
        for (name, written) in wanted {
            let image = found.get(&written).ok_or_else(|| lost("an image is missing"))?;
            let line = format!("accessory {name}: image {written} is {}", image.digest);
            self.line(Phase::Checkout, &line)?;
            self.record.accessory_images.insert(name.clone(), image.clone().for_service());
        }
        self.keep_record().await
    }

    fn check_accessories(&self, file: &PipelineFile) -> Result<(), Stop> {
        for (name, accessory) in listed(file) {
            let refuse = |what: String, hint| {
                Err(failed(Phase::Checkout, name.as_str(), &what, hint, String::new()))
            };
            if let Some(why) = &self.context.unisolated {
                return refuse(
                    format!("needs a container, and this runner cannot start containers ({why})"),
                    "run the runner as root, or remove [test].accessories",
                );
            }
            let is_given =
                |secret: &&String| file.test.iter().any(|it| it.secrets.contains(secret));
            if let Some(secret) = secret_names(accessory).find(is_given) {
                return refuse(
                    format!("gets a throwaway `{secret}`, but [test].secrets names the real one"),
                    "remove it from [test].secrets; the script gets the throwaway value anyway",
                );
            }
        }
        Ok(())
    }

    /// The images of the accessories as text, which is empty without any. Tests that passed against
    /// one image say nothing about the next image of that name.
    pub(crate) fn accessory_digests(&self) -> String {
        self.record.accessory_images.values().map(|image| format!(" {}", image.digest)).collect()
    }
}
