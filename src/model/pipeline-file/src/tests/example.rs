//! Every key of the pipeline file can be parsed, stored and printed.

use swell_values::units::{Amount, BasisPoints, ByteSize, Millis};

use super::{EXAMPLE, parse, printed};
use crate::{
    Health, Image, Network, Order, PipelineFile, Port, Probe, SecretUse, Signal, Spread, Start,
    Strategy, Thousandths,
};

fn share(basis_points: u32) -> Amount {
    Amount::Share(BasisPoints(basis_points))
}

#[test]
fn the_example_says_what_it_seems_to_say() {
    let file = parse(EXAMPLE);
    assert_eq!(file.paths, ["services/shop/**", "libs/**"]);
    assert_eq!(&file.build.image, &Image::Host);
    assert_eq!(&file.build.network, &Network::None);
    assert_eq!(file.build.cpu, Thousandths(2000));
    assert_eq!(file.build.memory, ByteSize(4 << 30));
    assert_eq!(file.build.timeout, Millis::from_secs(1800));
    assert_eq!(file.package.as_ref().unwrap().run, "make install prefix=$OUT");

    let api = &file.service[&"api".parse().unwrap()];
    assert_eq!(api.start, Start::Beside);
    assert_eq!(api.ports[&"http".parse().unwrap()], Port::Auto);
    assert_eq!(
        file.service[&"worker".parse().unwrap()].ports[&"metrics".parse().unwrap()],
        Port::Fixed(8081)
    );
    assert_eq!(
        api.health.probe(),
        Probe::Http { port: &"http".parse().unwrap(), path: "/healthz" }
    );
    assert_eq!(api.stop.signal, Signal::Term);
    assert_eq!(api.stop.drain, Millis::from_secs(10));
    assert_eq!(api.secrets["TLS_KEY"], SecretUse::File("tls_key".to_owned()));

    let production = "production".parse().unwrap();
    let deploy = file.deploy_to(&production);
    assert_eq!(deploy.strategy, Strategy::Canary);
    assert_eq!(deploy.waves, [Amount::Count(1), share(1000), share(5000), share(10_000)]);
    assert_eq!(deploy.order.clone(), Order::Region);
    assert_eq!(deploy.spread, Spread::Zone);

    let branches = ["main", "mainly", "release/2/x", "release/2"];
    assert_eq!(branches.map(|branch| deploy.is_automatic_for(branch)), [true, false, false, true]);
    let env = file.env_of(&"api".parse().unwrap(), &production);
    assert_eq!(env["LOG"].as_str(), "warn");
    assert_eq!(env["LISTEN"].as_str(), "0.0.0.0:${port.http}");
}

#[test]
fn little_is_needed() {
    let file = parse(
        "[package]\nrun = \"make\"\n[service.web]\ncommand = [\"bin/web\"]\nports = { http = \"auto\" }\nhealth = { http = \"/\" }\n",
    );
    let web = &file.service[&"web".parse().unwrap()];
    let http = "http".parse().unwrap();
    assert_eq!(
        web.health.probe(),
        Probe::Http { port: &http, path: "/" },
        "the only port is meant"
    );
    assert_eq!(
        web.health,
        Health { port: Some(http.clone()), http: Some("/".to_owned()), ..Health::default() }
    );
    assert_eq!(web.start, Start::Beside);
    assert_eq!(web.stop.drain, Millis::from_secs(10));

    let deploy = file.deploy_to(&"anywhere".parse().unwrap());
    assert_eq!(deploy.bake, Millis::from_secs(300));
    assert_eq!(deploy.max_unavailable, share(1000));
    assert_eq!(parse(""), PipelineFile::default());
}

#[test]
fn drain_is_short_only_where_requests_wait_for_it() {
    let drain = |more: &str| {
        let file = parse(&format!("[service.a]\ncommand = ['a']\nports.http = 'auto'\n{more}"));
        file.service[&"a".parse().unwrap()].stop.drain.0
    };
    assert_eq!(drain("instances = 1\ndata = ['rows']"), 1000);
    assert_eq!(drain("instances = 2\ndata = ['rows']"), 10_000);
    assert_eq!(drain("instances = 1"), 10_000);
    assert_eq!(drain("instances = 1\ndata = ['rows']\nstop.drain = '5s'"), 5000);
}

#[test]
fn defaults_follow_what_is_said() {
    let file = parse(
        "service.a = { command = ['a'], ports = { http = 80 } }\nservice.b = { command = ['b'] }\nservice.c = { image = 'c:1' }\n[deploy.test]\nstrategy = 'rolling'",
    );
    let start = |name: &str| file.service[&name.parse().unwrap()].start;
    assert_eq!(
        [start("a"), start("b"), start("c")],
        [Start::InPlace, Start::Beside, Start::Beside]
    );
    assert_eq!(file.service[&"b".parse().unwrap()].stop.drain, Millis(0));
    let deploy = file.deploy_to(&"test".parse().unwrap());
    assert_eq!(deploy.bake, Millis(0));
    assert_eq!(deploy.waves, vec![share(10_000)]);
}

