//! The databases, caches and queues that become accessories, and how an application reaches them.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    draft::{Draft, Service},
    render::string,
    secrets::{Source, marker},
    text::{capture, matches},
    variables::EnvFile,
};

/// A kind of store.
#[derive(Debug, PartialEq, Eq)]
pub struct Store {
    /// A pattern for the names of its images, without registry and tag.
    images: &'static str,
    /// The program that an image runs if its arguments begin with an option.
    pub program: &'static str,
    pub port: u16,
    /// The directory of its files. Empty if it keeps none.
    data: &'static str,
}

const POSTGRES: Store = Store {
    images: "postgres(ql)?|postgis|pgvector|timescaledb(-ha)?",
    program: "postgres",
    port: 5432,
    data: "/var/lib/postgresql/data",
};
const MYSQL: Store = Store {
    images: "mysql(-server)?|mariadb|percona(-server)?",
    program: "mysqld",
    port: 3306,
    data: "/var/lib/mysql",
};
const REDIS: Store = Store {
    images: "redis(mod|-stack|-stack-server)?|valkey|keydb|dragonfly",
    program: "redis-server",
    port: 6379,
    data: "/data",
};
const MONGO: Store = Store {
    images: "mongo(db)?(-community-server)?",
    program: "mongod",
    port: 27017,
    data: "/data/db",
};

/// The address of the accessory `redis`.
const REDIS_URL: &str = "redis://redis:6379/0";

/// The variables that say which kind of database an application uses.
const SELECTS_DATABASE: &str = concat!(
    r"(\A|_)(DB|DATABASE|SQL)",
    r"(_(CLIENT|TYPE|DRIVER|DIALECT|ENGINE|CONNECTION|ADAPTER|BACKEND|PROVIDER))?\z",
);
/// A switch that turns Redis off, as `NAME=VALUE`.
const WITHOUT_REDIS: &str = r"(?i)(\A|_)(REDIS_ENABLED?|(USE|ENABLE)_REDIS)=(false|no|off|0)\z";

const fn store(name: &'static str, port: u16, data: &'static str) -> Store {
    Store { images: name, program: name, port, data }
}

const STORES: &[Store] = &[
    POSTGRES,
    MYSQL,
    REDIS,
    MONGO,
    store("memcached", 11211, ""),
    store("rabbitmq", 5672, "/var/lib/rabbitmq"),
    store("elasticsearch", 9200, "/usr/share/elasticsearch/data"),
    store("opensearch", 9200, "/usr/share/opensearch/data"),
    store("meilisearch", 7700, "/meili_data"),
    store("clickhouse-server", 8123, "/var/lib/clickhouse"),
    store("minio", 9000, "/data"),
    store("nats", 4222, ""),
];

/// The name of `image` without its registry, its owner and its tag.
pub fn short_name(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image).rsplit('/').next().unwrap_or(image);
    name.split(':').next().unwrap_or(name)
}

impl Store {
    /// The kind of store that `image` runs.
    pub fn of_image(image: &str) -> Option<&'static Self> {
        STORES.iter().find(|store| matches(&format!("^({})$", store.images), short_name(image)))
    }

    /// Whether the store has a schema that migrations change.
    pub fn is_sql(&self) -> bool {
        [POSTGRES, MYSQL].contains(self)
    }

    /// Whether this module knows how to set the store up, and how applications reach it.
    pub fn can_be_connected(&self) -> bool {
        [POSTGRES, MYSQL, REDIS, MONGO].contains(self)
    }

    /// Gives `accessory` the store's usual data directory and stop signal, if it lacks them.
    /// `image` is the one that it runs, or on which its build is based.
    pub fn complete(&self, draft: &mut Draft, accessory: &mut Service, image: &str) {
        let mut data = self.data;
        if *self == POSTGRES {
            // With SIGTERM, PostgreSQL waits for its idle clients.
            accessory.other.entry("stop.signal").or_insert(string("INT"));
            let major = capture(r":(?:.*pg)?(\d+)", image).and_then(|it| it.parse::<u32>().ok());
            if major.is_none_or(|major| major >= 18) {
                data = "/var/lib/postgresql";
                keep_old_postgres_path(accessory);
            }
            if major.is_none() {
                let why = "a new major version cannot read the old files";
                draft.check(format!(
                    "accessory.{}: add a version to `{image}`; {why}",
                    accessory.name
                ));
            }
        }
        if *self == MONGO {
            accessory.disposable.push("/data/configdb".to_owned());
        }
        if accessory.data.is_empty() && !data.is_empty() {
            accessory.data.insert(accessory.name.clone(), Some(data.to_owned()));
        }
    }
}

