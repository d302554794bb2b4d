//! `coffer apiserver`: the API server alone.

mod encryption;
pub(crate) mod flags;
pub(crate) mod settings;

use std::error::Error as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coffer_control_plane::{Announcement, ControlPlane, Error, ServerOptions, certificate, store};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_server::access::SecurityConfig;
use coffer_server::controllers::OptionalController;
use coffer_server::endpoints::is_publishable;
use coffer_server::flags::Review;
use coffer_server::kubelet::Kubelets;
use coffer_server::security::SecurityError;
use coffer_store::embedded::DATA_FILE;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use self::encryption::Keys;
use self::flags::Apiserver;
use self::settings::customization::Customization;
use self::settings::{access, audit_log};
use crate::config_files::read_for;
use crate::exit::{Exit, Failure};
use crate::flags::feature_gates::FeatureGates;
use crate::listen::bind;
use crate::print::say;
use crate::signals::{self, Signals};

/// Runs the API server until a signal arrives.
pub(crate) async fn run(flags: &Apiserver) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let random: Arc<dyn Random> = Arc::new(SystemRandom::new());

    // Check the flags. `review` collects warnings, such as about flags without effect, which are printed after the
    // start. `customization` has the admission plugins, the controllers and the serving options.
    let mut review = flags.unhonoured.review.clone();
    let gates = review.feature_gates(&flags.feature_gates);
    let customization = Customization::load(flags, &mut review)?;
    check_storage_flags(flags)?;

    // Load the credentials and the serving certificate, which is reloaded when its files change.
    let [(certificate_flag, certificate_file), (key_flag, key_file)] = flags.serving_files();
    let mut security = security(flags)?;
    let certificate = certificate::from_pem(
        &format!("{certificate_flag} {}, {key_flag} {}", certificate_file.display(), key_file.display()),
        &read_for(certificate_flag, &certificate_file)?,
        &SecretBytes::new(read_for(key_flag, &key_file)?),
    )?;
    let _reloading = certificate::follow(&certificate, &certificate_file, &key_file, &clock);

    audit_log::create_directory(&flags.audit_log)?;
    let audit_log = audit_log::open(&flags.audit_log)?;

    // The keys of the flag are loaded before the store is opened, so that a wrong file is reported at once.
    let keys = Keys::new(flags, FeatureGates::parse(&gates)?, &clock, &random);
    let given = keys.given().await?;

    // Set up authentication and authorization, and warn if the CA that pods get does not verify the certificate.
    access::load(flags, &mut security, &clock, &random, &given.metrics).await?;
    security.keep_root_ca(certificate.clone(), clock.clone());
    if customization.controllers.contains(OptionalController::RootCa)
        && !certificate.is_verified_by(&security.root_ca, clock.now())
    {
        review.ignored.push(
            "pods may be unable to verify this server: put the CA of --tls-cert-file into the ConfigMap kube-system/kube-root-ca.crt".to_owned(),
        );
    }

    let directory = flags.data_dir.as_deref().unwrap_or(Path::new(""));
    // The store is opened before the port is bound, because a locked directory is the more useful error.
    let clusters =
        store::open_all(&(&flags.etcd).into(), &flags.storage.etcd_servers_overrides, directory, &clock)
            .await?;
    let encryption = keys.for_store(given, &clusters, &mut review).await?;
    let address = SocketAddr::new(flags.bind_address, flags.secure_port);
    let listener = bind(address, "--bind-address and --secure-port").await?;
    let address = listener.local_addr().map_err(Failure::problem)?;

    let mut options = ServerOptions::new(clusters, encryption, security);
    options.prefix.clone_from(&flags.etcd.etcd_prefix);
    options.storage = (&flags.storage).into();
    options.admission = customization.admission;
    options.controllers = customization.controllers;
    options.serving = customization.serving;
    options.endpoint = endpoint(flags, address, &mut review);
    options.kubelets = kubelets(flags)?;
    options.audit_log = audit_log;
    options.clock = clock;
    options.random = random;

    // Start the server and its controllers, and serve requests in the background.
    let mut control_plane = ControlPlane::start(options).map_err(|error| startup_failure(flags, error))?;
    review.ignored.iter().for_each(|message| say(&format!("coffer: {message}")));
    let server = control_plane.server.clone();
    let serving = tokio::spawn(async move { server.serve(listener, certificate).await });
    // The announcement is this server's identity Lease, by which others learn that it is running.
    let announcement =
        Announcement::start(&control_plane, format!("{} ({address})", crate::environment::host_name()));

    // Report when the server is ready. This future ends only with an error, so the server otherwise runs until a signal
    // arrives.
    let ready = async {
        control_plane.wait_ready().await?;
        control_plane.publish_endpoint();
        for finding in control_plane.unsupported().await {
            say(&format!("coffer: warning: {finding}"));
        }
        say(&format!("coffer: https://{address} is ready"));
        std::future::pending::<Result<(), Failure>>().await
    };
    let ended = tokio::select! {
        () = signals.shutdown_requested() => Ok(Exit::Done),
        failed = ready => failed.map(|()| Exit::Done),
    };

    // Shut down. An error of the serving task takes precedence over one from the wait above.
    announcement.end().await;
    control_plane.stop().await;
    match serving.await {
        Ok(Ok(())) => {
            let exit = ended?;
            signals::ended();
            Ok(exit)
        }
        Ok(Err(error)) => Err(Failure::problem(error)),
        Err(_) => Err(Failure::problem("the server stopped")),
    }
}

