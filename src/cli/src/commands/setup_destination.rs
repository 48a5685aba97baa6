//! The part of `swell setup` that gives a new cluster its destination.

use std::{
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
};

use super::{
    choose,
    destination::{self, AT_RISK, BucketArgs, HOW_TO_SET},
    recover::locally,
};
use crate::{context::Context, failure::Result, recovery::DestinationAddress};
use swell_client::{Client, api};

/// Where a new recovery key is written. The current directory may be that of a project.
const KEY_FILE: &str = "/root/swell-recovery.key";

const OFFER: &str = "
If this machine is lost, a destination brings back the cluster and the data of its services.
Name a directory that is mounted from another machine, or a bucket as s3://BUCKET/PREFIX.";

/// What the command line asks for.
pub struct Wanted {
    pub address: Option<DestinationAddress>,
    /// Empty if the recovery key is to be created.
    pub recipients: Vec<String>,
    /// The file for a new recovery key.
    pub key: Option<PathBuf>,
}

/// What the cluster has afterward.
pub struct Arranged {
    pub location: Option<String>,
    /// The recovery key, if it is on this machine.
    pub key: Option<PathBuf>,
}

/// Sets the destination that was named, or offers one. A repeated command changes nothing.
pub async fn arrange(context: &Context, client: &Client, wanted: Wanted) -> Result<Arranged> {
    let Wanted { address, mut recipients, key } = wanted;
    let key = key.unwrap_or_else(|| KEY_FILE.into());
    let present = client.send(api::get_backup_status()).await?.view.destination;
    let mut location = present.map(|present| present.location);
    let address = match address {
        None if location.is_none() && may_ask(context) => ask(context)?,
        address => address,
    };

    let is_new = |it: &DestinationAddress| {
        location.as_deref() != Some(it.location.trim_end_matches('/')) || !recipients.is_empty()
    };
    if let Some(address) = address.filter(is_new) {
        if recipients.is_empty() {
            recipients = destination::recipients(&[public_key(context, &key).await?])?;
        }
        location =
            Some(destination::set(context, client, address, recipients).await?.view.location);
    }
    Ok(Arranged { key: (location.is_some() && key.exists()).then_some(key), location })
}

fn may_ask(context: &Context) -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal() && (context.var)("CI").is_none()
}

fn ask(context: &Context) -> Result<Option<DestinationAddress>> {
    let answer = |question| choose::ask(question).map(|text| (!text.is_empty()).then_some(text));
    context.output.error_line(OFFER);
    let Some(location) = answer("destination [none]: ")? else { return Ok(None) };

    let mut bucket = BucketArgs::default();
    if location.starts_with("s3://") {
        bucket.endpoint = answer("URL of the S3 server [Amazon S3]: ")?;
        bucket.region = answer("region [us-east-1]: ")?;
        bucket.credentials =
            answer("file with aws_access_key_id and aws_secret_access_key: ")?.map(PathBuf::from);
    }
    bucket.address(location).map(Some)
}

/// The public half of the recovery key in `key`, which is created unless an earlier run has.
async fn public_key(context: &Context, key: &Path) -> Result<PathBuf> {
    let public = key.with_added_extension("pub");
    if public.exists() {
        return Ok(public);
    }
    let key = key.to_owned();
    locally(context, "keygen", move |local| local.generate_key(&key)).await
}

impl Arranged {
    /// The last paragraph of what `swell setup` prints.
    pub fn advice(&self) -> String {
        match (&self.location, &self.key) {
            (None, _) => format!(
                "This cluster has no destination. {AT_RISK}\nName a bucket, or a directory of \
                 another machine:\n  swell backup keygen recovery.key\n  {HOW_TO_SET}\n"
            ),
            (Some(location), None) => format!("Backups and snapshots of data go to {location}.\n"),
            (Some(location), Some(key)) => format!(
                "Backups and snapshots of data go to {location}. Only the recovery key opens them.\n\
                 Move {} to a safe place off this machine now. If this machine is lost, run on a \
                 new one:\n  swell setup --restore {location} --key FILE{}\n",
                key.display(),
                if location.starts_with("s3://") {
                    " --credentials FILE [--endpoint URL]"
                } else {
                    ""
                }
            ),
        }
    }
}
