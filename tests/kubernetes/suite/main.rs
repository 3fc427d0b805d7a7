//! Tests the mesh on a real Kubernetes cluster, from `helm install` to complete removal.
//!
//! Run it with `tests/kubernetes/run.sh`, which creates a cluster.
//! The steps share one installation. A failed step prints the cluster's pods, events and logs. The
//! suite creates some namespaces and one release, and the last steps check that nothing else
//! remains. Only behavior that needs a cluster is tested here.
//!
//! Environment variables:
//!
//! - `LICTOR_TEST_KUBECONFIG` selects an existing, disposable cluster.
//! - `LICTOR_REGISTRY` is the registry of the three images. The default is `localhost`.
//! - `LICTOR_TOOLS_IMAGE` is any image with sh, wget, nc, httpd, dig and openssl.
//! - `LICTOR_KEEP=1` keeps a failed installation.
//! - `LICTOR_TEST_FULL=1` adds the slow steps, which `steps.rs` lists.
//! - `LICTOR_STEPS` names the only steps or modules to run, separated by spaces. The steps use the
//!   installed release, and the suite removes nothing afterwards. The modules `defaults` and
//!   `datacenters` need a cluster without a release instead. `adoption` and `rebuild` follow `defaults`.

mod admission;
mod adoption;
mod chain;
mod chart_gateways;
mod cni;
mod datacenters;
mod defaults;
mod dns;
mod docs;
mod drills;
mod gateway;
mod identity;
mod install;
mod intentions;
mod kubectl;
mod metrics;
mod migration;
mod namespaces;
mod node_shell;
mod operator;
mod ownership;
mod peering;
mod programs;
mod protection;
mod rebuild;
mod resources;
mod rights;
mod routing;
mod servers;
mod services;
mod steps;
mod stream;
mod transparent;
mod ui;
mod upstreams;
mod workloads;

use std::env;

use install::Before;
use kubectl::Cluster;
use steps::{Phase, sequence};

#[test]
fn the_mesh_works_on_a_real_cluster() {
    let cluster = Cluster::from_environment();
    if let Ok(names) = env::var("LICTOR_STEPS") {
        install::prepare_if_missing(&cluster);
        let all = [PHASES, PHASES_WITH_OWN_RELEASE].concat();
        steps::run_named_steps(&cluster, &all, &names);
        return;
    }
    let before = install::prepare(&cluster);
    steps::run_all_phases(&cluster, PHASES);
    for (description, step) in UNINSTALL_STEPS {
        steps::run_timed_step("uninstall", description, || step(&cluster, &before));
    }
    steps::run_all_phases(&cluster, PHASES_WITH_OWN_RELEASE);
    if cluster.is_test_cluster() && !steps::is_full_run() {
        adoption::start_removal(&cluster);
    }
}