/// Rejects the combinations of storage and encryption flags that cannot work.
fn check_storage_flags(flags: &Apiserver) -> Result<(), Failure> {
    if flags.etcd.etcd_servers.is_empty() && flags.data_dir.is_none() {
        return Err(Failure::usage("--etcd-servers must be specified")
            .next("or set --data-dir to use the embedded store"));
    }
    if flags.encryption_provider_config_automatic_reload && flags.encryption_provider_config.is_none() {
        return Err(Failure::usage(
            "--encryption-provider-config-automatic-reload must be set with --encryption-provider-config",
        )
        .next("specify the file to reload with --encryption-provider-config"));
    }
    flags.data_dir.as_deref().map_or(Ok(()), check_data_directory)
}

/// Returns the address to publish in the kubernetes Service.
fn endpoint(flags: &Apiserver, bound: SocketAddr, review: &mut Review) -> Option<SocketAddr> {
    if flags.endpoint_reconciler_type == "none" {
        return None;
    }
    let address = flags.advertise_address.filter(|address| !address.is_unspecified()).unwrap_or(bound.ip());
    if is_publishable(address) {
        return Some(SocketAddr::new(address, bound.port()));
    }
    review.ignored.push(format!(
        "{address} cannot be an endpoint of the kubernetes Service; set --advertise-address to an address that pods can reach"
    ));
    None
}

/// Rejects the data directory of `coffer up`, whose certificates, node and operator this server would ignore. Also
/// rejects one in which a restore or `coffer up` has put a second store.
fn check_data_directory(directory: &Path) -> Result<(), Failure> {
    let store = directory.join("store");
    let keys = directory.join("encryption.yaml");
    if keys.is_file() && [directory, &store].iter().all(|it| it.join(DATA_FILE).is_file()) {
        return Err(Failure::usage(format!("{} has two stores", directory.display()))
            .next("move away either the files store.* or the folder store, which a restore or coffer up has created"));
    }
    if !(store.is_dir() && keys.is_file() && directory.join("pki").is_dir()) {
        return Ok(());
    }

    let store = store.display();
    let keys = keys.display();
    Err(Failure::usage(format!("{} is the data directory of `coffer up`", directory.display()))
        .next(format!("serve its objects with: --data-dir {store} --encryption-provider-config {keys}")))
}

