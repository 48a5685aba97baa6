//! `swell domain`: the names under which gateways serve users.

use serde_json::json;

use super::{
    cert::{self, AuthorityArgs},
    choose, or_dash,
};
use crate::{
    context::Context,
    failure::{Exit, Result},
    input::parse_optional,
    output::table,
};
use swell_api::{
    access::certificate::{AuthorityRequest, CertificateState},
    open::Open,
    traffic::domain::{AddDomain, DomainFilter, DomainView},
};
use swell_client::{Answer, Client, api};
use swell_pipeline_file::PipelineFile;
use swell_values::{ids::EnvironmentName, service::ServiceKey};

/// Subcommands of `swell domain`
#[derive(Debug, clap::Subcommand)]
pub enum DomainCommand {
    /// Routes a name to a service, and orders its certificate if the cluster has an authority
    Add(Box<AddArgs>),
    /// Lists domains by name
    #[command(alias = "list")]
    Ls {
        /// Name of a pipeline [default: all]
        pipeline: Option<String>,
    },
    /// Removes a domain, and the certificate that was ordered with it
    #[command(alias = "remove")]
    Rm {
        /// Name of the domain, as `swell domain ls` shows it
        domain: String,
    },
}

/// `swell domain add DOMAIN SERVICE`
#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// Host with an optional path, such as shop.example.com, shop.example.com/api or
    /// `*.example.com`
    domain: String,
    /// Service that gets the requests, as PIPELINE/ENVIRONMENT/SERVICE
    #[arg(required_unless_present_any = ["redirect", "base"])]
    service: Option<ServiceKey>,
    /// Redirect users to this other domain
    #[arg(long, value_name = "DOMAIN", conflicts_with_all = ["service", "base"])]
    redirect: Option<String>,
    /// Serve every service of this environment as SERVICE.PIPELINE.DOMAIN
    #[arg(long, value_name = "ENVIRONMENT", conflicts_with = "service")]
    base: Option<EnvironmentName>,
    /// Take the name from its present target
    #[arg(long)]
    replace: bool,
    /// Allow hosts in common with another deployment, such as two paths of one host
    #[arg(long)]
    share: bool,
    #[command(flatten)]
    certificate: CertificateArgs,
    /// Do not wait until the certificate is issued
    #[arg(long)]
    detach: bool,
}

/// Whether a domain gets a certificate, and from whom.
#[derive(Debug, clap::Args)]
pub struct CertificateArgs {
    /// Order a certificate, and accept the authority's terms [default: if the cluster has a default
    /// authority or another certificate]
    #[arg(long)]
    https: bool,
    /// Order no certificate
    #[arg(long, conflicts_with_all = ["https", "AuthorityArgs"])]
    pub no_cert: bool,
    #[command(flatten)]
    authority: AuthorityArgs,
}

impl CertificateArgs {
    /// The authority that the flags name. None leaves the choice to the cluster.
    pub(super) fn authority(self) -> Result<Option<AuthorityRequest>> {
        let authority = self.authority.request()?;
        Ok((self.https || authority != AuthorityRequest::default()).then_some(authority))
    }
}

/// Runs `swell domain`.
pub async fn run(context: &Context, command: DomainCommand) -> Result<Exit> {
    match command {
        DomainCommand::Add(args) => add(context, *args).await?,
        DomainCommand::Ls { pipeline } => list(context, pipeline).await?,
        DomainCommand::Rm { domain } => {
            context.client()?.send(api::remove_domain(&domain)).await?;
            context
                .output
                .result(&json!({ "removed": domain }), || format!("removed {domain}\n"))?;
        }
    }
    Ok(Exit::Done)
}

