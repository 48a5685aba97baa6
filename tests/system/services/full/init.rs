//! Tests that `swell init`, a commit and a push are enough to serve a project. The packages come
//! from this machine's registries, so the only edit is to use the host's network.

use super::*;
use crate::harness::{copy, example};

/// Serves the project that `make` puts into its repository, and asserts that `path` has `content`.
fn assert_served(make: impl FnOnce(&Shop, &Repo), path: &str, content: &str) -> Dev {
    require_root();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    let repo = shop.repo(&[]);
    make(&shop, &repo);
    crate::services::init::init(&shop, &repo);
    let written = fs::read_to_string(repo.path.join("swell.toml")).unwrap();
    repo.write("swell.toml", &crate::network::on_host_network(&written));
    shop.push(&repo);
    assert!(shop.get(path).contains(content), "{}", shop.get(path));
    dev
}

#[test]
fn django_is_served_and_its_early_answers_arrive() {
    let dev =
        assert_served(|_, repo| copy(&example("django"), &repo.path), "/", "Hello from Django");
    let file = fs::read_to_string(dev.folder.path().join("shop/swell.toml")).unwrap();
    assert!(file.contains("env.ALLOWED_HOSTS = \"${domain},"), "{file}");

    // Django refuses a POST without its CSRF cookie, and does not read the request's body.
    fs::write(dev.folder.path().join("upload"), vec![b'x'; 5_000_000]).unwrap();
    for expect in ["Expect:", "Expect: 100-continue"].repeat(30) {
        let mut curl = Command::new("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "--data-binary",
            "@upload",
            "-H",
            expect,
            "-H",
        ]);

        let output = curl
            .arg(format!("Host: {HOST}"))
            .arg(format!("http://{}/", dev.gateway))
            .current_dir(dev.folder.path())
            .output();
        assert_eq!(text(&output.unwrap().stdout), "403", "{expect}");
    }
}

#[test]
fn app_of_the_express_generator_is_served() {
    let generate = |shop: &Shop, _: &Repo| {
        _ = shop
            .sh("npx --yes express-generator@4 --force --git --view=ejs shop; cd shop; npm install")
    };
    assert_served(generate, "/", "Welcome to Express");
}

#[test]
fn node_example_is_served() {
    assert_served(|_, repo| copy(&example("node"), &repo.path), "/", "Hello from Node.js");
}

#[test]
fn fastapi_is_served() {
    let app = "from fastapi import FastAPI\napp = FastAPI()\n@app.get('/items')\ndef items():\n    return ['tea']\n";
    assert_served(
        |_, repo| _ = repo.write("requirements.txt", "fastapi\n").write("app/main.py", app),
        "/items",
        "tea",
    );
}

#[test]
fn app_that_crashes_after_its_port_has_opened_is_not_deployed() {
    require_root();
    let dev = Dev::start(1);
    let shop = Shop::create(&dev);
    let app = "import time, flask\napp = flask.Flask(__name__)\ntime.sleep(15)\nraise KeyError\n";
    let repo = shop.repo(&[("requirements.txt", "flask\n"), ("app.py", app)]);
    crate::services::init::init(&shop, &repo);
    let written = fs::read_to_string(repo.path.join("swell.toml")).unwrap();
    repo.write("swell.toml", &crate::network::on_host_network(&written));

    repo.commit("crash");
    repo.push(&dev, "shop");
    assert_eq!(dev.ended_build(&dev.newest_build("shop", 0))["failure"], Value::Null);
    assert_ne!(shop.ended()["state"], "deployed");
}

#[test]
fn go_module_is_served() {
    let main = "package main\nimport (\"net/http\"; \"os\")\nfunc main() {\n\
                http.HandleFunc(\"/\", func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(\"gopher\")) })\n\
                http.ListenAndServe(\":\"+os.Getenv(\"PORT\"), nil)\n}\n";
    assert_served(
        |_, repo| _ = repo.write("go.mod", "module shop\ngo 1.19\n").write("main.go", main),
        "/",
        "gopher",
    );
}
