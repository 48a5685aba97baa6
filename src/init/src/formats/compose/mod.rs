//! Loads Compose files into one model, which has what `docker compose config` prints: all files
//! are merged, variables are filled in, and each value has its long form.
//!
//! The model differs in three ways. Paths are relative to the project's directory, durations are in
//! milliseconds, and it has neither the default network nor names that depend on the project's.
//! Keys are not checked against Compose's schema, so an unknown one stays, and can be reported.

mod finish;
mod long_forms;
mod merge;
mod short_syntax;

use self::{
    long_forms::Normalizer,
    merge::{merge, settle},
};
use super::{
    Malformed, Place,
    env_file::{EnvText, Syntax},
    interpolation::{Expander, Values, Variables},
    node::{Node, Value},
    yaml,
};
use crate::{
    project::Project,
    text::{join, parent},
};

/// Maximum length of a chain of `include` or `extends`.
const CHAIN_MAX: usize = 16;
/// What it costs to merge a document, in bytes. Each merge visits all that came before.
const DOCUMENT_BYTES: usize = 16 << 10;

/// Which files a reading sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Files {
    /// Those that a commit would contain. An env file that git ignores gives way to its template.
    Committed,
    /// Those that Compose would see on this machine.
    OnDisk,
}

/// The merged content of Compose files.
pub struct Model {
    /// A service's `env_file` keeps only the required files that were not found.
    pub content: Node,
    /// The variables of `.env`.
    pub variables: Variables,
    /// The services of whose `command` or `entrypoint` Compose ignores the end, with that key.
    pub cut_commands: Vec<(String, &'static str)>,
}

/// Loads `paths`, of which each overrides those before it. They are relative to `project`.
pub fn load(
    project: &Project<'_>,
    paths: &[String],
    files: Files,
    values: &mut dyn Values,
) -> Result<Model, Malformed> {
    let mut loader = Loader { project, files, expander: Expander::new(values), chain: Vec::new() };
    let mut variables = Variables::new();
    loader.read_variables(".env", &Variables::new(), &mut variables)?;

    let named = |path: &String| Node::new(Value::Text(path.clone()), loader.start_of(path));
    let paths: Vec<Node> = paths.iter().map(named).collect();
    let mut content = loader.load_project(&paths, &Scope { folder: "", variables: &variables })?;
    let mut cut_commands = Vec::new();
    for (name, service) in services_mut(&mut content) {
        loader.read_env_files(service, &variables)?;
        finish::add_implied_dependencies(service);
        cut_commands
            .extend(finish::split_commands(service)?.into_iter().map(|key| (name.clone(), key)));
    }
    Ok(Model { content, variables, cut_commands })
}

impl Model {
    /// Refuses a service that depends on one which no file defines.
    pub fn check_dependencies(&self) -> Result<(), Malformed> {
        let services = &self.content["services"];
        for (name, keys) in services.entries().flat_map(|(_, it)| it["depends_on"].entries()) {
            if services.get(name).is_none() && keys["required"].is_true() {
                return Err(keys.refuse("it depends on a service that no file defines"));
            }
        }
        Ok(())
    }
}

fn services_mut(content: &mut Node) -> impl Iterator<Item = (&String, &mut Node)> {
    content.get_mut("services").and_then(Node::map_mut).into_iter().flatten()
}

/// What the paths and the variables of a file refer to.
#[derive(Clone, Copy)]
struct Scope<'s> {
    /// Relative to the project's directory.
    folder: &'s str,
    variables: &'s Variables,
}

struct Loader<'l> {
    project: &'l Project<'l>,
    files: Files,
    expander: Expander<'l>,
    /// The files that are being included, and the services that are being extended.
    chain: Vec<String>,
}

