//! Tests that a launch finds the hazards which a project brings along.

use swell_pipeline_file::PipelineFile;

use super::{Repository, request};
use crate::{HazardKind, hazards, hazards_in_code, propose};

const DJANGO: &str = r#"
-- Dockerfile
FROM python:3.12
COPY . .
EXPOSE 8000
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "shop.wsgi"]
-- requirements.txt
django
gunicorn
-- manage.py
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
-- shop/wsgi.py
-- shop/settings.py
DEBUG = True
"#;

#[test]
fn debug_mode_of_the_code_counts_until_it_is_mended_or_other_settings_are_chosen() {
    let text = propose(&Repository::of(DJANGO), &request("")).unwrap().text;
    let found = |project: &str, text: &str| {
        let file = PipelineFile::parse(text).unwrap();
        hazards_in_code(&Repository::of(project), &request(""), &file)
    };
    assert!(found(DJANGO, &text)[0].detail.contains("DEBUG = True"));
    assert_eq!(found(&DJANGO.replace("True", "False"), &text), []);
    let other = "[service.web]\ncommand = ['web']\nenv.DJANGO_SETTINGS_MODULE = 'shop.live'";
    assert_eq!(found(DJANGO, other), []);
}

#[test]
fn service_that_the_conversion_leaves_out_is_a_hazard() {
    let project = "\n-- compose.yaml\nservices:\n  web:\n    image: nginx\n    ports: ['80:80']\n  \
                   jobs:\n    build: ../elsewhere";
    let text = propose(&Repository::of(project), &request("")).unwrap().text;
    let found = hazards(&text, "production");
    assert!(
        found.iter().any(|it| it.kind == HazardKind::LeftOut && it.service == "jobs"),
        "{text}"
    );
}
