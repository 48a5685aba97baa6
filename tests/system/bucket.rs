//! An S3 server on loopback, for one test.

use std::{fs, net::SocketAddr};

use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use s3s::{auth::SimpleAuth, service::S3ServiceBuilder};
use tempfile::TempDir;
use tokio::{net::TcpListener, runtime::Runtime};

/// Serves the bucket `swell` until it is dropped.
pub struct Bucket {
    _runtime: Runtime,
    address: SocketAddr,
    folder: TempDir,
}

impl Bucket {
    pub fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let runtime = Runtime::new().unwrap();
        fs::create_dir_all(folder.path().join("s3/swell")).unwrap();
        fs::write(
            folder.path().join("credentials"),
            "aws_access_key_id = key\naws_secret_access_key = secret\n",
        )
        .unwrap();

        let mut builder =
            S3ServiceBuilder::new(s3s_fs::FileSystem::new(folder.path().join("s3")).unwrap());
        builder.set_auth(SimpleAuth::from_single("key", "secret"));
        let service = builder.build();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        runtime.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(
                    http1::Builder::new().serve_connection(TokioIo::new(socket), service.clone()),
                );
            }
        });
        Self { _runtime: runtime, address, folder }
    }

    /// The lines of server configuration that store content in this bucket.
    pub fn server_config(&self) -> String {
        let address = self.address;
        let credentials = self.folder.path().join("credentials");
        format!(
            "[content.s3]\nbucket = 'swell'\nprefix = 'test'\nendpoint = 'http://{address}'\ncredentials_file = {credentials:?}\n"
        )
    }
}