impl Loader<'_> {
    /// Merges the files whose paths are the texts of `paths`.
    fn load_project(&mut self, paths: &[Node], scope: &Scope<'_>) -> Result<Node, Malformed> {
        let mut content = Node::default();
        for path in paths {
            self.enter(path.text().unwrap_or_default().to_owned(), path)?;
            for mut document in self.read_documents(path, scope)? {
                self.include(&mut document, scope)?;
                self.extend_all(&mut document, scope)?;
                merge(&mut content, document, "");
                settle(&mut content);
            }
            self.chain.pop();
        }
        for (_, service) in services_mut(&mut content) {
            finish::remove_repeated_items(service);
            finish::add_defaults(service, scope.folder);
            finish::inherit_variables(service, scope.variables, &mut self.expander.budget)?;
        }
        Ok(content)
    }

    /// Adds `link` to the chain. `cause` is the value that refers to it.
    fn enter(&mut self, link: String, cause: &Node) -> Result<(), Malformed> {
        if self.chain.contains(&link) {
            return Err(cause.refuse("it leads back to itself"));
        }
        if self.chain.len() >= CHAIN_MAX {
            return Err(cause.refuse("its chain of `include` and `extends` is too long"));
        }
        self.chain.push(link);
        Ok(())
    }

    fn start_of(&self, path: &str) -> Place {
        Place::start_of(&self.project.locate(path).unwrap_or_default())
    }

    /// The documents of one file, with their variables filled in and in their long forms.
    fn read_documents(&mut self, path: &Node, scope: &Scope<'_>) -> Result<Vec<Node>, Malformed> {
        let name = path.text().unwrap_or_default();
        let is_visible = self.files == Files::OnDisk || self.project.has(name);
        let text = if is_visible { self.project.read_ignored(name) } else { None };
        let text =
            text.ok_or_else(|| path.refuse("it names a file that is not in the repository"))?;
        self.expander.budget.spend(text.len()).map_err(|why| path.refuse(why))?;

        let start = self.start_of(name);
        let mut documents = yaml::parse(&text, &start, &mut self.expander.budget)?;
        if documents.is_empty() {
            return Err(start.refuse("the file is empty"));
        }
        for document in &mut documents {
            self.expander.budget.spend(DOCUMENT_BYTES).map_err(|why| document.refuse(why))?;
            document.take("version");
            self.interpolate(document, scope.variables)?;
            let budget = &mut self.expander.budget;
            Normalizer { folder: scope.folder, budget }.normalize(document, "")?;
        }
        Ok(documents)
    }

    fn interpolate(&mut self, node: &mut Node, variables: &Variables) -> Result<(), Malformed> {
        if let Some(text) = node.text() {
            let expanded =
                self.expander.expand(text, &[variables]).map_err(|why| node.refuse(why))?;
            node.value = Value::Text(expanded.text);
            node.is_open = expanded.is_open;
        }
        node.children_mut().into_iter().try_for_each(|child| self.interpolate(child, variables))
    }

    /// Puts the included projects below `document`, which may override them.
    fn include(&mut self, document: &mut Node, scope: &Scope<'_>) -> Result<(), Malformed> {
        for item in document.take("include").unwrap_or_default().items() {
            let paths = item["path"].items();
            let first = paths.first().and_then(Node::text);
            let first = first.ok_or_else(|| item.refuse("`include` needs a path"))?;
            let folder = item["project_directory"].text().unwrap_or(parent(first));
            let variables = self.variables_of_included(item, folder, scope.variables)?;

            let mut included =
                self.load_project(paths, &Scope { folder, variables: &variables })?;
            included.take("name");
            merge(&mut included, std::mem::take(document), "");
            *document = included;
        }
        Ok(())
    }

    /// The variables of an included project. Those of the including one win.
    fn variables_of_included(
        &mut self,
        item: &Node,
        folder: &str,
        outer: &Variables,
    ) -> Result<Variables, Malformed> {
        let mut variables = Variables::new();
        if item["env_file"].items().is_empty() {
            self.read_variables(&join(folder, ".env"), outer, &mut variables)?;
        }
        for path in item["env_file"].texts() {
            self.read_variables(path, outer, &mut variables)?;
        }
        let bytes = outer.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.expander.budget.spend(bytes).map_err(|why| item.refuse(why))?;
        variables.extend(outer.clone());
        Ok(variables)
    }

    fn extend_all(&mut self, document: &mut Node, scope: &Scope<'_>) -> Result<(), Malformed> {
        let mut extended = Vec::new();
        for (name, service) in document["services"].entries() {
            if !service["extends"].is_null() {
                extended.push((name.to_owned(), self.extend(service, document, scope)?));
            }
        }
        if let Some(services) = document.get_mut("services") {
            extended.into_iter().for_each(|(name, service)| services.set(&name, service));
        }
        Ok(())
    }

    /// `service` of `document`, merged onto the service that it extends.
    fn extend(
        &mut self,
        service: &Node,
        document: &Node,
        scope: &Scope<'_>,
    ) -> Result<Node, Malformed> {
        self.expander.budget.spend(service.bytes()).map_err(|why| service.refuse(why))?;
        let mut own = service.clone();
        let Some(extends) = own.take("extends").filter(|it| !it.is_null()) else { return Ok(own) };

        let name = extends["service"].text().unwrap_or_default();
        let mut other = Node::default();
        let mut document = document;
        let mut scope = *scope;
        if let Some(path) = extends["file"].text() {
            scope.folder = parent(path);
            for more in self.read_documents(&extends["file"], &scope)? {
                merge(&mut other, more, "");
            }
            document = &other;
        }
        let base = document["services"].get(name);
        let base =
            base.ok_or_else(|| extends.refuse("it extends a service that does not exist"))?;

        self.enter(format!("{:?} {name}", base.place), &extends)?;
        let mut base = self.extend(base, document, &scope)?;
        self.chain.pop();
        settle(&mut base);
        let effect = own.effect;
        own.effect = Default::default();
        merge(&mut base, own, "services.*");
        base.effect = effect;
        Ok(base)
    }

    fn find_env_file(&self, path: &str) -> Option<EnvText> {
        match self.files {
            Files::Committed => EnvText::find(self.project, path),
            Files::OnDisk => EnvText::read(self.project, path),
        }
    }

    /// Adds the variables of the env file `path` to `own`, if there is such a file.
    fn read_variables(
        &mut self,
        path: &str,
        outer: &Variables,
        own: &mut Variables,
    ) -> Result<(), Malformed> {
        if let Some(file) = self.find_env_file(path) {
            file.assign(&mut self.expander, Syntax::Usual, &[outer], own)?;
        }
        Ok(())
    }

    /// Moves the variables of the service's env files into its `environment`, whose own ones win.
    fn read_env_files(&mut self, service: &mut Node, outer: &Variables) -> Result<(), Malformed> {
        let Some(list) = service.take("env_file") else { return Ok(()) };
        let declared = service.take("environment").unwrap_or_default();
        let with_value = |(name, node): (&str, &Node)| Some((name.into(), node.text()?.into()));
        let known: Variables = declared.entries().filter_map(with_value).collect();

        let mut environment = list.derive(Value::Null);
        let mut earlier = Variables::new();
        let mut missing = Vec::new();
        for item in list.items() {
            let Some(file) = self.find_env_file(item["path"].text().unwrap_or_default()) else {
                if item["required"].is_null() || item["required"].is_true() {
                    missing.push(item.clone());
                }
                continue;
            };
            let is_raw = item["format"].text() == Some("raw");
            let syntax = if is_raw { Syntax::Raw } else { Syntax::Usual };
            for (name, value) in
                file.assign(&mut self.expander, syntax, &[outer, &known], &mut earlier)?
            {
                let mut node = item.derive_text(&value);
                // An empty value in such a file is usually a blank to fill in.
                node.is_open = value.is_empty();
                environment.set(&name, node);
            }
        }

        declared.entries().for_each(|(name, node)| environment.set(name, node.clone()));
        if !environment.is_null() {
            service.set("environment", environment);
        }
        if !missing.is_empty() {
            service.set("env_file", list.derive(Value::List(missing)));
        }
        Ok(())
    }
}