/// PostgreSQL 18 moved its files, and refuses a volume at the old path unless `PGDATA` names it.
fn keep_old_postgres_path(accessory: &mut Service) {
    let has_old_path = accessory.data.values().flatten().any(|path| path == POSTGRES.data);
    if has_old_path && !accessory.has_variable("PGDATA") {
        accessory.set("PGDATA", POSTGRES.data);
        accessory.disposable.push("/var/lib/postgresql".to_owned());
    }
}

/// What shows that an application without a Compose file needs a store.
pub struct Evidence<'e> {
    /// The text of the files that list its dependencies and its add-ons.
    pub dependencies: &'e str,
    /// The variables that it reads.
    pub variables: &'e BTreeSet<String>,
    pub example: &'e EnvFile,
    /// Whether its code or its dependencies mention SQLite.
    pub knows_sqlite: bool,
    /// The images of the stores that it declares for production.
    pub declared: &'e [String],
    /// The images of the stores that its developers run.
    pub tried: &'e [String],
    /// Whether it may need stores that no file names.
    pub may_guess: bool,
    /// The variables that its image sets.
    pub given: &'e BTreeSet<String>,
    /// The values with which it will run. They outrank its dependencies.
    pub values: &'e BTreeMap<String, String>,
}

/// The one of `values` that makes an application use SQLite, whichever other drivers it has.
pub fn selector_of_sqlite(values: &BTreeMap<String, String>) -> Option<&str> {
    let selects = |(name, value): &(&String, &String)| {
        matches(SELECTS_DATABASE, name) && !name.contains("TEST") && matches("(?i)sqlite", value)
    };
    values.iter().find(selects).map(|(name, _)| name.as_str())
}

impl Evidence<'_> {
    fn declares(&self, store: &Store) -> bool {
        self.declared.iter().any(|image| Store::of_image(image) == Some(store))
    }

    /// The image that the project runs for `store`, if that has a version, or else `usual`.
    fn image(&self, store: &Store, usual: &str) -> String {
        let is_it =
            |image: &&String| Store::of_image(image) == Some(store) && matches(r":.*\d", image);
        self.declared.iter().chain(self.tried).find(is_it).cloned().unwrap_or(usual.to_owned())
    }
}

/// The kind of store that `accessory` is, unless it is built.
pub fn store_of(accessory: &Service) -> Option<&'static Store> {
    Store::of_image(accessory.image.as_deref()?)
}

/// Adds an accessory for each store that the application declares, or has both a client and a
/// variable for. A variable that has a value already says where the store is, so it gets none.
pub fn attach(draft: &mut Draft, web: &mut Service, evidence: &Evidence<'_>) {
    if !draft.accessories.iter().filter_map(store_of).any(Store::is_sql) {
        attach_sql(draft, web, evidence);
    }

    let named = |pattern| evidence.variables.iter().filter(move |name| matches(pattern, name));
    let has = |draft: &Draft, store| draft.accessories.iter().any(|it| store_of(it) == Some(store));
    let urls: Vec<_> = named("^((RQ_)?REDIS\\w*|CELERY_BROKER|BROKER)_UR[LI]$").collect();
    let hosts: Vec<_> = named("^REDIS_HOST$").collect();
    let has_client = matches(r"(?i)\b(io|p)?redis\b|sidekiq|\bbull(mq)?\b", evidence.dependencies);
    let is_placed = urls.iter().chain(&hosts).any(|name| web.has_variable(name));
    let is_off =
        evidence.values.iter().any(|(name, it)| matches(WITHOUT_REDIS, &format!("{name}={it}")));
    let is_likely =
        evidence.may_guess && has_client && urls.len() + hosts.len() > 0 && !is_placed && !is_off;
    if !has(draft, &REDIS) && (is_likely || evidence.declares(&REDIS)) {
        add(draft, &REDIS, Service::named("redis"), "redis:7", evidence);
        // Further variables ask for a second server, or for TLS.
        let has_main = urls.iter().any(|name| *name == "REDIS_URL");
        let is_further = |name: &str| has_main && matches("^REDIS_\\w+_UR[LI]$", name);
        urls.iter().filter(|it| !is_further(it)).for_each(|name| web.set(name, REDIS_URL));
        hosts.iter().for_each(|name| web.set(name, "redis"));
    }

    if !has(draft, &MONGO)
        && (evidence.may_guess && matches("(?i)mongo", evidence.dependencies)
            || evidence.declares(&MONGO))
        && let Some(name) =
            named("^(MONGO\\w*|DATABASE|DB)_UR[LI]$").find(|it| !web.has_variable(it))
    {
        add(draft, &MONGO, Service::named("mongo"), "mongo:8", evidence);
        web.set(name, "mongodb://mongo:27017/app");
    }
}

