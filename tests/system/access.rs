//! What each role may do with its own team and with another, through every operation of the API.
//!
//! `access/setup.sh` creates the teams, and `access/matrix.txt` has the requests with their
//! recorded answers. `UPDATE_SNAPSHOTS=1` records new answers, but never excuses a leak.

mod matrix;
mod site;

use std::time::Duration;

use futures::future::join_all;
use reqwest::Method;
use serde_json::Value;

use self::{
    matrix::{CALLERS, Matrix, Row},
    site::{Answer, END, MARKER, NAME, OUTPUT_MARKER, Site, read_until},
};
use crate::harness::{Dev, require_root};

/// How long a test waits for what a stream must deliver.
const SOON: Duration = Duration::from_secs(60);

#[test]
fn every_operation_has_a_row_in_the_matrix() {
    let matrix = Matrix::read();
    let document = swell_http::openapi();

    let mut missing = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys() {
            if !matrix.rows().any(|row| row.calls(method, path)) {
                missing.push(format!("{} {path}", method.to_uppercase()));
            }
        }
    }
    assert!(missing.is_empty(), "add these to tests/system/access/matrix.txt: {missing:#?}");
}

#[test]
fn each_role_gets_the_recorded_answers_and_no_marker_reaches_another_team() {
    require_root();
    let dev = Dev::start(2);
    let site = Site::set_up(&dev);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut faults = check_pages(&site).await;
        faults.extend(check_matrix(&site).await);
        assert!(faults.is_empty(), "{}", faults.join("\n"));

        check_revocation(&dev, &site).await;
    });
}

async fn check_matrix(site: &Site) -> Vec<String> {
    let matrix = Matrix::read();
    let mut faults = Vec::new();
    let mut all_answers = Vec::new();

    for row in matrix.rows() {
        let request = site.fill(row.request);
        let answers = join_all(CALLERS.map(|caller| site.call(caller, &request))).await;
        for (caller, answer) in CALLERS.into_iter().zip(&answers) {
            if is_leak(caller, &request, answer) {
                faults.push(format!("{request} leaks to {caller}: {}", answer.text));
            }
            if caller == "other-owner" && answer.status == 404 {
                faults.extend(compare_with_missing(site, &row, answer).await);
            }
        }
        all_answers.push(answers);
    }

    faults.extend(matrix.compare(&all_answers));
    faults
}

fn is_leak(caller: &str, request: &str, answer: &Answer) -> bool {
    let has_new = |word: &str| answer.text.contains(word) && !request.contains(word);
    match caller {
        "developer" | "operator" | "owner" | "service" | "admin" => false,
        "viewer" => has_new(OUTPUT_MARKER),
        // Its target runs the team's releases.
        "agent" => has_new(MARKER),
        _ => has_new(MARKER) || has_new(NAME),
    }
}

/// What is hidden must be refused in the same words as what does not exist.
async fn compare_with_missing(site: &Site, row: &Row<'_>, hidden: &Answer) -> Option<String> {
    let request = site.with_missing_names(&site.fill(row.request));
    let missing = site.call("other-owner", &request).await;
    let is_alike = missing.text == site.with_missing_names(&hidden.text);
    (!is_alike).then(|| format!("{request}: {}, but if hidden: {}", missing.text, hidden.text))
}

/// The other team has names on both sides of the hidden ones.
async fn check_pages(site: &Site) -> Vec<String> {
    let mut faults = Vec::new();
    for list in site.value("lists").split(',') {
        let whole = read_pages(site, list, 500).await;
        let one_by_one = read_pages(site, list, 1).await;
        if whole.len() < 2 || whole != one_by_one {
            faults.push(format!("{list} has {whole:?} at once, and {one_by_one:?} in pages"));
        }
    }
    faults
}

/// The fields that identify each item of a list.
async fn read_pages(site: &Site, list: &str, limit: usize) -> Vec<[Value; 4]> {
    let mut items = Vec::new();
    let mut cursor = String::new();
    loop {
        let answer =
            site.call("other-owner", &format!("GET /v1/{list}?limit={limit}{cursor}")).await;
        assert!(answer.status == 200 && !answer.text.contains(NAME), "{list}: {}", answer.text);

        let page: Value = serde_json::from_str(&answer.text).unwrap();
        for item in page["items"].as_array().unwrap() {
            items.push(["id", "name", "digest", "pipeline"].map(|field| item[field].clone()));
        }
        assert!(items.len() < 100, "{list} does not end");
        let Some(next) = page["next"].as_str() else { return items };
        cursor = format!("&cursor={}", next.replace(' ', "%20"));
    }
}

/// When a developer moves to another team, their open log ends and their events follow them.
async fn check_revocation(dev: &Dev, site: &Site) {
    let open = |path: &str| {
        site.request("developer", Method::GET, path).header("accept", "text/event-stream").send()
    };
    let mut events = open("/v1/events").await.unwrap();
    let mut log = open("/v1/pipelines/hush/logs?environment=production&follow=true").await.unwrap();
    assert!(read_until(&mut log, END, SOON).await.contains(OUTPUT_MARKER));
    dev.ok(&["hold", "set", "hush", "--env", "staging", "--why", "before-the-move"]);
    assert!(read_until(&mut events, "before-the-move", SOON).await.contains("before-the-move"));

    site::run_script(dev, "move-developer.sh");

    let later = read_until(&mut events, END, SOON).await;
    assert!(later.contains(END) && !later.contains("after-the-move"), "{later}");
    let ended = async { while let Ok(Some(_)) = log.chunk().await {} };
    tokio::time::timeout(SOON, ended).await.expect("the log stream ends");
}
