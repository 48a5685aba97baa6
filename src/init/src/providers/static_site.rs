//! Sites whose files are served as they are committed.

use super::{Miss, Outcome};
use crate::{project::Project, providers::app::App, text::parent};

const PAGES: [&str; 7] = [
    "index.html",
    "public/index.html",
    "site/index.html",
    "www/index.html",
    "dist/index.html",
    "docs/index.html",
    "src/index.html",
];

/// Serves the first directory that has an `index.html`.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let page = project.first_of(&PAGES).ok_or(Miss::Absent)?;
    let mut app = App::new(project, "static site", page);
    let folder = match parent(page) {
        "" => ".",
        folder => folder,
    };
    if folder == "." && project.files().len() > 1 {
        app.draft.check("every file of this directory becomes public, except hidden ones");
    }
    Ok(app.finish_as_site(folder, false))
}