/// Sets the variable `name` to a `property` of the accessory that [`attach`] has added for `image`.
/// Returns whether there is such a property.
pub fn connect(
    draft: &mut Draft,
    web: &mut Service,
    name: &str,
    image: &str,
    property: &str,
) -> bool {
    let Some(store) = Store::of_image(image) else { return false };
    let mut accessories = draft.accessories.iter();
    let Some(accessory) = accessories.find(|it| store_of(it) == Some(store)) else { return false };
    let password = accessory.secrets.get("POSTGRES_PASSWORD").cloned();
    match (property, password) {
        ("host", _) => web.set(name, accessory.name.clone()),
        ("port", _) => web.set(name, store.port.to_string()),
        ("user" | "database", Some(_)) => web.set(name, "app"),
        ("password", Some(password)) => web.set_secret(name, password),
        ("connectionString", Some(password)) => {
            let url = sql_url(store, name, "", "", &password);
            web.set_secret(name, draft.secrets.add(name, Source::Composed(url)));
        }
        ("connectionString", None) if *store == REDIS => web.set(name, REDIS_URL),
        _ => return false,
    }
    true
}

fn add(
    draft: &mut Draft,
    store: &Store,
    mut accessory: Service,
    usual: &str,
    evidence: &Evidence<'_>,
) {
    let image = evidence.image(store, usual);
    accessory.ports.insert("main".to_owned(), Some(store.port));
    store.complete(draft, &mut accessory, &image);
    accessory.image = Some(image);
    if !evidence.declares(store) {
        draft.check(format!(
            "accessory.{} is a guess from the dependencies; to use a server that you have, remove it",
            accessory.name
        ));
    }
    draft.accessories.push(accessory);
}

fn attach_sql(draft: &mut Draft, web: &mut Service, evidence: &Evidence<'_>) {
    let is_url = |name: &&String| {
        matches("^(SQLALCHEMY_|JDBC_)?(DATABASE|DB|POSTGRES)_UR[LI]$|^SPRING_DATASOURCE_URL$", name)
    };
    let urls: Vec<&String> = evidence.variables.iter().filter(is_url).collect();
    let example = urls.iter().find_map(|name| evidence.example.get(name)).unwrap_or_default();
    let prefixes = ["DB_", "DATABASE_", "POSTGRES_", "MYSQL_", "SQL_", "PG", "DB"];
    // Without an example, a host in the code may be only an alternative to SQLite.
    let has_host = |prefix: &&str| {
        let host = format!("{prefix}HOST");
        let is_needed = evidence.variables.contains(&host) && !evidence.knows_sqlite;
        is_needed
            || evidence.example.get(&host).is_some()
            || evidence.variables.contains(&host) && !evidence.declared.is_empty()
    };
    let prefix = prefixes.into_iter().find(has_host);

    let postgres = r#"(?i)psycopg|asyncpg|postgre[sx]|["' ]pg["' ]|lib/pq|/pgx|pgsql"#;
    let has_mysql = matches("(?i)mysql|mariadb", evidence.dependencies);
    let declared = [&POSTGRES, &MYSQL].into_iter().find(|store| evidence.declares(store));
    let store = if let Some(store) = declared {
        store
    } else if matches(postgres, evidence.dependencies)
        && !(has_mysql && example.starts_with("mysql"))
    {
        &POSTGRES
    } else if has_mysql {
        &MYSQL
    } else {
        return;
    };
    let host = prefix.map(|prefix| format!("{prefix}HOST"));
    let is_set = |name: &String| web.has_variable(name) || evidence.given.contains(name);
    if declared.is_none() && urls.iter().copied().chain(&host).any(is_set) {
        return;
    }
    if declared.is_none() && selector_of_sqlite(evidence.values).is_some() {
        return;
    }
    let is_nameless = urls.is_empty() && prefix.is_none();
    if declared.is_none() && (matches("^(sqlite|file)", example) || is_nameless) {
        let note =
            "the project has a client for a database server, but its default settings name none";
        return draft.check(format!("{note}; if it needs one, add an accessory"));
    }

    let password = draft.secrets.add("db_password", Source::Random);
    let usual = if *store == POSTGRES { "postgres:17" } else { "mysql:8.4" };
    add(draft, store, sql_accessory(store, &password), usual, evidence);
    // The accessory has no certificate, and some applications ask for one unless they are told.
    if *store == POSTGRES && evidence.variables.contains("PGSSLMODE") {
        web.set("PGSSLMODE", "disable");
    }
    // Some applications refuse a URL together with its parts, unless their example has both.
    let has_example = host.is_some_and(|host| evidence.example.get(&host).is_some());
    let prefix = if urls.is_empty() || has_example { prefix } else { None };
    for name in urls {
        let url = sql_url(store, name, example, evidence.dependencies, &password);
        web.set_secret(name, draft.secrets.add(name, Source::Composed(url)));
    }
    if let Some(prefix) = prefix {
        connect_by_parts(web, store, prefix, evidence.variables, &password);
    }
}

