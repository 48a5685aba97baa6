//! Tests what `swell launch` learns of a project: its secrets, and the place of its domain.

use swell_pipeline_file::PipelineFile;

use super::{Repository, request};
use crate::{Request, Source, compose, needs, propose};

const FLASK: &str = r#"
-- requirements.txt
flask
gunicorn
psycopg2-binary
-- .env.example
ALLOWED_HOSTS=localhost
-- app.py
import os
from flask import Flask
app = Flask(__name__)
app.secret_key = os.environ["SECRET_KEY"]
database = os.environ["DATABASE_URL"]
token = os.environ["PAYMENT_TOKEN"]
"#;

#[test]
fn keys_are_random_and_the_address_of_an_accessory_is_composed() {
    let project = Repository::of(FLASK);
    let text = propose(&project, &request("")).unwrap().text;
    let needs = needs(&project, &request(""), &PipelineFile::parse(&text).unwrap());

    assert_eq!(needs["secret_key"].source, Source::Random);
    assert_eq!(needs["db_password"].source, Source::Random);
    assert!(matches!(needs["payment_token"].source, Source::User(_)));
    let Source::Composed(url) = &needs["database_url"].source else { panic!("{needs:?}") };
    assert!(compose(url, str::to_uppercase).contains("://app:DB_PASSWORD@db"), "{url}");
}

#[test]
fn address_is_asked_for_once_the_accessory_is_removed() {
    let text = r#"
        [service.web]
        command = ["app"]
        secrets = { DATABASE_URL = "database_url", SECRET_KEY = "key", DB_PASSWORD = "db_password" }
    "#;
    let needs = needs(&Repository::of(FLASK), &request(""), &PipelineFile::parse(text).unwrap());
    assert!(matches!(needs["database_url"].source, Source::User(_)));
    assert!(matches!(needs["db_password"].source, Source::User(_)));
    assert_eq!(needs["key"].source, Source::Random);
}

#[test]
fn file_follows_the_domain_and_gets_the_environment_of_the_request() {
    let request = Request { environment: Some("live".to_owned()), ..request("") };
    let proposal = propose(&Repository::of(FLASK), &request).unwrap();
    let text = proposal.text;
    assert!(text.contains(r#"ALLOWED_HOSTS = "${domain},${service}."#), "{text}");
    assert!(text.contains("[deploy.live]"), "{text}");
    assert!(!proposal.report.checks.concat().contains("host name"));
}
