//! Tests which services with data start beside their old instances.

use swell_pipeline_file::Start;

use super::*;

const RAILS: &str = r#"
-- config.ru
-- config/application.rb
-- config/database.yml
production:
  adapter: sqlite3
  database: storage/production.sqlite3
-- Gemfile
gem "rails"
"#;

const FLASK: &str = r#"
-- app.py
app = Flask(__name__)
notes = sqlite3.connect("var/notes.db")
-- requirements.txt
flask
"#;

/// The file for `files`, after checking that its service `web` keeps data.
#[track_caller]
fn file_for(files: &str) -> PipelineFile {
    let text = propose(&Repository::of(files), &request("")).unwrap().text;
    let file = PipelineFile::parse(&text).unwrap();
    assert!(!service(&file, "web").data.is_empty(), "{text}");
    file
}

#[track_caller]
fn start_of(name: &str, files: &str) -> Start {
    service(&file_for(files), name).start
}

#[test]
fn traffic_of_rails_with_sqlite_can_be_split_also_in_its_own_image() {
    let in_image = format!("{RAILS}-- Dockerfile\nFROM ruby:3.3\nEXPOSE 80\nCMD bin/rails server");
    for files in [RAILS, &in_image] {
        let file = file_for(files);
        assert!(service(&file, "web").can_be_split());
        assert!(!file.starts_in_place());
    }
}

#[test]
fn application_of_one_process_stays_in_place_until_it_shows_that_it_runs_several() {
    assert_eq!(start_of("web", FLASK), Start::InPlace);
    for (more, start) in [
        ("Procfile\nweb: gunicorn -w 1 app:app", Start::InPlace),
        ("Procfile\nweb: gunicorn -w 4 app:app", Start::Beside),
        ("Procfile\nweb: gunicorn app:app\nworker: python jobs.py", Start::Beside),
        ("Dockerfile\nFROM python:3.12\nCMD gunicorn --workers=12 app:app", Start::Beside),
    ] {
        assert_eq!(start_of("web", &format!("{FLASK}-- {more}")), start, "{more}");
    }
}

#[test]
fn data_that_only_one_process_may_open_keeps_its_service_in_place() {
    assert_eq!(start_of("web", &format!("{RAILS}gem \"duckdb\"")), Start::InPlace);

    let with_server = "-- Dockerfile\nFROM ruby:3.3\nVOLUME /var/lib/postgresql\nCMD ./start";
    assert_eq!(start_of("web", &format!("{RAILS}{with_server}")), Start::InPlace);

    let with_clock = format!("{RAILS}-- Procfile\nweb: bin/rails server\nclock: bin/clockwork");
    assert_eq!(start_of("clock", &with_clock), Start::InPlace);
    assert_eq!(start_of("web", &with_clock), Start::Beside);
}

#[test]
fn ready_made_image_stays_in_place_beside_the_code_of_the_team() {
    let compose = r#"-- Dockerfile
FROM ruby:3.3
CMD bin/rails server
-- compose.yaml
services:
  web:
    build: .
    ports: ["3000:3000"]
    volumes: ["storage:/rails/storage"]
  wiki:
    image: example/wiki:2
    ports: ["8080:8080"]
    volumes: ["pages:/pages"]
"#;
    let files = format!("{RAILS}{compose}");
    assert_eq!(start_of("web", &files), Start::Beside);
    assert_eq!(start_of("wiki", &files), Start::InPlace);
}
