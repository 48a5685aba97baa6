//! The command, the variables, the probe and the directories of an accessory of the tests. They are
//! those of a deployed accessory, as far as they have a meaning without a target. Pure.

mod passwords;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

pub(crate) use self::passwords::{Passwords, secret_names};
use swell_pipeline_file::{PipelineFile, Port, Service, Variable, expand};
use swell_records::build::{Build, UnusableImage};
use swell_sandbox::shim::DEFAULT_PATH;
use swell_values::{
    ids::{PortName, ServiceName},
    image::Image,
};

/// The value of `${data}`.
const DATA: &str = "/var/lib/accessory";
/// The value of the variables that name a place, such as `${environment}`.
const PLACE: &str = "test";
/// The number of the first port that is "auto". No other accessory shares the namespace.
const FIRST_AUTO_PORT: u16 = 20_000;

/// The accessories that `[test]` lists, each once.
pub(crate) fn listed(file: &PipelineFile) -> Vec<(&ServiceName, &Service)> {
    let is_listed = |name| file.test.iter().any(|test| test.accessories.contains(name));
    file.accessory.iter().filter(|(name, _)| is_listed(*name)).collect()
}

/// An accessory that is ready to be started.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub name: ServiceName,
    /// The accessory's section, with the ports of its image.
    pub service: Service,
    pub image: Arc<Image>,
    pub command: Vec<String>,
    /// The command of the health probe. Empty if the probe is of another kind.
    pub probe: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub ports: BTreeMap<PortName, u16>,
}

impl Plan {
    /// The error says what is wrong with the accessory's section.
    pub fn new(
        name: &ServiceName,
        accessory: &Service,
        image: Image,
        build: &Build,
        passwords: &Passwords,
    ) -> Result<Self, String> {
        let image = Arc::new(image);
        let mut service = Service { pinned: Some(Arc::clone(&image)), ..accessory.clone() };
        service.take_image_ports(true).map_err(|ports| {
            let unusable =
                UnusableImage::AmbiguousPorts { service: name.to_string(), ports: ports.0 };
            format!("{unusable}; write `ports = {{ http = NUMBER }}`")
        })?;
        let number = |(index, (name, port)): (u16, (&PortName, &Port))| match port {
            Port::Fixed(number) => (name.clone(), *number),
            Port::Auto => (name.clone(), index),
        };
        let ports = (FIRST_AUTO_PORT..).zip(&service.ports).map(number).collect();

        let lookup = |variable: &Variable| value_of(variable, name, &ports, build);
        let fill = |text: &String| expand(text, lookup).map_err(|error| error.to_string());
        let fill_all = |texts: &[String]| texts.iter().map(fill).collect::<Result<Vec<_>, _>>();
        let command = [service.image_words(), &fill_all(&service.own_words())?].concat();
        let probe = match service.image_probe() {
            Some(check) => check.command.clone(),
            None => fill_all(&service.health.command)?,
        };

        let mut env = image.env.clone();
        let port = service.traffic_port().and_then(|port| ports.get(port));
        env.extend(port.map(|port| ("PORT".to_owned(), port.to_string())));
        env.insert("SWELL_PIPELINE".to_owned(), build.pipeline.to_string());
        env.insert("SWELL_SERVICE".to_owned(), name.to_string());
        for (variable, value) in &service.env {
            env.insert(variable.clone(), fill(value)?);
        }
        for (variable, used) in &service.secrets {
            env.extend(passwords.variable(used).map(|value| (variable.clone(), value)));
        }

        let mut plan = Self { name: name.clone(), service, image, command, probe, env, ports };
        plan.extend_path();
        Ok(plan)
    }

    fn extend_path(&mut self) {
        let start = self.workdir();
        for folder in self.service.path.iter().rev() {
            let path = self.env.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
            *path = format!("{}:{path}", start.join(folder).display());
        }
    }

    pub fn workdir(&self) -> PathBuf {
        Path::new("/").join(&self.image.folder)
    }

    /// For each entry of `data`, the paths at which the accessory sees that directory.
    pub fn data_paths(&self) -> Vec<Vec<PathBuf>> {
        let paths = |folder: &String| {
            let mounted = self.service.mounts.get(folder).map(|path| self.workdir().join(path));
            // An absolute entry replaces `DATA`.
            mounted.into_iter().chain([Path::new(DATA).join(folder)]).collect()
        };
        self.service.data.iter().map(paths).collect()
    }
}

fn value_of(
    variable: &Variable,
    name: &ServiceName,
    ports: &BTreeMap<PortName, u16>,
    build: &Build,
) -> Option<String> {
    Some(match variable {
        Variable::Port(port) => ports.get(port)?.to_string(),
        Variable::Pipeline => build.pipeline.to_string(),
        Variable::Service => name.to_string(),
        Variable::Release => "0".to_owned(),
        Variable::Environment | Variable::Target | Variable::Region | Variable::Zone => {
            PLACE.to_owned()
        }
        Variable::Address => "0.0.0.0".to_owned(),
        Variable::Instance => format!("{}-{name}", build.id),
        Variable::Data => DATA.to_owned(),
        Variable::Commit => build.commit.to_string(),
        Variable::Domain(_) => "localhost".to_owned(),
        Variable::Url(_) => "http://localhost".to_owned(),
    })
}
