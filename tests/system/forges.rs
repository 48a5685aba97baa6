//! Seven fake forges on one loopback port, each under the name of its provider. Each has git's own
//! HTTP back end, an API that records requests, and webhook deliveries.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use reqwest::Method;
use serde_json::{Value, json};
use swell_security::hook_signatures::hmac_sha256;

use crate::harness::{Client, git, text};

pub const PROVIDERS: [&str; 7] =
    ["github", "gitlab", "gitea", "forgejo", "gogs", "bitbucket-cloud", "bitbucket-dc"];
pub const HOOK_SECRET: &str = "signs-the-deliveries";
pub const TOKEN: &str = "writes-the-statuses";

/// The fake forges, each of which has the repository `team/shop`.
pub struct Forges {
    pub url: String,
    /// While set, every request gets 503.
    pub is_down: AtomicBool,
    folder: tempfile::TempDir,
    /// The last body that was posted to each path with [`TOKEN`].
    statuses: Mutex<BTreeMap<String, Value>>,
}

impl Forges {
    pub fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let folder = tempfile::tempdir().unwrap();
        let forges =
            Arc::new(Self { url, is_down: false.into(), folder, statuses: Mutex::default() });
        for provider in PROVIDERS {
            assert!(
                git(
                    forges.folder.path(),
                    &["init", "--bare", "--initial-branch=trunk", &path_of(provider)]
                )
                .status
                .success()
            );
        }

        let served = Arc::downgrade(&forges);
        std::thread::spawn(move || {
            for (stream, forges) in
                listener.incoming().flatten().map_while(|stream| Some((stream, served.upgrade()?)))
            {
                std::thread::spawn(move || forges.answer(&stream));
            }
        });
        forges
    }

    pub fn source(&self, provider: &str) -> String {
        format!("{}/{}", self.url, path_of(provider))
    }

    pub fn repository(&self, provider: &str) -> PathBuf {
        self.folder.path().join(path_of(provider))
    }

    /// Sets `git_ref` to a new commit whose only file is this `swell.toml`.
    pub fn commit(&self, provider: &str, git_ref: &str, file: &str) -> String {
        let head = format!(
            "commit {git_ref}\nmark :1\ncommitter Ada <ada@example.org> 1700000000 +0000\ndata 0\n"
        );
        let input =
            format!("{head}M 644 inline swell.toml\ndata {}\n{file}\n\nget-mark :1\n", file.len());
        let output = piped(
            &self.repository(provider),
            &["fast-import", "--quiet", "--force"],
            &[],
            input.as_bytes(),
        );
        text(&output.unwrap()).trim().to_owned()
    }

    /// The last status of a commit, at the path that the provider documents.
    pub fn status(&self, provider: &str, commit: &str) -> Value {
        let path = match provider {
            "github" => format!("api/v3/repos/team/shop/statuses/{commit}"),
            "gitlab" => format!("api/v4/projects/team%2Fshop/statuses/{commit}"),
            "bitbucket-cloud" => {
                format!("2.0/repositories/team/shop/commit/{commit}/statuses/build")
            }
            "bitbucket-dc" => {
                format!("rest/api/latest/projects/team/repos/shop/commits/{commit}/builds")
            }
            _ => format!("api/v1/repos/team/shop/statuses/{commit}"),
        };

        self.statuses
            .lock()
            .unwrap()
            .get(&format!("/{provider}/{path}"))
            .cloned()
            .unwrap_or_default()
    }

    fn answer(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut lines = reader.by_ref().lines().map_while(Result::ok);
        let first = lines.next().unwrap_or_default();
        let [method, target, _] = first.split(' ').collect::<Vec<_>>()[..] else { return Ok(()) };
        let headers: BTreeMap<String, String> = lines
            .map_while(|line| {
                line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.into()))
            })
            .collect();
        let header = |name: &str| headers.get(name).map_or("", String::as_str);
        let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
        reader.read_exact(&mut body)?;

        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut rest = b"content-length: 0\r\n\r\n".to_vec();
        let status = if self.is_down.load(Ordering::Relaxed) {
            503
        } else if path.contains(".git/") {
            let variables = [
                ("GIT_PROJECT_ROOT", self.folder.path().to_str().unwrap()),
                ("GIT_HTTP_EXPORT_ALL", "1"),
                ("REQUEST_METHOD", method),
                ("PATH_INFO", path),
                ("QUERY_STRING", query),
                ("CONTENT_TYPE", header("content-type")),
                ("HTTP_CONTENT_ENCODING", header("content-encoding")),
                ("GIT_PROTOCOL", header("git-protocol")),
            ];
            rest = piped(self.folder.path(), &["http-backend"], &variables, &body)?;
            200
        } else if method == "POST" && header("authorization") == format!("Bearer {TOKEN}") {
            self.statuses.lock().unwrap().insert(path.to_owned(), serde_json::from_slice(&body)?);
            201
        } else {
            401
        };

        stream.write_all(
            &[format!("HTTP/1.1 {status} -\r\nconnection: close\r\n").into_bytes(), rest].concat(),
        )
    }
}

