//! The section `[accessory.NAME]`: a service with one instance, which is deployed apart from the
//! application, by a pipeline file that is derived here.

use std::collections::BTreeSet;

use serde_json::json;
use swell_values::{
    ids::{EnvironmentName, ServiceName},
    units::{Amount, BasisPoints, Millis},
};

use crate::{Deploy, PipelineFile, Strategy, Task, interpolate::name_subject};

impl PipelineFile {
    /// The file by which the accessory `name` is deployed to `environment`. It has the accessory
    /// as its only service, and the accessory's tasks. The environment's variables do not apply.
    pub fn of_accessory(&self, name: &ServiceName, environment: &EnvironmentName) -> Option<Self> {
        let mut service = self.accessory.get(name)?.clone();
        service.instances = Some(1);
        // The application's build has made the image, and this file builds nothing.
        service.build = None;
        // This file lacks the services, so it must name the one whose address is meant.
        if let Some(front) = self.public_services().next() {
            for text in service.texts_mut() {
                *text = name_subject(text, front);
            }
        }

        let mut task = self.task.clone();
        task.retain(|_, task| task.service.as_ref() == Some(name));

        let all = Amount::Share(BasisPoints::ALL);
        let deploy = Deploy {
            strategy: Strategy::Rolling,
            waves: vec![all],
            max_unavailable: all,
            bake: Millis(0),
            approval: self.deploy_to(environment).approval,
            ..Deploy::default()
        };

        Some(Self {
            service: [(name.clone(), service)].into(),
            task,
            deploy: [(environment.clone(), deploy)].into(),
            ..Self::default()
        })
    }

    /// The accessory that `task` belongs to, if any.
    pub fn accessory_of_task<'t>(&self, task: &'t Task) -> Option<&'t ServiceName> {
        task.service.as_ref().filter(|name| self.accessory.contains_key(*name))
    }

    /// The tasks that belong to no accessory.
    pub fn own_tasks(&self) -> impl Iterator<Item = (&String, &Task)> {
        self.task.iter().filter(|(_, task)| self.accessory_of_task(task).is_none())
    }

    /// The keys in which two files of one accessory differ, such as `image` or `task.dump`.
    pub fn changed_keys(&self, other: &Self) -> BTreeSet<String> {
        let mut changed = BTreeSet::new();

        let own = json!(self.service.values().next());
        let theirs = json!(other.service.values().next());
        let is_same_image = own["pinned"]["digest"] == theirs["pinned"]["digest"];
        let has_files = !own["files"].is_null() || !theirs["files"].is_null();
        for (key, _) in own.as_object().into_iter().chain(theirs.as_object()).flatten() {
            if own[key] == theirs[key] {
                continue;
            }
            let is_of_files = key == "pinned" && is_same_image && has_files;
            changed.insert(if is_of_files { "files" } else { written_key(key) }.to_owned());
        }

        for name in self.task.keys().chain(other.task.keys()) {
            if self.task.get(name) != other.task.get(name) {
                changed.insert(format!("task.{name}"));
            }
        }
        changed
    }
}

/// The key of the file from which a field of a service comes.
fn written_key(field: &str) -> &str {
    match field {
        "pinned" => "image",
        "mounts" => "data",
        _ => field,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{Probe, Service, Start};

    const FILE: &str = r#"
        [service.web]
        command = ["web"]
        [task.dump]
        service = "db"
        command = ["pg_dump"]
        [accessory.db]
        image = "postgres:17"
        ports = { sql = 5432 }
    "#;

    fn database(text: &str) -> PipelineFile {
        let file = PipelineFile::parse(text).unwrap();
        file.of_accessory(&"db".parse().unwrap(), &"live".parse().unwrap()).unwrap()
    }

    #[test]
    fn accessory_is_one_probed_instance_that_private_services_reach() {
        let service = database(FILE).service.into_values().next().unwrap();
        assert_eq!(service.instances, Some(1));
        assert_eq!(service.start, Start::InPlace);
        assert!(matches!(service.health.probe(), Probe::Tcp { .. }));
        assert_eq!(service.stop.drain, Millis(0));
        assert!(PipelineFile::parse(FILE).unwrap().programs().all(Service::is_private));
    }

    #[test]
    fn only_its_own_section_and_tasks_change_an_accessory() {
        let changes = |text: String| Vec::from_iter(database(FILE).changed_keys(&database(&text)));
        assert!(changes(format!("{FILE}[environment.live]\nenv.LOG = 'debug'")).is_empty());
        assert_eq!(changes(FILE.replace(":17", ":18")), ["image"]);
        assert_eq!(changes(FILE.replace("pg_dump", "pg_dumpall")), ["task.dump"]);
    }

    #[test]
    fn settings_that_an_accessory_cannot_follow_are_refused() {
        for (more, path) in [
            ("instances = 2", "accessory.db.instances"),
            ("start = 'beside'", "accessory.db.start"),
            ("[service.db]\ncommand = ['db']", "accessory.db"),
            ("[deploy.live]\nbefore = 'dump'", "deploy.live.before"),
        ] {
            let problems = PipelineFile::parse(&format!("{FILE}{more}")).unwrap_err();
            assert_eq!(problems[0].path, path);
        }
    }
}