/// The phases run in order, and the sequences of a phase run concurrently. A step needs a phase
/// without other sequences if it measures a delay or stops the operator or all servers.
const PHASES: &[Phase] = &[
    &[sequence![
        install::install => "helm install becomes ready",
        servers::three_vote => "three servers elect a leader and all are voters",
    ]],
    &[
        sequence![
            chain::start => "the example applies and becomes ready",
            chain::sidecar_comes_first => "in each pod the sidecar is the first init container",
            chain::answers => "the chain responds with HashiCorp Japan",
            chain::unintentional_is_refused => "a service without an intention is refused",
        ],
        sequence![
            install::second_is_refused => "helm refuses a second release",
            ownership::second_run_is_refused => "the suite leaves an existing release alone",
            servers::own_certificates => "each server has its own short-lived certificate",
            install::helm_test => "helm test resolves, reads the catalog and gets a sidecar",
        ],
    ],
    &[
        sequence![
            chain::no_certificate_no_service =>
                "a pod without a mesh certificate cannot use the sidecar's port",
            admission::bad_annotation_is_refused =>
                "a bad annotation is rejected at admission and named in the error",
            admission::unknown_annotations_are_named =>
                "an annotation without effect causes a warning",
            resources::refusals_say_why => "invalid custom resources are rejected with a reason",
            resources::misplaced_objects_are_reported =>
                "mesh-wide resources in the wrong namespace cause a warning",
            intentions::bypass_is_reported => "open ports and calls past the mesh are reported",
        ],
        sequence![
            admission::labeled_namespace_injects =>
                "a namespace label injects pods regardless of DNS, quota and probes",
        ],
        sequence![
            dns::cluster_dns_answers => "cluster DNS answers with pod addresses",
            dns::dns_service_answers => "the DNS Service answers with pod addresses",
            dns::srv_carries_the_ports =>
                "SRV answers carry the application's and the sidecar's port",
            dns::synced_service_resolves => "a Service outside of the mesh resolves",
            dns::block_is_kept => "cluster DNS has one block for the domain",
        ],
    ],
    &[sequence![
        intentions::deletion =>
            "a deleted intention takes effect within a second, on open connections too",
        dns::not_ready_leaves =>
            "a pod that is not ready leaves DNS and its callers within two seconds",
        identity::tokens => "pods need a token to write and cannot bootstrap ACLs",
        servers::service_accounts_log_in => "a ServiceAccount token is exchanged for an ACL token",
        servers::roots_are_restored => "a deleted roots ConfigMap is restored within seconds",
        workloads::replicas_share_the_load => "three replicas share the load",
    ]],
    &[sequence![
        namespaces::deploy => "the example starts in two qualified namespaces",
        namespaces::each_chain_stays_in_its_namespace =>
            "explicit and transparent upstreams stay in their namespace",
    ]],
    &[
        sequence![
            namespaces::intentions::sources_select_namespaces =>
                "only an intention that names another namespace admits its services",
            namespaces::intentions::team_sets_default_deny =>
                "a team's default deny applies only to its own namespace",
            namespaces::intentions::unknown_namespace_is_reported =>
                "an unknown namespace appears in a resource's status",
        ],
        sequence![
            namespaces::dns_resolves_each_namespace => "DNS answers for each namespace",
            namespaces::rollouts::canary_stays_in_its_namespace =>
                "a canary in one namespace does not affect the other",
            namespaces::rollouts::flagger_canary_has_application_identity =>
                "Flagger's canary calls as its application, and only its Service leads to it",
            namespaces::rollouts::calls_follow_patroni_failover =>
                "Services and explicit upstreams follow a Patroni failover",
        ],
        sequence![
            namespaces::short_upstream_never_falls_back =>
                "a short upstream never reaches another namespace",
            namespaces::claims::foreign_names_are_refused =>
                "a plain namespace cannot use or configure a qualified name",
            namespaces::claims::label_renames_nothing =>
                "the label renames nothing in a namespace that owns names",
            namespaces::claims::qualify_converts_the_namespace =>
                "lictor claims qualify converts a namespace",
            namespaces::claims::each_service_of_a_pod_is_qualified =>
                "each service of a pod has its own qualified name and intentions",
        ],
    ],
    &[sequence![namespaces::delete => "the qualified namespaces are deleted",]],
    // These steps start twenty pods, which would delay the pods of any other step.
    &[
        sequence![
            services::create_namespaces_and_pods =>
                "the same manifests start with and without the mesh",
        ],
        sequence![
            programs::deploy_etcd_and_postgres => "the manifests of etcd and PostgreSQL apply",
            programs::postgres_checks_the_password => "PostgreSQL refuses a wrong password",
            programs::etcd_forms_a_cluster => "etcd members with peer certificates form a cluster",
            programs::delete_namespace => "the namespace of etcd and PostgreSQL is deleted",
        ],
    ],
    &[
        sequence![
            upstreams::lead_to_each_service_of_a_pod =>
                "each service of a pod has a container and intentions of its own",
            upstreams::may_be_prepared_queries => "an upstream may be a prepared query",
            workloads::bad_edit_changes_nothing =>
                "an invalid upstream edit keeps the previous upstreams",
            workloads::sidecar_ends_last => "a terminating pod keeps its upstreams until it exits",
            workloads::jobs_complete => "Jobs with an upstream complete",
            identity::shared_account_gives_no_dns_record => "a shared account gives no DNS record",
            dns::killed_pod_leaves => "a killed pod leaves the catalog",
        ],
        sequence![
            services::routing_matches_kube_proxy =>
                "every shape of Service leads to the same pods and ports",
            services::calls_follow_selector_change =>
                "calls follow a changed selector without failing",
            services::mesh::only_permitted_ports_are_reachable =>
                "intentions cover every port, and private ports stay private",
            services::mesh::every_address_is_protected =>
                "each address of a pod admits only callers with a sidecar and an intention",
            services::mesh::application_sees_the_callers_address =>
                "an application sees its caller's address",
            services::mesh::job_uses_service_account_identity =>
                "a Job calls with its application's identity and is not in DNS",
            services::mesh::prometheus_scrapes_annotated_address =>
                "the Prometheus annotations of a transparent pod lead to its metrics",
            services::mesh::plaintext_requires_permissive_mode =>
                "callers without a sidecar are accepted only in permissive mode",
            services::delete_namespaces => "the namespaces of the Service tests are deleted",
            transparent::pods_call_services_by_name =>
                "transparent pods call services by name, and are only reachable through the mesh",
        ],
        sequence![
            routing::canary_intention_and_failover_fail_no_request =>
                "no request fails during a canary, an L7 intention and a failover",
            routing::observed::top_shows_exact_counts => "top shows exactly the sent requests",
            routing::observed::suggestion_is_a_valid_resource =>
                "the API server accepts a suggested intention",
            routing::delete_namespace => "the namespace of the routing tests is deleted",
            protection::probes_and_hooks_open_no_port => "probes and hooks open no port",
            protection::invalid_annotation_is_a_warning_on_the_deployment =>
                "a Deployment with an invalid annotation causes a warning",
            protection::http_rules_apply_on_each_http_port =>
                "permissions, routes and the identity header apply on each HTTP port",
            protection::edit_updates_both_sync_times => "statuses satisfy Argo Rollouts",
            protection::new_service_renames_no_pod => "a new Service renames no running pod",
            protection::fallback_name_lasts_until_a_service_selects_the_pod =>
                "a pod without a Service or an account starts with closed ports",
            protection::doctor_lists_open_ports => "doctor lists the pods with open ports",
        ],
    ],
    &[sequence![
        resources::follow_their_objects =>
            "custom resources of every kind are synced to the servers",
        operator::away => "without an operator pods outside of the mesh start",
        protection::pod_misses_its_sidecar => "a preStop hook runs through the sidecar",
        operator::is_back => "a restarted operator reconciles missed changes",
        identity::is_not_stolen => "no service's identity is stolen from another namespace",
        metrics::are_shown => "every component exposes metrics",
        ui::is_served => "the web UI is served with login",
        docs::commands => "the documented commands work",
        protection::pod_without_sidecar_is_replaced => "a pod that missed its sidecar is replaced",
        operator::killed_leader_is_followed =>
            "a killed operator leader is replaced within twenty seconds",
        identity::deleted_namespaces_own_nothing =>
            "deleted namespaces terminate and release their names",
        namespaces::claims::deleted_namespaces_own_nothing =>
            "deleted qualified namespaces release their names",
        servers::rolling_restart => "an upgrade under writes and calls loses nothing",
    ]],
    &[
        sequence![
            servers::lost_volume => "a server that lost its volume is replaced and catches up",
        ],
        sequence![
            cni::restricted_pods_are_transparent =>
                "with the CNI plugin, transparent pods pass the Pod Security level restricted",
        ],
        sequence![
            gateway::serves_https_through_changes =>
                "a Gateway follows intentions and Secrets, and restarts without a failed request",
            gateway::mesh_routes::canary_fails_no_request =>
                "an HTTPRoute moves a Service's requests to a canary without a failure",
            gateway::mesh_routes::denied_backend_stays_denied =>
                "a route opens no backend that intentions deny",
            gateway::mesh_routes::conflicts_are_in_both_statuses =>
                "statuses name an overridden splitter and an explicit upstream",
            gateway::mesh_routes::delete_namespace => "the canary's namespace is deleted",
            gateway::rollouts::flagger_release_fails_no_request =>
                "a release with Flagger's objects fails no request, and admits no denied one",
            gateway::rollouts::argo_release_fails_no_request =>
                "a release with the objects of Argo Rollouts does the same",
        ],
    ],
    &[sequence![
        gateway::production::has_its_applications_name => "a Gateway has its application's name",
        gateway::production::edits_stop_no_request => "no edit stops a serving Gateway",
        gateway::production::trusts_only_its_load_balancer =>
            "a Gateway follows trusted hops and the PROXY protocol",
        gateway::tls::reaches_nginx => "a Gateway reaches nginx over TLS, with and without a sidecar",
        gateway::tls::passes_tls_through => "a ListenerSet and a TLSRoute pass TLS through to nginx",
        gateway::tls::follows_the_ca => "a bad CA stops the requests, and a good one resumes them",
        gateway::tls::exposes_the_ui => "a Gateway exposes the web UI",
        gateway::access_policies::restricts_one_route => "an access policy restricts one route",
        gateway::access_policies::invalid_policy_denies_its_route =>
            "an invalid access policy denies its route, and has a status",
        gateway::access_policies::asks_for_a_login => "an access policy requires a JWT or a login",
        gateway::production::reaches_an_acme_solver => "an ACME solver needs no intention",
        gateway::production::drain_fails_no_request =>
            "a node drain fails no request on kept-alive connections",
        gateway::other_class_removes_workload =>
            "a Gateway of another class loses its workload",
        gateway::delete_namespace_and_crds => "the Gateway's namespace and CRDs are deleted",
    ]],
    &[sequence![
        chart_gateways::deploy => "an upgrade adds a terminating, an ingress and a mesh gateway",
        chart_gateways::only_allowed_pod_reaches_outside_server =>
            "intentions decide which pod reaches a TLS server outside the mesh",
        chart_gateways::linked_certificate_is_only_for_servers =>
            "a terminating gateway cannot call under a linked name",
        chart_gateways::tenant_links_nothing =>
            "a TerminatingGateway outside the release's namespace has no effect",
        chart_gateways::ingress_reaches_pod => "an IngressGateway exposes a pod",
        chart_gateways::mesh_gateway_has_wan_address =>
            "the mesh gateway is healthy and has a WAN address",
        chart_gateways::remove => "disabled gateways leave the catalog",
        peering::start_pod => "a pod with an upstream to a future peer becomes ready",
        peering::team_cannot_create_a_peering => "a team's namespace cannot create a peering",
        peering::team_exports_only_its_own_services =>
            "a team's namespace cannot export another namespace's service",
        peering::bad_token_has_a_status => "a missing or malformed token has a status with the fix",
        peering::acceptor_manages_only_its_own_peering =>
            "an acceptor renews and deletes its own peering, and keeps that of the CLI",
        peering::consul::services_call_each_other =>
            "a transparent pod and a service of Consul call each other, and each side's deny holds",
        peering::delete_namespace => "the namespace of the peering tests is deleted",
        servers::scale_down_keeps_leader => "lowering server.replicas keeps a leader",
        migration::adopts_crds => "moving from Consul adopts its CRDs, and intentions hold",
        operator::deleted_keys_are_back => "deleted server keys are recreated",
        chain::goes_on_without_servers => "sidecars keep serving without the servers",
        drills::essential => "no call fails during the drills",
        rights::are_used => "the release has exactly the permissions that it uses",
        programs::redis::sentinel_fails_over =>
            "Sentinel finds the replicas of Redis and promotes one",
    ]],
];

