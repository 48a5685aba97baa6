//! Names the tables in which migration tools list the steps that they have applied.

/// In lower case. Tables that a tool also writes to when it has nothing to do, such as its locks,
/// do not belong here.
pub(super) const LISTS_OF_STEPS: [&str; 22] = [
    "__diesel_schema_migrations",
    "__drizzle_migrations",
    "__efmigrationshistory",
    "_migrations",
    "_prisma_migrations",
    "_sqlx_migrations",
    "alembic_version",
    "atlas_schema_revisions",
    "data_migrations",
    "databasechangelog",
    "django_migrations",
    "doctrine_migration_versions",
    "flyway_schema_history",
    "goose_db_version",
    "knex_migrations",
    "kysely_migration",
    "migrations",
    "mikro_orm_migrations",
    "pgmigrations",
    "schema_migrations",
    "schema_version",
    "sequelizemeta",
];
