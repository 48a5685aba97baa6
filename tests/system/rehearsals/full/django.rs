//! Takes a Django application on PostgreSQL through harmless, breaking and broken migrations.

use std::{fs, path::PathBuf, process::Command};

use crate::{
    client::text,
    harness::{copy, example},
    rehearsals::{
        assert_marker_is_nowhere, assert_none_failed, assert_plan, newest_rollout, start_reader,
        start_user, wait_until_no_clone_is_left,
    },
    site::Site,
    test_images,
};

/// Only the bakes are shorter than by default.
const FILE: &str = r#"
[service.web]
command = ["/usr/bin/python3", "-m", "gunicorn", "--bind", "0.0.0.0:8000", "--threads", "4", "shop.wsgi"]
ports.http = 8000
health.http = "/"
env.PYTHONPATH = "lib"
secrets.DB_PASSWORD = "db_password"

[task.migrate]
command = ["/usr/bin/python3", "manage.py", "migrate"]

[accessory.db]
image = "postgres"
ports.sql = 5432
data.pg = "/var/lib/postgresql/data"
env.PGUSER = "postgres"
secrets = { POSTGRES_PASSWORD = "db_password", PGPASSWORD = "db_password" }

[deploy.production]
before = "migrate"
bake = "3s"
"#;

const URLS: &str = r#"
from django.http import HttpResponse
from django.urls import path
from shop.models import Order

def orders(request):
    if request.method == "POST":
        Order.objects.create()
    return HttpResponse(str(len(Order.objects.all()[:10])))

urlpatterns = [path("", lambda _: HttpResponse("open")), path("orders", orders)]
"#;

struct Shop {
    site: Site,
    source: tempfile::TempDir,
    /// The number of the last migration that was deployed.
    migrations: u32,
    releases: u32,
}

impl Shop {
    fn open() -> Self {
        let source = tempfile::tempdir().unwrap();
        copy(&example("django"), source.path());
        copy(
            &PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/system/accessories/app"),
            source.path(),
        );
        fs::remove_file(source.path().join("shop/migrations/0001_orders.py")).unwrap();
        fs::write(source.path().join("shop/urls.py"), URLS).unwrap();
        fs::write(source.path().join("swell.toml"), FILE).unwrap();
        let tools = tempfile::tempdir().unwrap();
        let script =
            "/usr/bin/python3 -m venv $0 && $0/bin/pip install -qt lib -r requirements.txt";
        let mut install = Command::new("sh");
        install.args(["-c", script]).arg(tools.path());
        assert!(install.current_dir(&source).status().unwrap().success());

        let site = Site::start(2);
        test_images::import(&site, "postgres");
        fs::write(site.folder.path().join("password"), "correct-horse-battery").unwrap();
        site.ok(&["repo", "create", "shop"]);
        site.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
        site.ok(&["secret", "set", "shop/db_password", "--file", "password"]);
        Self { site, source, migrations: 0, releases: 0 }
    }

    /// Deploys a model with `fields`, and a migration with `operation`. Returns the exit code and
    /// the output. A later release replaces a migration that was not deployed.
    fn deploy(&mut self, fields: &[&str], operation: &str) -> (Option<i32>, String) {
        let write =
            |name: &str, text: String| fs::write(self.source.path().join(name), text).unwrap();
        let fields = fields.join("; ");
        write(
            "shop/models.py",
            format!("from django.db.models import *\nclass Order(Model): {fields}"),
        );
        let last = self.migrations;
        let after = if last == 0 { String::new() } else { format!("('shop', 'step_{last}')") };
        write(
            &format!("shop/migrations/step_{}.py", last + 1),
            format!(
                "from django.db import migrations as m\nfrom django.db.models import *\n\
                 class Migration(m.Migration): dependencies = [{after}]; operations = [m.{operation}]"
            ),
        );

        self.releases += 1;
        let source = self.source.path().display().to_string();
        let file = format!("--file={source}/swell.toml");
        let commit = format!("--commit={:040x}", self.releases);
        self.site.ok(&["artifact", "push", "shop", &source, &file, &commit]);
        let output = self.site.swell(&["deploy", "shop", "--env", "production"]);
        let said = text(&output.stderr) + &text(&output.stdout);
        println!("{operation}\n{said}");
        self.migrations += u32::from(output.status.success());
        (output.status.code(), said)
    }

    fn schema(&self) -> String {
        self.site.ok(&["run", "shop+db", "--", "psql", "-h", "db", "-c", "\\d shop_order"])
    }
}

#[test]
fn each_migration_gets_its_plan_and_no_request_fails() {
    let mut shop = Shop::open();
    let mut fields = vec!["item = TextField()", "note = TextField()"];
    let columns =
        "('id', AutoField(primary_key=True)), ('item', TextField()), ('note', TextField())";
    shop.deploy(&fields, &format!("CreateModel('Order', [{columns}])"));
    let writer = start_user(shop.site.gateway, "POST", "orders");
    let reader = start_reader(&shop.site, "orders");

    fields.push("color = TextField(null=True)");
    let (_, said) = shop.deploy(&fields, "AddField('order', 'color', TextField(null=True))");
    assert_plan(&shop.site, "deployed", "usual");
    assert!(said.contains("both releases then answered") && said.contains("canary"));

    fields[0] = "title = TextField()";
    shop.deploy(&fields, "RenameField('order', 'item', 'title')");
    assert_plan(&shop.site, "deployed", "switch");

    // Django keeps the default to itself, so only the old release's writes would fail.
    fields.push("size = IntegerField(default=1)");
    let (_, said) = shop.deploy(&fields, "AddField('order', 'size', IntegerField(default=1))");
    assert_plan(&shop.site, "deployed", "switch");
    assert!(said.contains("requires a value for shop_order.size"));

    let schema = shop.schema();
    for (operation, finding) in [
        ("AlterField('order', 'title', TextField(unique=True))", "could not create unique index"),
        ("RemoveField('order', 'note')", "answers GET /orders with 500"),
    ] {
        let (code, said) = shop.deploy(&fields, operation);
        assert!(code == Some(1) && said.contains(finding));
        assert_plan(&shop.site, "canceled", "stop");
        assert_eq!(shop.schema(), schema);
    }

    let (code, said) = shop.deploy(&fields, "RunSQL('lock shop_order; select pg_sleep(60)')");
    assert!(code == Some(5) && said.contains("locks shop_order for 6"));
    let lock_ms = assert_plan(&shop.site, "blocked", "usual")["lock_ms"].as_u64().unwrap();
    assert!((59_000..70_000).contains(&lock_ms), "{lock_ms}");
    shop.site.ok(&["abort", newest_rollout(&shop.site)["id"].as_str().unwrap()]);

    assert_none_failed(reader);
    assert_none_failed(writer);
    wait_until_no_clone_is_left(&shop.site);
    assert_marker_is_nowhere(&shop.site);
}