/// A step that compares the cluster with its state before the installation.
type UninstallStep = fn(&Cluster, &Before);

/// The steps that remove the release.
const UNINSTALL_STEPS: [(&str, UninstallStep); 5] = [
    ("helm install right after helm uninstall becomes ready", install::install_at_once),
    ("helm uninstall has removed the CNI plugin from the nodes", cni::uninstall_removes_plugin),
    ("helm uninstall keeps data, CRDs and running pods", install::uninstall),
    ("the next installation reuses the data", install::install_again),
    ("deleting the namespaces removes everything", install::delete_namespaces),
];

/// These phases run after the uninstall, because a cluster can have only one release.
const PHASES_WITH_OWN_RELEASE: &[Phase] = &[&[sequence![
    defaults::install => "the install guide's commands work",
    adoption::deploy => "an application starts outside the mesh",
    defaults::example_is_closed => "the example works, resolves, and refuses pods without a sidecar",
    defaults::statuses::effective_means_enforced => "a status says why intentions are not enforced",
    defaults::statuses::emergency_deny_stays => "a deny from the CLI outlasts edits of the resource",
    defaults::any_pod::default_account_calls_by_its_own_intention =>
        "a pod without a name starts, and a second resource allows it",
    defaults::admission::standard_roles_cover_the_resources => "view, edit and admin cover intentions",
    defaults::admission::disruptions_are_announced => "a drain and an uninstall cause warnings",
    defaults::admission::rejections_are_announced => "kubectl apply names what will reject a pod",
    defaults::admission::no_pod_starts_open => "without an operator, no pod starts unprotected",
    defaults::delete_example => "the example's namespace is deleted",
    adoption::page_fails_no_call => "a namespace joins the mesh under load without a failed call",
    adoption::refused_callers_have_names => "logs, top and suggest name the refused callers",
    adoption::release::any_account_keeps_the_intentions =>
        "blue-green switches between any ServiceAccounts fail no call, and admit no denied one",
    adoption::release::headless_service_keeps_its_old_pods =>
        "callers with a cached address keep the intentions of a switched headless Service",
    adoption::ports::app_protocol_adds_l7_intentions => "an appProtocol is enough for L7 intentions",
    adoption::ports::open_to_one_network => "a pod opens a port to one network",
    adoption::leaving_fails_no_call => "a namespace leaves the mesh under load without a failed call",
    defaults::rollback_from_strict_keeps_the_server => "a rollback from the strict profile works",
    rebuild::adopt_with_qualified_names => "a namespace with qualified names joins the mesh",
    rebuild::older_snapshot => "proxies keep their rules from a restore until the rebuild ends",
    rebuild::lost_volume => "empty servers get the same names, and no deny lapses",
    rebuild::new_release => "a new release trusts old data only with its records, or on request",
    adoption::remove_release => "the release with the strict profile is removed",
    datacenters::secondary_shares_the_mesh =>
        "a secondary datacenter shares calls, failover, gateways and intentions with plain agents",
]]];
