//! Tests what a launch checks before its push and after its deploy, and the values that it takes.

use super::*;

/// A service that serves its checkout, and runs the scripts in `cgi-bin`. Keys can be appended.
const SERVER: &str = r#"
[package]
run = "cp -r * $OUT && chmod -R +x $OUT"

[deploy.production]
auto = ["trunk"]
bake = "0s"
keep_warm = "0s"

[service.web]
command = ["/bin/sh", "-c", "exec busybox httpd -f -p $LISTEN"]
ports.http = "auto"
env.LISTEN = "${address}:${port.http}"
health = { http = "/swell.toml", min_healthy = "1s" }
"#;

/// A project of [`SERVER`] with further `keys`, whose front page is the output of `script`.
fn project(dev: &Dev, keys: &str, script: &str) -> Repo {
    let repo = repository(dev, "shop", &[("swell.toml", &format!("{SERVER}{keys}"))]);
    set_front_page(&repo, script);
    repo
}

fn set_front_page(repo: &Repo, script: &str) {
    repo.write("cgi-bin/index.cgi", &format!("#!/bin/sh\n{script}\n")).commit("Change the page");
}

/// A script that answers with `body`, in which it expands variables.
fn page(body: &str) -> String {
    let head = r"Content-Type: text/html\r\nContent-Length: %s\r\n\r\n";
    format!("body=\"{body}\"; printf '{head}%s' ${{#body}} \"$body\"")
}

#[test]
fn nothing_is_pushed_until_each_kind_of_hazard_is_accepted() {
    require_root();
    let dev = cluster();
    let keys = "env.NODE_ENV = 'development'\nenv.PGOPTIONS = '-c fsync=off'\n\
                # left out: cron: it needs Docker's socket\n";
    let repo = project(&dev, keys, &page("shop"));

    let said = ends(&mut launch(&dev, &repo.path, &["--yes"]), 2);
    for hazard in ["NODE_ENV=development", "fsync=off", "cron was left out: it needs Docker's"] {
        assert!(said.contains(hazard), "{said}");
    }
    let flags = ["--allow-debug", "--allow-no-fsync", "--allow-left-out"];
    for lacking in flags {
        let others = Vec::from_iter(flags.into_iter().filter(|flag| *flag != lacking));
        let said = ends(&mut launch(&dev, &repo.path, &others), 2);
        assert!(said.contains(&format!("accept it with {lacking}\n")), "{said}");
    }
    assert_eq!(count(&dev, "/v1/repositories"), 0);

    let said = ends(&mut launch(&dev, &repo.path, &flags), 0);
    assert!(said.contains("cron was left out"), "{said}");
    assert_serves(&dev, "web.shop.production", "shop");
}

#[test]
fn first_instance_has_its_address_its_variables_and_an_empty_optional_secret() {
    require_root();
    let dev = cluster();
    let keys = "env.BASE_URL = '${url}'\nsecrets.MAPS_KEY = 'maps_key'  # optional\n";
    let repo = project(&dev, keys, &page("$BASE_URL|$TITLE|$COLOR|$PAY_TOKEN|${MAPS_KEY-unset}"));
    let env_file = dev.folder.path().join("production.env");
    let variables = "TITLE='My shop'\nPAY_TOKEN=private-value\nBASE_URL=https://old.example.com\n";
    fs::write(&env_file, variables).unwrap();

    let mut command = launch(&dev, &repo.path, &["--domain", "shop.localhost"]);
    command.args(["--set", "COLOR=red", "--env-file"]).arg(&env_file);
    let said = ends(&mut command, 0);
    assert!(said.contains("not used from --env-file: BASE_URL"), "{said}");
    assert!(said.contains("left 1 optional secret empty: maps_key"), "{said}");
    let shown = format!("http://shop.localhost:{}|My shop|red|private-value|", dev.gateway.port());
    assert_eq!(ask(dev.gateway, "shop.localhost", "/").unwrap(), (200, shown));
    let seen = said + &repo.git(&["log", "--patch"]);
    assert!(!seen.contains("private-value") && !seen.contains("My shop"), "{seen}");

    let said = ends(&mut command, 0);
    assert!(said.contains("production runs shop@1 already"), "{said}");
}

#[test]
fn healthy_deploy_fails_the_launch_while_its_front_page_or_an_asset_fails() {
    require_root();
    let dev = cluster();
    let repo = project(&dev, "", r"printf 'Status: 500 Error\r\n\r\nno such table'");
    let said = ends(&mut launch(&dev, &repo.path, &[]), 1);
    assert!(said.contains("error[not_served]") && said.contains("500 (no such table)"), "{said}");
    ends(&mut launch(&dev, &repo.path, &["--no-check"]), 0);

    set_front_page(&repo, &page("<script src=/app.js></script>"));
    let said = ends(&mut launch(&dev, &repo.path, &[]), 1);
    assert!(said.contains("/app.js answered with 404"), "{said}");

    repo.write("app.js", "").commit("Add the script");
    let said = ends(&mut launch(&dev, &repo.path, &[]), 0);
    assert!(said.contains("web serves / and its 1 asset"), "{said}");
}

#[test]
fn internal_web_service_fails_the_launch_until_it_is_published() {
    require_root();
    let dev = cluster();
    let repo = project(&dev, "proxy.internal = true\n", &page("shop"));
    let said = ends(&mut launch(&dev, &repo.path, &[]), 1);
    assert!(said.contains("web is internal, and no other service is public"), "{said}");

    let said = ends(&mut launch(&dev, &repo.path, &["--domain", "shop.localhost"]), 2);
    assert!(said.contains("add --publish web"), "{said}");
    ends(&mut launch(&dev, &repo.path, &["--domain", "shop.localhost", "--publish", "web"]), 0);
    assert_serves(&dev, "shop.localhost", "shop");
    assert!(!repo.git(&["show", "HEAD:swell.toml"]).contains("internal"));
}

#[test]
fn first_launch_publishes_the_named_service_and_checks_its_page() {
    require_root();
    let dev = cluster();
    let repo = project(&dev, "proxy.internal = true\n", &page("shop"));
    let flags = ["--domain", "shop.localhost", "--publish", "web"];
    let said = ends(&mut launch(&dev, &repo.path, &flags), 0);
    assert!(said.contains("lets anybody reach web") && said.contains("web serves /"), "{said}");
}

#[test]
fn gateway_waits_for_as_long_as_the_pipeline_file_says() {
    require_root();
    let dev = cluster();
    let repo = project(&dev, "proxy.timeout = '3s'\n", &page("shop"));
    repo.write("cgi-bin/report", "#!/bin/sh\nsleep 30\n").commit("Add a slow page");
    ends(&mut launch(&dev, &repo.path, &[]), 0);
    let (status, body) = ask(dev.gateway, "web.shop.production", "/cgi-bin/report").unwrap();
    assert!(status == 504 && body.contains("did not answer within 3s"), "{status} {body}");
}