fn path_of(provider: &str) -> String {
    format!("{provider}/{}team/shop.git", if provider == "bitbucket-dc" { "scm/" } else { "" })
}

fn piped(
    folder: &Path,
    arguments: &[&str],
    variables: &[(&str, &str)],
    input: &[u8],
) -> io::Result<Vec<u8>> {
    let mut command = Command::new("git");
    command
        .args(["-c", "core.fsync=none"])
        .args(arguments)
        .current_dir(folder)
        .envs(variables.iter().copied());

    let mut child = command
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let written = child.stdin.take().unwrap().write_all(input);
    let output = child.wait_with_output()?;
    written.map(|()| output.stdout)
}

/// The event name and the body of the webhook by which `provider` reports that `trunk` is at
/// `commit`.
pub fn push_event(provider: &str, commit: &str) -> Webhook {
    let git_ref = "refs/heads/trunk";
    let repository = json!({ "full_name": "Team/shop" });
    let (event, body) = match provider {
        "gitlab" => {
            let project = json!({ "path_with_namespace": "team/shop" });
            (
                "Push Hook",
                json!({ "object_kind": "push", "ref": git_ref, "after": commit, "project": project }),
            )
        }
        "bitbucket-cloud" => {
            let new = json!({ "type": "branch", "name": "trunk", "target": { "hash": commit } });
            (
                "repo:push",
                json!({ "push": { "changes": [{ "new": new }] }, "repository": repository }),
            )
        }
        "bitbucket-dc" => {
            let repository = json!({ "slug": "shop", "project": { "key": "TEAM" } });
            (
                "repo:refs_changed",
                json!({ "changes": [{ "refId": git_ref, "toHash": commit }], "repository": repository }),
            )
        }
        _ => ("push", json!({ "ref": git_ref, "after": commit, "repository": repository })),
    };
    Webhook { event, body: body.to_string() }
}

/// An unsigned webhook, with the provider's name for its event.
pub struct Webhook {
    pub event: &'static str,
    pub body: String,
}

/// Signs as the provider does and delivers once to `/hooks/HOOK`. Returns the status, if the server
/// answered.
pub fn deliver(server: &Client, hook: &str, webhook: Webhook) -> Option<u16> {
    let Webhook { event, body } = webhook;
    let signature = hex::encode(hmac_sha256(HOOK_SECRET.as_bytes(), &[body.as_bytes()]));
    let (of_event, of_proof, proof) = match hook.split('/').next().unwrap() {
        "github" => ("x-github-event", "x-hub-signature-256", format!("sha256={signature}")),
        "gitlab" => ("x-gitlab-event", "x-gitlab-token", HOOK_SECRET.to_owned()),
        "gitea" => ("x-gitea-event", "x-gitea-signature", signature),
        "forgejo" => ("x-forgejo-event", "x-forgejo-signature", signature),
        "gogs" => ("x-gogs-event", "x-gogs-signature", signature),
        _ => ("x-event-key", "x-hub-signature", format!("sha256={signature}")),
    };
    let answer = server.request(Method::POST, &format!("/hooks/{hook}"), |request| {
        request.header(of_event, event).header(of_proof, proof).body(body)
    });
    answer.ok().map(|(status, _)| status)
}
