//! SeaweedFS, as an S3 server that another project has written.

use std::{
    env,
    fs::{self, File},
    process::{Child, Command, Stdio},
};

use crate::{install::host::wait_until, network::ROUTER};

/// The content of a file for `--credentials`.
pub const CREDENTIALS: &str = "aws_access_key_id = key\naws_secret_access_key = secret\n";

const IDENTITIES: &str = r#"{"identities": [{
    "name": "swell",
    "credentials": [{"accessKey": "key", "secretKey": "secret"}],
    "actions": ["Admin", "Read", "Write", "List"]
}]}"#;

/// The server puts sockets with fixed names into `/tmp`, so it gets its own. The program may be in
/// the real one, and is therefore opened first.
const START: &str = r#"exec 3< "$(command -v "$0")"; mount --bind . /tmp; cd /tmp
    exec /proc/self/fd/3 server -dir=. -ip="$1" -master.telemetry=false -master.raftHashicorp \
        -master.volumeSizeLimitMB=256 -volume.max=0 -s3 -s3.config=s3.json"#;

/// Serves the bucket `swell` on the router, until it is dropped.
pub struct Seaweed {
    pub endpoint: String,
    server: Child,
    folder: tempfile::TempDir,
}

impl Seaweed {
    /// Starts the program that `WEED` names, or else `weed`. Must be called on the thread that
    /// called `network::enter`.
    pub fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("s3.json"), IDENTITIES).unwrap();
        let log = File::create(folder.path().join("log")).unwrap();

        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare", "--mount", "sh", "-ec", START]);
        command.arg(env::var_os("WEED").unwrap_or("weed".into())).arg(ROUTER.to_string());
        command.current_dir(&folder).stdin(Stdio::null());
        let server = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();

        let mut seaweed = Self { endpoint: format!("http://{ROUTER}:8333"), server, folder };
        wait_until("SeaweedFS has the bucket", || {
            assert!(
                seaweed.server.try_wait().unwrap().is_none(),
                "this test needs SeaweedFS; put `weed` on PATH, or name it in WEED: {:?}",
                fs::read_to_string(seaweed.folder.path().join("log"))
            );
            seaweed.create_bucket()
        });
        seaweed
    }

    fn create_bucket(&self) -> bool {
        let mut curl = Command::new("curl");
        curl.args("-fs --noproxy * --max-time 20 -X PUT -u key:secret".split(' '));
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3"]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        curl.arg(format!("{}/swell", self.endpoint)).output().unwrap().status.success()
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        self.server.kill().unwrap();
        self.server.wait().unwrap();
    }
}
