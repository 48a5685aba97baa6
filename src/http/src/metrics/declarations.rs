//! Every metric of a server, with its kind, labels and meaning. No label may grow with the fleet,
//! and the number of services in a scrape is limited.

swell_system::declare_metrics! {
    LEADER: GAUGE "swell_leader" []
        "1 if this server is the leader, otherwise 0.";
    LEADER_KNOWN: GAUGE "swell_leader_known" []
        "1 if this server knows a leader that is in touch with a majority, otherwise 0.";
    RAFT_TERM: GAUGE "swell_raft_term" []
        "The current Raft term. It rises with every election.";
    APPLIED_INDEX: GAUGE "swell_applied_index" []
        "The index of the last Raft log entry that this server has applied.";
    LOG_INDEX: GAUGE "swell_log_index" []
        "The index of the last Raft log entry that this server has accepted.";
    DISK_BYTES: GAUGE "swell_disk_bytes" ["what"]
        "The size of this server's files. The label `what` is `log`, `state` or `snapshots`.";
    PROPOSE_SECONDS: HISTOGRAM "swell_propose_seconds" []
        "The time that a change requested through this server's API took to be applied or refused.";
    EVENTS: COUNTER "swell_events_total" []
        "The number of events since the cluster was created.";

    CONDITIONS: GAUGE "swell_conditions" ["kind"]
        "The number of failures that have lasted long enough to notify, by kind of condition.";
    BACKUP_AGE_SECONDS: GAUGE "swell_backup_age_seconds" []
        "The time since the newest backup was finished. The metric is absent if there is none.";

    SERVERS: GAUGE "swell_servers" []
        "The number of servers in the cluster.";
    SERVERS_HEALTHY: GAUGE "swell_servers_healthy" []
        "The number of servers that answer this server, know a leader and have caught up.";
    SERVERS_DIVERGED: GAUGE "swell_servers_diverged" []
        "The number of servers whose event history differs from that of the others.";
    FAILURE_TOLERANCE: GAUGE "swell_failure_tolerance" []
        "The number of voting servers that can still fail before the cluster loses its majority. It is -1 if there is no \
         healthy majority.";
    MACHINE_TOKEN_EXPIRY_TIMESTAMP_SECONDS: GAUGE "swell_machine_token_expiry_timestamp_seconds" []
        "The Unix time at which the next token of an agent, runner or gateway expires. The metric is absent if no such token \
         will expire.";

    CONTENT_BYTES: GAUGE "swell_content_bytes" []
        "The total size of the objects in the content store. The metric is absent while the size is not known.";
    CONTENT_FREE_BYTES: GAUGE "swell_content_free_bytes" []
        "The free space on the disk of the content store.";
    CONTENT_LEVEL: GAUGE "swell_content_level" []
        "How full the content store is: 0 is normal, 1 is at the low water mark, and 2 is at the high water mark.";
    CONTENT_MISSING_REPLICAS: GAUGE "swell_content_missing_replicas" []
        "The number of objects on this server that lack a copy on another server. The metric is absent while the number is not \
         known.";

    BUILDS_OPEN: GAUGE "swell_builds_open" ["state"]
        "The number of builds that have not ended, by state.";
    BUILDS_DEMANDING: GAUGE "swell_builds_demanding" []
        "The number of queued builds that would start if there were more runners.";
    BUILDS_UNCHANGED: COUNTER "swell_builds_unchanged_total" []
        "The number of builds that reused the artifact of an earlier build with the same inputs.";
    RUNNERS_READY: GAUGE "swell_runners_ready" []
        "The number of runners that are connected and not drained.";
    BUILD_CPUS: GAUGE "swell_build_cpus" ["what"]
        "The CPUs for builds. The label `what` is `offered` (by ready runners), `free` (on ready runners) or `demanded` (by \
         builds that wait for more runners).";
    BUILD_MEMORY_BYTES: GAUGE "swell_build_memory_bytes" ["what"]
        "The memory for builds. The label `what` is `offered` (by ready runners), `free` (on ready runners) or `demanded` (by \
         builds that wait for more runners).";
    CACHES: GAUGE "swell_caches" []
        "The number of build caches.";
    CACHE_BYTES: GAUGE "swell_cache_bytes" []
        "The total size of all build caches. A chunk that several caches share counts once for each cache.";
    CACHE_LOOKUPS: COUNTER "swell_cache_lookups_total" ["result"]
        "The number of cache lookups by build attempts that have ended. The label `result` is `hit`, `fallback` or `miss`.";

    TARGETS: GAUGE "swell_targets" []
        "The number of targets in the fleet.";
    TARGETS_CONNECTED: GAUGE "swell_targets_connected" []
        "The number of targets whose agent is connected.";
    JOURNAL_DROPPED_BYTES: COUNTER "swell_journal_dropped_bytes_total" []
        "The bytes of services' output that the agents connected to this server have dropped instead of forwarding them to \
         the journal.";
    ROLLOUTS_OPEN: GAUGE "swell_rollouts_open" ["state"]
        "The number of rollouts that have not ended, by state.";
    ARTIFACT_BYTES_SERVED: COUNTER "swell_artifact_bytes_served_total" []
        "The bytes of artifacts that this server has sent.";
    FETCHED_BYTES: COUNTER "swell_fetched_bytes_total" ["source"]
        "The bytes of artifacts that the agents connected to this server have downloaded. The label `source` is `servers`, \
         `caches` or `peers`.";
    PATCHES: COUNTER "swell_patches_total" ["result"]
        "The number of patches that the agents connected to this server have tried. The label `result` is `applied`, \
         or `failed` if the agent fetched the whole artifact instead.";
    FETCHES_PENDING: GAUGE "swell_fetches_pending" []
        "The number of artifact downloads that the agents connected to this server still need for running rollouts.";
    PEERS_DROPPED: COUNTER "swell_peers_dropped_total" []
        "The number of times that an agent stopped using a peer because the peer sent wrong bytes.";

    SERVICE_REQUESTS: GAUGE "swell_service_requests_per_second" ["service"]
        "The users' requests at all gateways, in the last minute of the history. Like all metrics \
         of services, it is the same on every server, and absent while nothing is reported.";
    SERVICE_ERRORS: GAUGE "swell_service_errors_per_second" ["service"]
        "The requests that failed, including those for which no instance was healthy.";
    SERVICE_LATENCY: GAUGE "swell_service_latency_seconds" ["service", "percentile"]
        "The latency of the answered requests. The label `percentile` is `50` or `99`.";
    SERVICE_CPU: GAUGE "swell_service_cpu_cores" ["service"]
        "The CPU use of all instances of the service together.";
    SERVICE_MEMORY: GAUGE "swell_service_memory_bytes" ["service"]
        "The memory of all instances of the service together, without the cache of files.";
    SERVICE_LARGEST_INSTANCE: GAUGE "swell_service_largest_instance_bytes" ["service"]
        "The memory of the instance that has the most.";
    DEPLOYMENTS_OMITTED: GAUGE "swell_deployments_omitted" []
        "The number of deployments whose services have no metrics, because a scrape covers at most \
         1,000 deployments and 2,000 services, in the order of their pipelines' names.";
}