async fn add(context: &Context, args: AddArgs) -> Result<()> {
    let client = context.client()?;
    let body = AddDomain {
        domain: args.domain,
        service: args.service,
        redirect: args.redirect,
        base_of: args.base,
        replace: args.replace,
        share: args.share,
        no_certificate: args.certificate.no_cert,
        certificate: args.certificate.authority()?,
    };
    let mut added = client.send(api::add_domain(&body)).await?;
    if let Some(problem) = &added.view.problem {
        context.output.progress(format!("warning: {problem}"));
    }
    if let Some(service) = &body.service
        && let Some(file) = deployed_file(&client, service).await
    {
        let is_first = is_only_domain(&client, service).await;
        let name = service.service.as_str();
        warn_of_allowed_hosts(context, &file, name, &added.view.domain, is_first);
    }

    if let Some(certificate) = &added.view.certificate
        && certificate.state == CertificateState::Ordering
    {
        context.output.progress(format!("added; ordering a certificate for {}", certificate.host));
        if !args.detach {
            cert::served(&client, &certificate.host).await?;
            added = client.send(api::get_domain(&added.view.domain)).await?;
        }
    }

    let DomainView { domain, url, leads_to, .. } = added.view;
    context
        .output
        .result(&added.value, || format!("{} leads to {leads_to}\n", url.unwrap_or(domain)))?;
    Ok(())
}

/// The pipeline file of the release that runs `service`. None if there is none, or if it cannot be
/// read: that must not fail a command which has done its work.
async fn deployed_file(client: &Client, service: &ServiceKey) -> Option<PipelineFile> {
    let deployments = choose::deployments(client, Some(service.pipeline.as_str())).await.ok()?;
    let environment = service.environment.as_str();
    let deployment = deployments.into_iter().find(|it| it.view.environment == environment)?;
    let release = client.send(api::get_release(&deployment.view.stable?)).await.ok()?;
    match release.view.file? {
        Open::Known(file) => Some(file),
        Open::Unknown(_) => None,
    }
}

/// Whether `service` is known to have a single domain, which `${domain}` therefore names.
async fn is_only_domain(client: &Client, service: &ServiceKey) -> bool {
    let filter = DomainFilter { pipeline: Some(service.pipeline.clone()), ..Default::default() };
    let Ok(domains) = client.list_all(api::list_domains(&filter)).await else { return false };
    let name = Some(service.to_string());
    domains.iter().filter(|it| it.view.service == name && it.view.redirect.is_none()).count() == 1
}

/// The host of a domain that may have a path.
pub fn host_of(domain: &str) -> &str {
    domain.split('/').next().unwrap_or(domain)
}

/// Warns if `service` has a list of the hosts that it accepts, and the domain is not in it.
pub fn warn_of_allowed_hosts(
    context: &Context,
    file: &PipelineFile,
    service: &str,
    domain: &str,
    is_first: bool,
) {
    let host = host_of(domain);
    let Some((_, settings)) = file.service.iter().find(|(name, _)| name.as_str() == service) else {
        return;
    };
    let lacking = settings
        .env
        .iter()
        .find(|(name, value)| swell_init::lacks_host(name, value, host, is_first));
    if let Some((name, _)) = lacking {
        context.output.warn(format!("add {host} to env.{name}, or the application may refuse it"));
    }
}

async fn list(context: &Context, pipeline: Option<String>) -> Result<()> {
    let filter = DomainFilter { pipeline: parse_optional(pipeline)?, ..Default::default() };
    let (domains, items) =
        Answer::unzip(context.client()?.list_all(api::list_domains(&filter)).await?);

    let row = |one: &DomainView| {
        let certificate = one.certificate.as_ref().map(|certificate| certificate.state.to_string());
        [
            one.domain.clone(),
            one.leads_to.clone(),
            or_dash(certificate),
            or_dash(Some(one.gateways.join(", "))),
        ]
    };
    let header = ["DOMAIN", "LEADS TO", "CERTIFICATE", "GATEWAYS"];
    let empty = "no domains; add one with `swell domain add DOMAIN PIPELINE/ENVIRONMENT/SERVICE`";
    let mut text = table(header, domains.iter().map(row), empty);
    for DomainView { domain, problem, .. } in &domains {
        text.extend(problem.iter().map(|problem| format!("\n{domain}: {problem}\n")));
    }
    context.output.result(&json!({ "items": items }), || text)?;
    Ok(())
}
