//! The databases, caches and queues that become accessories, and how an application reaches them.

use std::collections::BTreeSet;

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

    /// Gives `accessory` the store's usual port, data directory and stop signal, if it lacks them.
    pub fn complete(&self, draft: &mut Draft, accessory: &mut Service) {
        accessory.ports.entry("main".to_owned()).or_insert(Some(self.port));
        let image = accessory.image.clone().unwrap_or_default();
        let mut data = self.data;
        if *self == POSTGRES {
            // With SIGTERM, PostgreSQL waits for its idle clients.
            accessory.other.entry("stop.signal").or_insert(string("INT"));
            let major = capture(r":(?:.*pg)?(\d+)", &image).and_then(|it| it.parse::<u32>().ok());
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
}

/// Adds an accessory for each store that the application has both a client and a variable for.
pub fn attach(draft: &mut Draft, web: &mut Service, evidence: &Evidence<'_>) {
    attach_sql(draft, web, evidence);

    let named = |pattern| evidence.variables.iter().filter(move |name| matches(pattern, name));
    let urls: Vec<_> = named("^((RQ_)?REDIS\\w*|CELERY_BROKER|BROKER)_UR[LI]$").collect();
    let hosts: Vec<_> = named("^REDIS_HOST$").collect();
    let has_client = matches(r"(?i)\b(io|p)?redis\b|sidekiq|\bbull(mq)?\b", evidence.dependencies);
    if has_client && urls.len() + hosts.len() > 0 {
        add(draft, &REDIS, accessory("redis", "redis:7"));
        urls.iter().for_each(|name| web.set(name, "redis://redis:6379/0"));
        hosts.iter().for_each(|name| web.set(name, "redis"));
    }

    if matches("(?i)mongo", evidence.dependencies)
        && let Some(name) =
            named("^(MONGO\\w*|DATABASE|DB)_UR[LI]$").find(|it| !web.has_variable(it))
    {
        add(draft, &MONGO, accessory("mongo", "mongo:8"));
        web.set(name, "mongodb://mongo:27017/app");
    }
}

fn accessory(name: &str, image: &str) -> Service {
    Service { image: Some(image.to_owned()), ..Service::named(name) }
}

fn add(draft: &mut Draft, store: &Store, mut accessory: Service) {
    store.complete(draft, &mut accessory);
    draft.check(format!(
        "accessory.{} is a guess from the dependencies; to use a server that you have, remove it",
        accessory.name
    ));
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
        is_needed || evidence.example.get(&host).is_some()
    };
    let prefix = prefixes.into_iter().find(has_host);

    let postgres = r#"(?i)psycopg|asyncpg|postgres|["' ]pg["' ]|lib/pq|/pgx|pgsql"#;
    let has_mysql = matches("(?i)mysql|mariadb", evidence.dependencies);
    let store = if matches(postgres, evidence.dependencies)
        && !(has_mysql && example.starts_with("mysql"))
    {
        &POSTGRES
    } else if has_mysql {
        &MYSQL
    } else {
        return;
    };
    if matches("^(sqlite|file)", example) || urls.is_empty() && prefix.is_none() {
        let note = "the project has a client for a database server, but no variable was found that names one";
        return draft.check(format!("{note}; if it needs one, add an accessory"));
    }

    let password = draft.secrets.add("db_password", Source::Random);
    add(draft, store, sql_accessory(store, &password));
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
        let mut db = accessory("db", "postgres:17");
        db.set("POSTGRES_USER", "app");
        db.set_secret("POSTGRES_PASSWORD", password.to_owned());
        return db;
    }
    let mut db = accessory("db", "mysql:8.4");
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
    let scheme = capture(r"^([a-z0-9+]+)://", example).unwrap_or(format!("{usual}{driver}"));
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
