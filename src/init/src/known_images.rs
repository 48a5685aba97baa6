//! What is known of published images, which `swell init` does not download.

use crate::{
    draft::{Draft, Service},
    stores::{short_name, store_of},
    text::matches,
};

/// The names of images, and the directories in which they store their data.
const VOLUMES: [(&str, &str); 14] = [
    ("wordpress|nextcloud|joomla|matomo", "/var/www/html"),
    ("gitea|forgejo|minio", "/data"),
    ("ghost", "/var/lib/ghost/content"),
    ("grafana", "/var/lib/grafana"),
    ("influxdb", "/var/lib/influxdb2"),
    ("jenkins", "/var/jenkins_home"),
    ("meilisearch", "/meili_data"),
    ("n8n", "/home/node/.n8n"),
    ("odoo", "/var/lib/odoo"),
    ("prometheus", "/prometheus"),
    ("qdrant", "/qdrant/storage"),
    ("redmine", "/usr/src/redmine/files"),
    ("registry", "/var/lib/registry"),
    ("uptime-kuma", "/app/data"),
];
/// The names of images that write `localhost` into their links unless this variable is set.
const ADDRESSES: [(&str, &str); 3] =
    [("ghost", "url"), ("grafana", "GF_SERVER_ROOT_URL"), ("n8n", "WEBHOOK_URL")];
/// Publishers and tags whose images have other paths than the usual ones.
const VARIANTS: &str = r"bitnami|linuxserver|rootless|influxdb:[13]";
/// Images that store nothing.
const STATELESS: &str = r"\A(nginx.*|openresty|httpd|haproxy|caddy)\z";

fn look_up(table: &[(&str, &'static str)], service: &Service) -> Option<&'static str> {
    let image = service.image.as_deref().filter(|image| !matches(VARIANTS, image))?;
    let is_it = |names: &str| names.split('|').any(|name| name == short_name(image));
    table.iter().find(|(names, _)| is_it(names)).map(|(_, value)| *value)
}

/// Keeps the directory in which the image of `service` stores its data, unless the project has
/// mounted something there, and so has chosen what is kept.
pub fn keep_volume(service: &mut Service) {
    let Some(volume) = look_up(&VOLUMES, service) else { return };
    let mounted = service.data.values().flatten().chain(service.files.values());
    if !mounted.chain(&service.disposable).any(|path| path.starts_with(volume)) {
        service.keep(volume);
    }
}

/// Tells the known images their address, unless one of their variables does.
pub fn set_addresses(draft: &mut Draft) {
    let mut notes = Vec::new();
    for service in draft.services.iter_mut().filter(|service| service.takes_requests()) {
        let has_one = service.env.values().any(|it| matches(r"\$\{(url|domain)", it));
        if let Some(name) = look_up(&ADDRESSES, service)
            && !has_one
            && !service.has_variable(name)
        {
            service.set(name, "${url}");
            notes.push(format!("service.{} gets the site's address in {name}", service.name));
        }
    }
    notes.into_iter().for_each(|note| draft.check(note));
}

/// Names what only the published images of a Compose file could tell.
pub fn check(draft: &mut Draft) {
    let may_lose = |it: &&Service| {
        let is_unknown = it.image.as_deref().is_some_and(|it| !matches(STATELESS, short_name(it)));
        is_unknown && it.data.is_empty() && store_of(it).is_none()
    };
    let names = Vec::from_iter(draft.programs().filter(may_lose).map(|it| it.name.clone()));
    if !names.is_empty() {
        draft.check(format!(
            "no files are kept of {}: if such an image has a VOLUME or stores data, name that \
             directory in `data`, or it is lost with each new instance",
            names.join(", ")
        ));
    }

    // Under Compose, a page could find the other services at localhost without being told.
    let public = Vec::from_iter(draft.services.iter().filter(|it| it.is_public()).cloned());
    for service in public.iter().filter(|it| it.image.is_some() && it.env.is_empty()) {
        let others = public.iter().filter(|other| other.name != service.name);
        let urls = Vec::from_iter(others.map(|other| format!("`${{url.{}}}`", other.name)));
        if !urls.is_empty() {
            draft.check(format!(
                "service.{} is told no address: if its pages call another service, they look for \
                 it at localhost, until you set the image's variable for that with {}",
                service.name,
                urls.join(" or ")
            ));
        }
    }
}
