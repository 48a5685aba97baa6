//! Tests of certificate files, the redirect to HTTPS, and the access log.

use std::{fs, path::Path, sync::Arc};

use reqwest::{Certificate, Client, Version, tls::TlsInfo};
use serde_json::Value;
use swell_values::units::Millis;

use super::support::*;
use crate::{
    Gateway, GatewayConfig, Listener,
    certificates::{Certificates, keeper::Keeper},
};

/// Writes a certificate for `name` and its key to `path`, and returns the certificate. It expires
/// at the end of `last_year`.
fn write(path: &Path, name: &str, last_year: i32) -> rcgen::Certificate {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(last_year, 12, 31);
    let certificate = params.self_signed(&key).unwrap();
    fs::write(path, certificate.pem() + &key.serialize_pem()).unwrap();
    certificate
}

fn with_files(folder: &Path, files: &[&str]) -> GatewayConfig {
    let mut config = GatewayConfig {
        data_dir: Some(folder.to_owned()),
        access_log: Some(folder.join("access.log")),
        ..config()
    };
    config.listeners.push(Listener { tls: true, ..config.listeners[0].clone() });
    config.certificate_files =
        files.iter().map(|file| (folder.join(file), folder.join(file))).collect();
    config
}

/// The body of `https://HOST/page`, if the gateway serves it with `certificate`.
async fn visit(gateway: &Running, host: &str, certificate: &rcgen::Certificate) -> Option<String> {
    let client = Client::builder().no_proxy().tls_info(true).resolve(host, gateway.addresses[1]);
    let client =
        client.tls_certs_only([Certificate::from_der(certificate.der()).unwrap()]).build().unwrap();
    let answer = client
        .get(format!("https://{host}:{}/page?token=secret", gateway.addresses[1].port()))
        .send()
        .await
        .ok()?;
    assert_eq!(answer.version(), Version::HTTP_2);
    assert_eq!(
        answer.extensions().get::<TlsInfo>()?.peer_certificate(),
        Some(&certificate.der()[..])
    );
    answer.text().await.ok()
}

#[tokio::test]
async fn certificate_is_chosen_by_name_and_plain_requests_are_redirected_and_logged() {
    let folder = tempfile::tempdir().unwrap();
    let upstream = Upstream::start(|request| {
        std::future::ready(reply(request.headers()["x-forwarded-proto"].as_bytes().to_vec()))
    })
    .await;
    let certificates = [("a", HOST), ("b", "*.shop.prod")]
        .map(|(file, name)| write(&folder.path().join(file), name, 4000));
    let gateway = Running::with(with_files(folder.path(), &["a", "b"])).await;
    let instances = || vec![instance(upstream.address, "a")];
    gateway
        .table
        .apply(&table(
            1,
            [SERVICE, "shop/prod/api", "blog/prod/web"].map(|key| route(key, instances())).into(),
        ))
        .unwrap();

    assert_eq!(visit(&gateway, HOST, &certificates[0]).await.unwrap(), "https");
    assert_eq!(visit(&gateway, "api.shop.prod", &certificates[1]).await.unwrap(), "https");
    assert_eq!(visit(&gateway, "web.blog.prod", &certificates[0]).await, None);
    let plain = async |host| {
        gateway.raw(format!("GET /a?b HTTP/1.1\r\nHost: {host}\r\nX-Forwarded-Proto: https\r\nConnection: close\r\n\r\n")).await
    };
    assert!(
        plain(HOST)
            .await
            .contains(&format!("location: https://{HOST}:{}/a?b\r\n", gateway.addresses[1].port()))
    );
    assert!(plain("web.blog.prod").await.ends_with("\r\n\r\nhttp"));

    let log = || fs::read_to_string(folder.path().join("access.log")).unwrap_or_default();
    until("four lines", || log().lines().count() == 4).await;
    let line: Value = serde_json::from_str(log().lines().next().unwrap()).unwrap();
    let fields = ["client", "path", "status", "service", "release"]
        .map(|name| line[name].to_string())
        .join(" ");
    assert_eq!(fields, r#""127.0.0.1" "/page" 200 "shop/prod/web" "shop@1""#);
    fs::rename(folder.path().join("access.log"), folder.path().join("rotated")).unwrap();
    plain(HOST).await;
    until("a new file", || log().lines().count() == 1).await;
}

#[tokio::test]
async fn changed_file_is_served_and_a_bad_or_expired_one_is_reported_while_the_last_good_one_stays()
{
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a");
    let config = with_files(folder.path(), &["a"]);
    assert!(
        Gateway::bind(config.clone())
            .await
            .is_err_and(|error| error.to_string().contains("failed to read"))
    );
    write(&file, HOST, 4000);
    let gateway = Running::with(config.clone()).await;
    let reports = async |gateway: &Running, problem: u8| {
        let line = format!("swell_gateway_certificate_problem{{source={file:?}}} {problem}");
        while !gateway.admin("/metrics").await.1.contains(&line) {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    fs::write(&file, "half a file").unwrap();
    within("a report", reports(&gateway, 1)).await;
    let good = write(&file, HOST, 4000);
    within("its end", reports(&gateway, 0)).await;
    write(&file, HOST, 2020);
    within("a report", reports(&gateway, 1)).await;
    assert!(visit(&gateway, HOST, &good).await.is_some());

    gateway.stop().await;
    let gateway = Running::with(config).await;
    assert!(visit(&gateway, HOST, &good).await.is_some());
    gateway.stop().await;

    // Without a saved valid certificate, the expired one is served, and its expiry is reported.
    fs::remove_file(folder.path().join("certificates")).unwrap();
    within("a report", reports(&Running::with(with_files(folder.path(), &["a"])).await, 1)).await;
}

#[test]
fn file_that_expires_first_is_reported_and_one_that_lasts_is_not() {
    let folder = tempfile::tempdir().unwrap();
    for (file, last_year) in [("lasting", 4000), ("later", 2021), ("first", 2020)] {
        write(&folder.path().join(file), HOST, last_year);
    }
    let reported = |files: &[&str]| {
        let live = Arc::new(Certificates::default());
        Keeper::open(&with_files(folder.path(), files), Arc::clone(&live)).unwrap();
        live.expiring_file()
    };

    assert_eq!(reported(&["lasting"]), None);
    assert!(reported(&["lasting", "later", "first"]).unwrap().path.ends_with("first"));
}

#[tokio::test]
async fn client_that_is_silent_after_its_handshake_is_closed() {
    let folder = tempfile::tempdir().unwrap();
    let mut config = with_files(folder.path(), &["a"]);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(write(&folder.path().join("a"), HOST, 4000).der().clone()).unwrap();
    config.limits.header_read_timeout = Millis(1000);

    let gateway = Running::with(config).await;
    let client =
        rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let stream = tokio::net::TcpStream::connect(gateway.addresses[1]).await.unwrap();
    let mut stream = tokio_rustls::TlsConnector::from(Arc::new(client))
        .connect(HOST.try_into().unwrap(), stream)
        .await
        .unwrap();
    within(
        "the end of the connection",
        tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut Vec::new()),
    )
    .await
    .ok();
}