#[test]
fn service_has_the_user_folders_and_signal_that_are_written() {
    let file = parse(
        "[service.a]\ncommand = ['a']\nuser = 'www-data'\ndata = ['state', '/srv/a']\nstop.signal = 'QUIT'",
    );
    let service = &file.service[&"a".parse().unwrap()];
    assert_eq!(service.user.as_deref(), Some("www-data"));
    assert_eq!(service.stop.signal.name(), "QUIT");
    assert_eq!(service.data, ["state", "/srv/a"]);
}

#[test]
fn traffic_goes_to_the_port_named_http_else_the_probed_one_else_the_only_one() {
    for (lines, expected) in [
        ("ports = { admin = 81, http = 80 }\nhealth.port = 'admin'", Some("http")),
        ("ports = { admin = 81, web = 80 }\nhealth.port = 'web'", Some("web")),
        ("ports = { web = 80 }", Some("web")),
        ("ports = { admin = 81, web = 80 }", None),
    ] {
        let file = parse(&format!("[service.a]\ncommand = ['a']\n{lines}"));
        assert_eq!(
            file.service[&"a".parse().unwrap()].traffic_port().map(|port| port.as_str()),
            expected,
            "{lines}"
        );
    }
}

#[test]
fn traffic_may_stay_the_same_from_one_wave_to_the_next() {
    let file = parse(
        "service.a = { command = ['a'], ports.http = 'auto' }\ndeploy.x.traffic = ['5%', '5%', '50%', '100%']",
    );
    assert_eq!(
        file.deploy_to(&"x".parse().unwrap()).traffic,
        [500, 500, 5000, 10_000].map(BasisPoints)
    );
}

#[test]
fn state_keeps_it_whole_in_any_encoding() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Around(u8, PipelineFile, u8);
    let file = parse(EXAMPLE);
    for bytes in [
        rmp_serde::to_vec(&Around(1, file.clone(), 2)).unwrap(),
        rmp_serde::to_vec_named(&Around(1, file.clone(), 2)).unwrap(),
    ] {
        let back: Around = rmp_serde::from_slice(&bytes).unwrap();
        assert_eq!(back.0, 1);
        assert_eq!(&back.1, &file);
        assert_eq!(back.2, 2);
        assert!(bytes.len() < 4096, "{} bytes", bytes.len());
    }
    let json = serde_json::to_string(&file).unwrap();
    assert_eq!(serde_json::from_str::<PipelineFile>(&json).unwrap(), file);
}

#[test]
fn json_keeps_an_image_a_network_and_a_size_that_is_not_round() {
    let json = serde_json::to_string(&parse(
        "[build]\nimage = 'debian:13'\nnetwork = ['a.test']\nmemory = '1500MB'",
    ))
    .unwrap();
    let build = serde_json::from_str::<PipelineFile>(&json).unwrap().build;
    assert_eq!(build.image, Image::Oci("debian:13".to_owned()));
    assert_eq!(build.memory, ByteSize(1_500_000_000));
    assert_eq!(build.network, Network::Allow(vec!["a.test:443".parse().unwrap()]));
}

#[test]
fn decoding_refuses_what_no_file_can_say() {
    assert!(serde_json::from_str::<Network>(r#""all""#).is_err());
    for port in ["0", r#""any""#] {
        assert!(serde_json::from_str::<Port>(port).is_err(), "{port}");
    }
    let error = rmp_serde::from_slice::<PipelineFile>(&[7]).unwrap_err().to_string();
    assert!(error.contains("expected a packed pipeline file"), "{error}");
}

#[test]
fn debug_output_counts_the_places_of_keys_instead_of_listing_them() {
    let shown = format!("{:?}", parse("[build]\nrun = 'make'"));
    assert!(shown.contains("Marks(of 2 keys)"), "{shown}");
}

#[test]
fn an_older_or_newer_version_can_read_it() {
    #[derive(serde::Serialize)]
    struct Newer {
        paths: Vec<String>,
        build: NewerBuild,
        quantum: u8,
    }
    #[derive(serde::Serialize)]
    struct NewerBuild {
        run: &'static str,
        entangled: bool,
    }

    let newer = Newer {
        paths: vec!["a/**".to_owned()],
        build: NewerBuild { run: "make", entangled: true },
        quantum: 7,
    };
    let packed = rmp_serde::to_vec_named(&newer).unwrap();
    let mut bytes = Vec::new();
    serde::Serializer::serialize_bytes(&mut rmp_serde::Serializer::new(&mut bytes), &packed)
        .unwrap();

    let file: PipelineFile = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!(file.paths, vec!["a/**".to_owned()]);
    assert_eq!(file.build.run.as_deref(), Some("make"));
    assert_eq!(
        file.build.memory,
        ByteSize(2 << 30),
        "what an older version did not write has its default"
    );
}

#[test]
fn what_is_printed_is_read_back() {
    let file = parse(EXAMPLE);
    assert_eq!(parse(&printed(&file)), file);
}

#[test]
fn service_with_data_starts_in_place_unless_the_file_says_beside() {
    let starts_in_place = |more: &str| {
        let service = "[service.a]\ncommand = ['a']\nports.http = 'auto'\ndata = ['state']";
        let text = format!("[deploy.production]\n{service}\n{more}");
        PipelineFile::parse(&text).unwrap().starts_in_place()
    };
    assert!(starts_in_place(""));
    assert!(!starts_in_place("start = 'beside'"));
}