/// Converts an error at startup. If a certificate, key or token file is invalid, the advice says what it must contain.
fn startup_failure(flags: &Apiserver, error: Error) -> Failure {
    let Some(error) = error.source().and_then(|source| source.downcast_ref::<SecurityError>()) else {
        return error.into();
    };
    let failure = Failure::problem(error);
    let shown = |file: Option<&PathBuf>| file.map(|file| file.display().to_string()).unwrap_or_default();
    match error {
        SecurityError::ClientCa(_) => failure.next(format!(
            "--client-ca-file {} must contain PEM certificates",
            shown(flags.client_ca_file.as_ref())
        )),
        SecurityError::ServiceAccountKey(_) => {
            let verifying: Vec<String> =
                flags.service_account_key_file.iter().map(|file| file.display().to_string()).collect();
            failure.next(format!(
                "--service-account-signing-key-file {} must contain a private key in PEM, \
                 --service-account-key-file {} public or private keys",
                flags.service_account_signing_key_file.display(),
                verifying.join(", ")
            ))
        }
        SecurityError::NoIssuer => failure.next("specify one with --service-account-issuer"),
        _ => failure,
    }
}

/// Builds the client with which the server calls kubelets, or returns `None` if no client certificate is configured.
fn kubelets(flags: &Apiserver) -> Result<Option<Kubelets>, Failure> {
    let (Some(certificate_file), Some(key_file)) =
        (&flags.kubelet_client_certificate, &flags.kubelet_client_key)
    else {
        return Ok(None);
    };

    let certificate = read_for("--kubelet-client-certificate", certificate_file)?;
    let key = SecretBytes::new(read_for("--kubelet-client-key", key_file)?);
    let address_types = flags.kubelet_preferred_address_types.clone();
    let kubelets = match &flags.kubelet_certificate_authority {
        Some(file) => {
            let authority = read_for("--kubelet-certificate-authority", file)?;
            Kubelets::new(&certificate, key.expose(), &authority, address_types)
        }
        None => {
            say("coffer: kubelet certificates are not verified; set --kubelet-certificate-authority");
            Kubelets::unverified(&certificate, key.expose(), address_types)
        }
    };

    let authority_file = flags.kubelet_certificate_authority.clone();
    let kubelets = kubelets
        .map(|kubelets| kubelets.reloading(certificate_file.clone(), key_file.clone(), authority_file));
    kubelets.map(Some).map_err(|error| {
        Failure::problem(error).next("the three files of --kubelet-client-certificate, --kubelet-client-key and --kubelet-certificate-authority must contain PEM")
    })
}

/// Reads the CA, token and key files that the flags name.
fn security(flags: &Apiserver) -> Result<SecurityConfig, Failure> {
    let client_ca =
        flags.client_ca_file.as_deref().map(|file| read_for("--client-ca-file", file)).transpose()?;
    let token_file = match &flags.token_auth_file {
        Some(file) => {
            let text = String::from_utf8(read_for("--token-auth-file", file)?).map_err(|_| {
                Failure::problem(format!("{} is not text", file.display()))
                    .next("its lines must be: token,user,uid,\"group,group\"")
            })?;
            Some((file.display().to_string(), text))
        }
        None => None,
    };

    // Pods verify the server with the client CA. Without one, they get the serving certificate itself.
    let [(certificate_flag, certificate_file), _] = flags.serving_files();
    let root_ca = match &client_ca {
        Some(ca) => ca.clone(),
        None => read_for(certificate_flag, &certificate_file)?,
    };

    let signing_key =
        read_for("--service-account-signing-key-file", &flags.service_account_signing_key_file)?;
    let mut config = SecurityConfig::of(&root_ca, &signing_key, "", &flags.external_address());
    config.client_ca = client_ca;
    config.bootstrap_tokens = flags.authentication.enable_bootstrap_token_auth;
    config.anonymous.enabled = access::anonymous(flags);
    config.issuers.clone_from(&flags.service_account_issuer);
    config.api_audiences.clone_from(&flags.authentication.api_audiences);
    for file in &flags.service_account_key_file {
        config.verification_keys.push(read_for("--service-account-key-file", file)?);
    }
    config.extend_expiration = flags.authentication.service_accounts.service_account_extend_token_expiration;
    config.bind_pods = false;
    config.service_range = flags.service_cluster_ip_range;
    if let Some((path, text)) = token_file {
        config.set_tokens(&path, &text).map_err(|error| {
            Failure::problem(error).next(format!(
                "the lines of --token-auth-file {path} must be: token,user,uid,\"group,group\""
            ))
        })?;
    }
    Ok(config)
}
