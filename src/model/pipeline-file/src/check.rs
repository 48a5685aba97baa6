//! Checks that the parts of a pipeline file are consistent with each other. Individual values are
//! checked where they are read.

use std::collections::BTreeMap;

use swell_analysis::kayenta::POINTS_MIN;
use swell_values::{
    ids::ServiceName,
    units::{Amount, BasisPoints, Millis},
};

use crate::{
    Deploy, Diagnostic, MAIN_IMAGE, Oversize, PRODUCTS_MAX, PipelineFile, Port, Probe, Service,
    Start, Strategy, Variable,
    read::{DIAGNOSTICS_MAX, nearest},
    variables,
};

/// The hint for a setting that needs a service that speaks HTTP.
const GIVE_HTTP: &str = "give a service `health = { port = \"http\", http = \"/\" }`";

/// Adds the contradictions in `file` to `found`. Sections that already have problems are skipped,
/// because checking a partly read section would give misleading messages.
pub(super) fn check(file: &PipelineFile, found: &mut Vec<Diagnostic>) {
    let broken = found.iter().map(|diagnostic| section_of(&diagnostic.path).to_owned()).collect();
    let mut checker = Checker { file, broken, found };
    for (name, service) in &file.service {
        checker.service(&format!("service.{name}"), service);
        checker.callers(name, service);
    }

    for (name, accessory) in &file.accessory {
        checker.accessory(name, accessory);
    }
    checker.fixed_ports();
    checker.built_images();
    checker.test();
    checker.size();
    for (name, task) in &file.task {
        let path = format!("task.{name}");
        checker.texts(&path, &task.command, &task.env, &|_| false);
        let inherited = file.service_of_task(task);
        let service =
            inherited.and_then(|name| file.service.get(name).or(file.accessory.get(name)));
        checker.args(&path, task.args.as_deref(), service, &|_| false);
        checker.doubly_set(&path, &task.env, task.secrets.keys());
        if file.accessory_of_task(task).is_none() {
            checker.known_service(&format!("{path}.service"), task.service.as_ref());
        }
        if task.time_zone.is_some() && task.cron.is_none() {
            checker.contradiction(
                &format!("{path}.time_zone"),
                "a time zone needs `cron`",
                "add `cron`, or remove `time_zone`",
            );
        }
    }

    for (name, settings) in &file.environment {
        let has_port = |port: &str| {
            file.service
                .values()
                .all(|service| service.ports.keys().any(|name| name.as_str() == port))
        };
        checker.texts(&format!("environment.{name}"), &[], &settings.env, &has_port);
    }

    for (name, deploy) in &file.deploy {
        checker.deploy(&format!("deploy.{name}"), deploy);
        if deploy.follows.as_ref() == Some(name) {
            checker.contradiction(
                &format!("deploy.{name}.follows"),
                "an environment cannot follow itself",
                "name another environment",
            );
        }
    }
}

/// The section that a key path belongs to, such as `service.api` for `service.api.health.port`. A
/// shorter path is returned whole.
fn section_of(path: &str) -> &str {
    let mut dots = path.match_indices('.').map(|(at, _)| at);
    dots.nth(1).map_or(path, |at| &path[..at])
}

struct Checker<'c> {
    file: &'c PipelineFile,
    broken: Vec<String>,
    found: &'c mut Vec<Diagnostic>,
}