fn sql_accessory(store: &Store, password: &str) -> Service {
    if *store == POSTGRES {
        let mut db = Service::named("db");
        db.set("POSTGRES_USER", "app");
        db.set_secret("POSTGRES_PASSWORD", password.to_owned());
        return db;
    }
    let mut db = Service::named("db");
    db.set("MYSQL_USER", "app");
    db.set("MYSQL_DATABASE", "app");
    db.set_secret("MYSQL_PASSWORD", password.to_owned());
    db.set_secret("MYSQL_ROOT_PASSWORD", password.to_owned());
    db
}

/// The concealed URL of the accessory `db`, in the form that the application's client expects.
fn sql_url(
    store: &Store,
    variable: &str,
    example: &str,
    dependencies: &str,
    password: &str,
) -> String {
    let has = |pattern| matches(pattern, dependencies);
    let password = marker(password);
    let usual = if *store == POSTGRES { "postgresql" } else { "mysql" };
    if matches("^(JDBC|SPRING)_", variable) {
        return format!("jdbc:{usual}://db:{}/app?user=app&password={password}", store.port);
    }

    let has_sqlalchemy = has("(?i)sqlalchemy|sqlmodel");
    let driver = match usual {
        "postgresql" if has_sqlalchemy && has("asyncpg") => "+asyncpg",
        "postgresql" if has_sqlalchemy && !has("psycopg2") => "+psycopg",
        // SQLAlchemy 2.1 no longer takes this driver by default.
        "postgresql" if has("(?i)flask.sqlalchemy") && !has(r"(?im)^sqlalchemy==(1|2\.0)\.") => {
            "+psycopg2"
        }
        "mysql" if has_sqlalchemy && has("(?i)pymysql") => "+pymysql",
        "mysql" if has("gem .mysql2") => "2",
        _ => "",
    };
    let scheme = capture(r"^((?:postgres|mysql|maria|ecto)[a-z0-9+]*)://", example)
        .unwrap_or(format!("{usual}{driver}"));
    let options = if has("lib/pq") { "?sslmode=disable" } else { "" };
    format!("{scheme}://app:{password}@db:{}/app{options}", store.port)
}

/// Sets variables such as `DB_HOST` and `DB_USER`, which begin with `prefix`.
fn connect_by_parts(
    web: &mut Service,
    store: &Store,
    prefix: &str,
    variables: &BTreeSet<String>,
    password: &str,
) {
    for name in variables {
        match name.strip_prefix(prefix) {
            Some("HOST") => web.set(name, "db"),
            Some("PORT") => web.set(name, store.port.to_string()),
            Some("USER" | "USERNAME" | "NAME" | "DB" | "DATABASE") => web.set(name, "app"),
            Some("PASSWORD" | "PASS") => web.set_secret(name, password.to_owned()),
            _ => {}
        }
    }
}
