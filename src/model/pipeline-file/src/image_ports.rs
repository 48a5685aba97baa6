//! Gives a service without `ports` the ports that its image exposes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{ids::ServiceName, units::Millis};

use crate::{
    Port, Probe, Service, Start, Stop,
    ports::{PORTS_MAX, exposed_name},
};

/// The ports of an image that do not tell on which of them a service takes requests, or that are
/// more than a service may have. Empty if an accessory needs a port, and its image exposes none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AmbiguousPorts(pub Vec<u16>);

/// Takes the image's ports from each service that shares its image and runs another command. Those
/// ports belong to the server, and such a service is its worker.
pub(super) fn spare_workers(services: &mut BTreeMap<ServiceName, Service>) {
    let source_of = |service: &Service| (service.image.clone(), service.build.clone());
    let sources = Vec::from_iter(services.values().map(source_of));
    for service in services.values_mut() {
        let is_shared = sources.iter().filter(|source| **source == source_of(service)).count() > 1;
        if is_shared && !service.own_words().is_empty() && service.ports.is_empty() {
            service.awaits_image_ports = false;
        }
    }
}

impl Service {
    /// Takes the ports of the pinned image, if the file left them open.
    ///
    /// With `health.http`, the image's only port becomes the port `http`. An image without any gets
    /// a number in `PORT`, unless it is that of an accessory, whose clients must know the number.
    /// Without an HTTP probe, the ports are named like `tcp-5432`. The pipeline reaches those by
    /// name, and no gateway leads to them: an image must not be able to publish a service whose
    /// file never asked for it.
    pub fn take_image_ports(&mut self, is_accessory: bool) -> Result<(), AmbiguousPorts> {
        if !std::mem::take(&mut self.awaits_image_ports) || !self.is_private() {
            return Ok(());
        }
        let exposed = Vec::from_iter(self.pinned.iter().flat_map(|it| it.ports.iter().copied()));
        let most = if self.ports.is_empty() { PORTS_MAX } else { 1 };
        let is_lacking = is_accessory && !self.ports.is_empty() && exposed.is_empty();
        if exposed.len() > most || is_lacking {
            return Err(AmbiguousPorts(exposed.into_iter().take(PORTS_MAX).collect()));
        }

        if let Some(http) = self.ports.values_mut().next() {
            *http = exposed.first().map_or(Port::Auto, |number| Port::Fixed(*number));
            return Ok(());
        }
        for number in &exposed {
            self.ports.extend(exposed_name(*number).map(|name| (name, Port::Fixed(*number))));
        }
        // Callers need a moment to learn of the instance that takes over.
        if !exposed.is_empty() && self.start == Start::Beside && self.stop.drain == Millis(0) {
            self.stop.drain = Stop::default().drain;
        }
        if is_accessory && self.health.probe() == Probe::Alive && self.image_probe().is_none() {
            self.health.port = exposed.first().copied().and_then(exposed_name);
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Arc;

    use swell_values::image::Image;

    use super::*;
    use crate::PipelineFile;

    fn pinned(kind: &str, keys: &str, exposed: &[u16]) -> Result<Service, AmbiguousPorts> {
        let file = PipelineFile::parse(&format!("[{kind}.a]\nimage = 'a'\n{keys}")).unwrap();
        let mut service = file.programs().next().unwrap().clone();
        let ports = exposed.iter().copied().collect();
        service.pinned = Some(Arc::new(Image { ports, ..Image::default() }));
        service.take_image_ports(kind == "accessory").map(|()| service)
    }

    fn numbers(service: &Service) -> Vec<Port> {
        service.ports.values().copied().collect()
    }

    #[test]
    fn exposed_port_takes_requests_only_if_the_file_has_an_http_probe() {
        let web = pinned("service", "health.http = '/'", &[5678]).unwrap();
        assert_eq!(numbers(&web), [Port::Fixed(5678)]);
        assert_eq!(web.traffic_port().unwrap().as_str(), "http");

        let hidden = pinned("service", "", &[5678]).unwrap();
        assert_eq!(numbers(&hidden), [Port::Fixed(5678)]);
        assert_eq!(hidden.traffic_port(), None);
    }

    #[test]
    fn http_port_is_not_guessed_among_several() {
        let refused = pinned("service", "health.http = '/'", &[22, 3000]);
        assert_eq!(refused, Err(AmbiguousPorts(vec![22, 3000])));
    }

    #[test]
    fn ports_of_the_file_replace_those_of_the_image() {
        assert_eq!(numbers(&pinned("service", "ports.a = 1", &[2]).unwrap()), [Port::Fixed(1)]);
        assert_eq!(numbers(&pinned("service", "ports = {}", &[2]).unwrap()), []);
    }

    #[test]
    fn worker_does_not_get_the_ports_of_the_server_whose_image_it_shares() {
        let text = "service.web.image = 'a'\nservice.worker = { image = 'a', args = ['work'] }\n\
                    service.cache = { image = 'b', args = ['--fast'] }";
        let services = PipelineFile::parse(text).unwrap().service;
        let awaiting = services.iter().filter(|(_, service)| service.awaits_image_ports);
        assert_eq!(Vec::from_iter(awaiting.map(|(name, _)| name.as_str())), ["cache", "web"]);
    }

    #[test]
    fn accessory_with_an_http_probe_gets_the_only_port_of_its_image() {
        let search = |exposed| pinned("accessory", "health.http = '/'", exposed);
        assert_eq!(numbers(&search(&[7700]).unwrap()), [Port::Fixed(7700)]);
        assert_eq!(search(&[]), Err(AmbiguousPorts(Vec::new())));
        assert_eq!(search(&[1, 2]), Err(AmbiguousPorts(vec![1, 2])));
    }

    #[test]
    fn accessory_without_an_image_is_told_to_write_a_number() {
        let text = "accessory.a = { command = ['a'], health.http = '/' }";
        let help = PipelineFile::parse(text).unwrap_err().remove(0).help.unwrap();
        assert!(help.contains("`ports = { http = NUMBER }`"), "{help}");
    }

    #[test]
    fn accessory_is_probed_on_its_lowest_port() {
        let database = pinned("accessory", "", &[3306, 33060]).unwrap();
        assert_eq!(database.health.port.unwrap().as_str(), "tcp-3306");
    }
}