impl Checker<'_> {
    fn add(
        &mut self,
        path: &str,
        code: &'static str,
        message: impl Into<String>,
        help: Option<String>,
    ) {
        let is_broken = self.broken.iter().any(|broken| broken == section_of(path));
        if !is_broken && self.found.len() < DIAGNOSTICS_MAX {
            self.found.push(self.file.marks.diagnostic(path, code, message.into(), help));
        }
    }

    /// Whether `service` runs in an image. None means a task that has no service.
    fn has_image(&self, service: Option<&Service>) -> bool {
        let has_own = |one: &Service| one.image.is_some() || one.build.is_some();
        self.file.build.dockerfile.is_some() || service.is_some_and(has_own)
    }

    /// Reports a file whose release would be too large to send to a target.
    fn size(&mut self) {
        let Err(oversize) = self.file.check_size() else { return };
        let path = match self.file.largest_environment() {
            Some(name) => format!("environment.{name}.env"),
            None => "service".to_owned(),
        };
        self.add(&path, "too_large", oversize.to_string(), Some(Oversize::HINT.to_owned()));
    }

    /// Reports a Dockerfile whose image nothing would run, and too many Dockerfiles.
    fn built_images(&mut self) {
        let file = self.file;
        let is_run = file.programs().any(|one| file.image_of(one) == Some(MAIN_IMAGE));
        if file.build.dockerfile.is_some() && !file.service.is_empty() && !is_run {
            let message = "no service runs the built image, because each names its own";
            let help = "remove `image` or `build` from a service";
            self.contradiction("build.dockerfile", message, help);
        }

        let count = file.products().len();
        if count > PRODUCTS_MAX {
            let message = format!(
                "the file has {count} built images and tables of `files`, at most {PRODUCTS_MAX} \
                 are possible"
            );
            let help = "let services share an image, or split the pipeline".to_owned();
            self.add("service", "too_many", message, Some(help));
        }
    }

    /// Checks the image and the accessories of `[test]`.
    fn test(&mut self) {
        let file = self.file;
        let Some(test) = &file.test else { return };
        if let Some(name) = &test.service {
            self.known_service("test.service", Some(name));
            if file.service.contains_key(name) && file.image_of_tests().is_none() {
                let message = format!("`{name}` runs no built image");
                self.contradiction("test.service", message, "remove `service`");
            }
        } else if file.builds_images() && file.image_of_tests().is_none() {
            let message = "the file builds several images, and `test` does not say where it runs";
            let help = Some("add `service = \"NAME\"`".to_owned());
            self.add("test", "missing_key", message, help);
        }

        for name in &test.accessories {
            let help = match file.accessory.get(name) {
                None => format!("add a section `[accessory.{name}]`"),
                Some(accessory) if self.has_image(Some(accessory)) => continue,
                Some(_) => format!("add `image` to `[accessory.{name}]`"),
            };
            let message = format!("there is no accessory `{name}` with an image");
            self.add("test.accessories", "undefined", message, Some(help));
        }
    }

    /// Checks the keys that need an image, or that give one.
    fn image(&mut self, path: &str, service: &Service) {
        if service.image.is_some() && service.build.is_some() {
            let message = format!("`{path}` has both `image` and `build`");
            self.contradiction(&format!("{path}.build"), message, "remove one of the two");
        }
        if self.has_image(Some(service)) {
            return;
        }
        if self.file.builds_images() {
            let message = format!("`{path}` has no image, and this file packages no files");
            self.add(path, "missing_key", message, Some("add `build` or `image`".to_owned()));
        } else if !service.mounted_files.is_empty() {
            let message = "`files` are mounted into an image, but there is no image";
            let help = "package the files, and read them from the working directory";
            self.contradiction(&format!("{path}.files"), message, help);
        }
    }

    fn published_ports(&mut self, path: &str, service: &Service) {
        if service.publish.is_empty() {
            return;
        }
        let path = format!("{path}.publish");
        if !service.is_private() {
            let message = "a service on the host's network listens on the target's ports itself";
            self.contradiction(&path, message, "write the numbers in `ports`");
        } else if service.start == Start::Beside {
            let message = "a published port leads to one instance, so the service starts in place";
            self.contradiction(&path, message, "remove `start`");
        }
    }

    fn args(
        &mut self,
        path: &str,
        args: Option<&[String]>,
        service: Option<&Service>,
        has_port: &dyn Fn(&str) -> bool,
    ) {
        let Some(args) = args else { return };
        let path = format!("{path}.args");
        if !self.has_image(service) {
            let message = format!("`{path}` replaces an image's CMD, but there is no image");
            self.contradiction(&path, message, "put the arguments into `command`");
        }
        self.words(&path, args, has_port);
    }

    /// Reports the keys that do not fit the built-in file server.
    fn file_server(&mut self, path: &str, service: &Service) {
        let obstacles = [
            (!service.command.is_empty(), "has no `command`", "remove `command`"),
            (self.has_image(Some(service)), "runs in no image", "package the files instead"),
            (service.ports.len() > 1, "has one port", "remove `ports`"),
        ];
        for (is_found, fact, help) in obstacles {
            if is_found {
                let message = format!("a service with `static` {fact}");
                self.contradiction(&format!("{path}.static"), message, help);
            }
        }
    }

    fn service(&mut self, path: &str, service: &Service) {
        if service.files.is_some() {
            self.file_server(path, service);
        } else if service.command.is_empty() && !self.has_image(Some(service)) {
            let help = Some("add `command = [\"bin/name\"]`, or `image = \"NAME\"`".to_owned());
            self.add(
                path,
                "missing_key",
                format!("`{path}` has neither a command nor an image"),
                help,
            );
        }

        self.image(path, service);
        self.published_ports(path, service);

        if !service.proxy.is_default() && service.traffic_port().is_none() {
            let message = format!("`{path}.proxy` has no effect without a port for requests");
            let help = Some("add `ports = { http = \"auto\" }` to the service".to_owned());
            self.add(&format!("{path}.proxy"), "contradiction", message, help);
        }

        let has_port = |port: &str| service.ports.keys().any(|name| name.as_str() == port);
        self.texts(path, &service.command, &service.env, &has_port);
        self.args(path, service.args.as_deref(), Some(service), &has_port);
        self.words(&format!("{path}.health.command"), &service.health.command, &has_port);
        self.doubly_set(path, &service.env, service.secrets.keys());
        if let Probe::Http { port, .. } | Probe::Tcp { port } = service.health.probe() {
            if !has_port(port.as_str()) {
                let help = Self::which_port(path, service, port.as_str());
                self.add(
                    &format!("{path}.health.port"),
                    "undefined",
                    format!("`{path}` has no port `{port}` to probe"),
                    Some(help),
                );
            }
        } else if service.health.http.is_some() {
            let help = Self::which_port(path, service, "http");
            let message = format!("`{path}.health` does not say which port to probe");
            self.add(&format!("{path}.health.http"), "missing_key", message, Some(help));
        }
    }

    fn callers(&mut self, name: &ServiceName, service: &Service) {
        if !service.proxy.callers.is_empty() && name.as_str().contains('.') {
            let message = format!("`{name}` cannot have callers, because its name has a dot");
            self.contradiction(&format!("service.{name}.proxy"), message, "rename the service");
        }
    }

    fn accessory(&mut self, name: &ServiceName, accessory: &Service) {
        let path = format!("accessory.{name}");
        self.service(&path, accessory);

        if self.file.service.contains_key(name) {
            self.contradiction(&path, format!("`{name}` is also a service"), "rename one of them");
        }

        let is_unnumbered = |port: &Port| *port == Port::Auto && !accessory.awaits_image_ports;
        for (port, _) in accessory.ports.iter().filter(|(_, port)| is_unnumbered(port)) {
            let message = "clients reach an accessory by its name and a fixed port";
            self.contradiction(&format!("{path}.ports.{port}"), message, "write the port's number");
        }

        let refused = [
            ("instances", accessory.instances.is_some(), "has one instance"),
            ("static", accessory.files.is_some(), "serves no files"),
            ("start", accessory.start == Start::Beside, "starts in place"),
            ("proxy", !accessory.proxy.is_default(), "gets no requests from gateways"),
        ];
        for (key, is_set, fact) in refused {
            if is_set {
                let message = format!("an accessory {fact}");
                self.contradiction(&format!("{path}.{key}"), message, format!("remove `{key}`"));
            }
        }
    }

    /// Reports a task of an accessory that a rollout of the application should run.
    fn own_task(&mut self, path: &str, name: Option<&String>) {
        let file = self.file;
        let task = name.and_then(|name| file.task.get(name));
        if let Some(accessory) = task.and_then(|task| file.accessory_of_task(task)) {
            let message = format!("a deploy runs no task of the accessory `{accessory}`");
            self.contradiction(path, message, "let the task inherit from a service");
        }
    }

    fn known_service(&mut self, path: &str, name: Option<&ServiceName>) {
        let is_reported = self.broken.iter().any(|broken| broken.starts_with("service"));
        if let Some(name) =
            name.filter(|name| !self.file.service.contains_key(*name) && !is_reported)
        {
            self.add(
                path,
                "undefined",
                format!("there is no service `{name}`"),
                Some(format!("add a section `[service.{name}]`")),
            );
        }
    }

    fn which_port(path: &str, service: &Service, meant: &str) -> String {
        let names: Vec<_> = service.ports.keys().map(|name| name.as_str()).collect();
        match (nearest(meant, names.iter().copied()), names.is_empty()) {
            (Some(near), _) => format!("write `port = \"{near}\"`"),
            (None, true) if path.starts_with("accessory.") => {
                format!("add `ports = {{ {meant} = NUMBER }}` to the accessory")
            }
            (None, true) => format!("add `ports = {{ {meant} = \"auto\" }}` to the service"),
            (None, false) => format!("its ports are: {}", names.join(", ")),
        }
    }

    /// Reports services with the same fixed port.
    fn fixed_ports(&mut self) {
        let mut taken: BTreeMap<(u16, &str), String> = BTreeMap::new();
        let file = self.file;
        for (name, service) in file.named_programs() {
            let kind = if file.service.contains_key(name) { "service" } else { "accessory" };
            let fixed = service.fixed_ports();
            let fixed = fixed.map(|(port, number)| (format!("ports.{port}"), number, "tcp"));
            let published = service.publish.iter();
            let published = published.map(|it| ("publish".to_owned(), it.outer, it.protocol()));
            for (key, number, protocol) in fixed.chain(published) {
                let path = format!("{kind}.{name}.{key}");
                if let Some(other) = taken.insert((number, protocol), path.clone()) {
                    let help = Some("give it another number, or \"auto\"".to_owned());
                    self.add(
                        &path,
                        "contradiction",
                        format!("port {number} is already used by `{other}`"),
                        help,
                    );
                }
            }
        }
    }

    fn doubly_set<'k>(
        &mut self,
        path: &str,
        env: &BTreeMap<String, String>,
        secrets: impl Iterator<Item = &'k String>,
    ) {
        for name in secrets.filter(|name| env.contains_key(*name)) {
            let message = format!("`{name}` is set by `{path}.env` and by `{path}.secrets`");
            self.add(
                &format!("{path}.secrets.{name}"),
                "contradiction",
                message,
                Some("remove one of the two".to_owned()),
            );
        }
    }

    /// Checks every `${…}` of a command and its environment variables.
    fn texts(
        &mut self,
        path: &str,
        command: &[String],
        env: &BTreeMap<String, String>,
        has_port: &dyn Fn(&str) -> bool,
    ) {
        self.words(&format!("{path}.command"), command, has_port);
        for (name, value) in env {
            self.text(&format!("{path}.env.{name}"), value, has_port);
        }
    }

    fn words(&mut self, path: &str, words: &[String], has_port: &dyn Fn(&str) -> bool) {
        for (index, word) in words.iter().enumerate() {
            self.text(&format!("{path}[{index}]"), word, has_port);
        }
    }

    fn text(&mut self, path: &str, text: &str, has_port: &dyn Fn(&str) -> bool) {
        match variables(text) {
            Err(error) => self.add(path, "bad_variable", error.to_string(), None),
            Ok(variables) => {
                for variable in variables {
                    if let Variable::Domain(Some(name)) | Variable::Url(Some(name)) = &variable {
                        self.known_service(path, Some(name));
                    }
                    let Variable::Port(port) = variable else { continue };
                    if !has_port(port.as_str()) {
                        let help =
                            Some(match path.starts_with("task.") || path.starts_with("deploy.") {
                                true => "a task has no ports".to_owned(),
                                false => format!("add `{port}` to the service's `ports`"),
                            });
                        self.add(
                            path,
                            "undefined",
                            format!("`${{port.{port}}}`: there is no port `{port}`"),
                            help,
                        );
                    }
                }
            }
        }
    }

    fn deploy(&mut self, path: &str, deploy: &Deploy) {
        for (key, task) in [("before", &deploy.before), ("after", &deploy.after)] {
            self.own_task(&format!("{path}.{key}"), task.as_ref());
            let Some(task) = task.as_ref().filter(|task| !self.file.task.contains_key(*task))
            else {
                continue;
            };
            let help = match nearest(task, self.file.task.keys().map(String::as_str)) {
                Some(near) => format!("did you mean \"{near}\"?"),
                None => format!("add a section `[task.{task}]`"),
            };
            if !self.broken.iter().any(|broken| broken == &format!("task.{task}")) {
                self.add(
                    &format!("{path}.{key}"),
                    "undefined",
                    format!("there is no task `{task}`"),
                    Some(help),
                );
            }
        }

        let is_one_wave = deploy.waves == [Amount::Share(BasisPoints::ALL)];
        if deploy.strategy != Strategy::Canary && !is_one_wave {
            let help = Some("remove `waves`, or write `strategy = \"canary\"`".to_owned());
            self.add(&format!("{path}.waves"), "contradiction", "only a canary has waves", help);
        }

        self.traffic(path, deploy);
        // Skip these checks if a service has a problem. That problem is already reported, and could
        // make them fail too.
        if !self.broken.iter().any(|broken| broken.starts_with("service")) {
            self.gates(path, deploy);
            self.split(path, deploy);
        }
    }

    fn contradiction(&mut self, path: &str, message: impl Into<String>, help: impl Into<String>) {
        self.add(path, "contradiction", message, Some(help.into()));
    }

    /// Checks that the traffic steps fit the strategy and the waves.
    fn traffic(&mut self, path: &str, deploy: &Deploy) {
        let at = format!("{path}.traffic");
        let steps = deploy.traffic.len();
        if steps > 0 && deploy.strategy != Strategy::Canary {
            self.contradiction(
                &at,
                "only a canary has traffic steps",
                "remove `traffic`, or write `strategy = \"canary\"`",
            );
        } else if steps > 0 && steps != deploy.waves.len() {
            self.contradiction(
                &at,
                format!("{steps} traffic steps for {} waves", deploy.waves.len()),
                "write one step for each of `waves`, of which there are four by default",
            );
        }

        if deploy.analysis.is_some()
            && deploy.bake == Millis(0)
            && deploy.strategy != Strategy::Rolling
        {
            let message = "traffic is judged during the bake, and `bake` is 0s";
            self.contradiction(
                &format!("{path}.analysis"),
                message,
                "write `bake = \"5m\"`, or remove `analysis`",
            );
        }
    }

    /// Checks that each HTTP gate has a service, and that the bake is long enough for each
    /// comparison to collect its values.
    fn gates(&mut self, path: &str, deploy: &Deploy) {
        for (place, gate) in deploy.gates.iter().enumerate() {
            let at = format!("{path}.gates[{place}]");
            if !gate.command.is_empty() {
                self.words(&format!("{at}.command"), &gate.command, &|_| false);
                self.known_service(&at, gate.service.as_ref());
            }
            if gate.http.is_some() && self.file.service_of(gate).is_none() {
                let speaking =
                    self.file.service.iter().filter(|(_, service)| service.speaks_http());
                let names: Vec<&str> = speaking.map(|(name, _)| name.as_str()).collect();
                match names.first() {
                    None => self.contradiction(
                        &at,
                        "an HTTP gate needs a service that speaks HTTP",
                        GIVE_HTTP,
                    ),
                    Some(first) => self.contradiction(
                        &at,
                        format!(
                            "an HTTP gate must name one of the services that speak HTTP: {}",
                            names.join(", ")
                        ),
                        format!("write `service = \"{first}\"` in the gate"),
                    ),
                }
            }

            let window = gate.window(deploy.bake);
            let least = Millis(window.0.saturating_mul(POINTS_MIN as u64));
            if gate.compare.is_some() && deploy.bake < least {
                let message = format!(
                    "a comparison needs {POINTS_MIN} values, {window} apart, and `bake` is {}",
                    deploy.bake
                );
                self.contradiction(
                    &at,
                    message,
                    format!("write `bake = \"{least}\"`, or use a shorter range in the query"),
                );
            }
        }
    }

    /// Checks the settings that need both releases to run at once behind a gateway. Reports only
    /// the first such setting, because all of them would fail for the same reason.
    fn split(&mut self, path: &str, deploy: &Deploy) {
        let needs = [
            ("strategy", deploy.strategy == Strategy::BlueGreen, "blue-green"),
            (
                "traffic",
                !deploy.traffic.is_empty() && deploy.strategy == Strategy::Canary,
                "splitting traffic",
            ),
            ("sticky", deploy.sticky.is_some(), "keeping users on one release"),
            ("analysis", deploy.analysis.is_some(), "analysis of traffic"),
            (
                "gates",
                deploy.gates.iter().any(|gate| gate.compare.is_some()),
                "comparing two releases",
            ),
            (
                "keep_warm",
                ![Millis(0), Deploy::default().keep_warm].contains(&deploy.keep_warm),
                "keeping the old release warm",
            ),
        ];

        let Some((key, _, what)) = needs.into_iter().find(|(_, is_asked, _)| *is_asked) else {
            return;
        };
        let at = format!("{path}.{key}");
        let file = self.file;
        if deploy.strategy == Strategy::Rolling {
            let message = format!(
                "{what} needs both releases at once, but a rolling deploy replaces one by the other"
            );
            return self.contradiction(
                &at,
                message,
                format!("remove `{key}`, or write `strategy = \"canary\"`"),
            );
        }

        if !file.service.values().any(Service::speaks_http) {
            self.contradiction(&at, format!("{what} needs a service that speaks HTTP"), GIVE_HTTP);
        }
        for (name, service) in file
            .service
            .iter()
            .filter(|(_, service)| service.speaks_http() && !service.can_be_split())
        {
            let (obstacle, help) = match service.fixed_ports().next() {
                Some((port, _)) => (
                    "has a fixed port",
                    format!("write `{port} = \"auto\"` in the `ports` of `[service.{name}]`"),
                ),
                None if !service.publish.is_empty() => {
                    ("publishes a port", format!("remove `{key}`, or `publish`"))
                }
                None if !service.data.is_empty() => (
                    "has `data`, and starts in place",
                    format!(
                        "if two instances may share its data, write `start = \"beside\"` in `[service.{name}]`"
                    ),
                ),
                None => {
                    ("starts in place", format!("write `start = \"beside\"` in `[service.{name}]`"))
                }
            };

            self.contradiction(
                &at,
                format!("{what} needs both releases at once, but `service.{name}` {obstacle}"),
                help,
            );
        }
    }
}
