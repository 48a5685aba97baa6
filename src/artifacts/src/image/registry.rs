//! Pulls an image from a registry that the server's operator has configured. This is the only
//! module that uses oci-client.

use std::{io, path::PathBuf, time::Duration};

use futures::StreamExt as _;
use oci_client::{
    Client, Reference,
    client::{Certificate, CertificateEncoding, ClientConfig, ClientProtocol},
    manifest::{
        IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE,
        OCI_IMAGE_MEDIA_TYPE,
    },
    secrets::RegistryAuth,
};
use serde::Deserialize;
use tokio::time::timeout;

use super::{
    documents::{Descriptor, Document, assemble},
    error::{ImageError, invalid, printable},
};
use crate::store::{ContentStore, StoreError, Stored};
use swell_system::{error_chain::chain, files::failed};
use swell_values::{
    digest::Digest,
    ids::SecretName,
    image::{Image, ImageName},
    secret::SecretValue,
};

const ACCEPTED: &[&str] = &[
    OCI_IMAGE_MEDIA_TYPE,
    OCI_IMAGE_INDEX_MEDIA_TYPE,
    IMAGE_MANIFEST_MEDIA_TYPE,
    IMAGE_MANIFEST_LIST_MEDIA_TYPE,
];

/// Timeout for fetching a manifest, and idle timeout while fetching a layer.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const BLOB_WITHIN: Duration = Duration::from_secs(3600);

/// A `[[registry]]` table in a server's configuration file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegistrySettings {
    /// Host and port, as written before the first `/` of an image's name.
    pub host: String,
    /// Secret that holds `USER:PASSWORD`.
    pub login: Option<SecretName>,
    /// PEM file with certificate authorities to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    #[serde(default)]
    pub plain_http: bool,
}

/// Pulls the image `name` from `registry` into the store. Blobs that the store already has are not
/// fetched.
pub async fn pull(
    store: &dyn ContentStore,
    registry: &RegistrySettings,
    login: Option<SecretValue>,
    name: &ImageName,
    architecture: &str,
) -> Result<Image, ImageError> {
    let reference: Reference = name.as_str().parse().map_err(invalid)?;
    // A first component without a dot or port is parsed as a user name on Docker Hub. Docker Hub
    // must not receive this registry's login.
    if reference.registry() != registry.host {
        return Err(ImageError::Registry(format!(
            "write the host `{}` with its domain or port",
            registry.host
        )));
    }

    let remote = &Remote { client: client(registry).await?, auth: auth(login)?, reference };
    let top = remote.document(remote.reference.clone()).await?;
    let read = move |digest: Digest| {
        remote.document(remote.reference.clone_with_digest(digest.to_string()))
    };
    let mut blobs = Vec::new();
    for blob in top.blobs(architecture, read).await? {
        blobs.push(
            timeout(BLOB_WITHIN, remote.store_blob(store, blob)).await.map_err(not_pulled)??,
        );
    }
    assemble(store, &blobs, architecture).await
}

fn not_pulled(error: impl std::error::Error + 'static) -> ImageError {
    ImageError::Registry(printable(&chain(&error)))
}

async fn client(registry: &RegistrySettings) -> Result<Client, ImageError> {
    let mut extra_root_certificates = Vec::new();
    if let Some(path) = &registry.ca_file {
        let data = tokio::fs::read(path).await.map_err(failed("read", path)).map_err(not_pulled)?;
        extra_root_certificates.push(Certificate { encoding: CertificateEncoding::Pem, data });
    }

    let config = ClientConfig {
        protocol: if registry.plain_http { ClientProtocol::Http } else { ClientProtocol::Https },
        extra_root_certificates,
        read_timeout: Some(ANSWER_WITHIN),
        connect_timeout: Some(ANSWER_WITHIN),
        ..ClientConfig::default()
    };
    // Creating the client blocks, because it reads the system's CA certificates from disk.
    tokio::task::spawn_blocking(move || Client::try_from(config).map_err(not_pulled)).await?
}

fn auth(login: Option<SecretValue>) -> Result<RegistryAuth, ImageError> {
    let Some(login) = login else { return Ok(RegistryAuth::Anonymous) };
    let parts = str::from_utf8(&login.0)
        .ok()
        .and_then(|text| text.trim_end_matches(['\r', '\n']).split_once(':'));
    let (user, password) = parts.ok_or_else(|| {
        ImageError::Registry(
            "the secret for the registry login must have the form `USER:PASSWORD`".to_owned(),
        )
    })?;
    Ok(RegistryAuth::Basic(user.to_owned(), password.to_owned()))
}

/// One repository of a registry.
struct Remote {
    client: Client,
    auth: RegistryAuth,
    reference: Reference,
}

impl Remote {
    /// Fetches a manifest or index. If `reference` has a digest, the client verifies the document
    /// against it.
    async fn document(&self, reference: Reference) -> Result<Document, ImageError> {
        let pulled =
            timeout(ANSWER_WITHIN, self.client.pull_manifest_raw(&reference, &self.auth, ACCEPTED))
                .await;
        serde_json::from_slice(&pulled.map_err(not_pulled)?.map_err(not_pulled)?.0).map_err(invalid)
    }

    async fn store_blob(
        &self,
        store: &dyn ContentStore,
        Descriptor { digest, size, .. }: Descriptor,
    ) -> Result<Stored, ImageError> {
        if store.lease(digest).await?
            && let Some(stored) = store.stat(digest).await?
        {
            return Ok(stored);
        }

        // Fetch by digest only. URLs that a manifest lists for a layer are not followed.
        let text = digest.to_string();
        let content = self
            .client
            .pull_blob_stream(&self.reference, text.as_str())
            .await
            .map_err(not_pulled)?
            .stream;

        let mut left = size;
        let bounded = content.map(move |chunk| -> io::Result<bytes::Bytes> {
            let chunk = chunk?;
            left = left.checked_sub(chunk.len() as u64).ok_or(io::ErrorKind::FileTooLarge)?;
            Ok(chunk)
        });
        store.put(bounded.boxed(), Some(digest)).await.map_err(|error| match error {
            StoreError::Incoming(_) | StoreError::Mismatch { .. } | StoreError::Stalled(_) => {
                not_pulled(error)
            }
            error => error.into(),
        })
    }
}
