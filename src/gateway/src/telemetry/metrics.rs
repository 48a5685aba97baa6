//! Every metric of a gateway, with its kind, labels and meaning. The module `admin` reads their
//! values.

swell_system::declare_metrics! {
    TABLE_INDEX: GAUGE "swell_gateway_table_index" []
        "The index of the Raft log entry from which the current routes were derived.";
    CONNECTIONS: GAUGE "swell_gateway_connections" []
        "The number of open connections from clients.";
    BUDGET_USED: GAUGE "swell_gateway_budget_used" ["budget"]
        "How much of a budget clients hold. `connections` and `streams` are counts, and `memory` and `disk` are bytes.";
    BUDGET_LIMIT: GAUGE "swell_gateway_budget_limit" ["budget"]
        "The size of the budget.";
    EVICTIONS: COUNTER "swell_gateway_evictions_total" ["budget"]
        "The number of connections, streams or bodies that were dropped because the budget was full.";
    RETRIES: COUNTER "swell_gateway_retries_total" []
        "The number of times that the gateway retried a request.";
    OWN_ANSWERS: COUNTER "swell_gateway_own_answers_total" ["status"]
        "The number of requests that the gateway answered itself, by HTTP status.";
    ACCESS_LOG_DROPPED: COUNTER "swell_gateway_access_log_dropped_total" []
        "The number of access log lines that were lost because the disk was too slow or full.";

    REQUESTS: COUNTER "swell_gateway_requests_total" ["service", "release", "class"]
        "The number of requests sent to instances, including retries. The label `class` is `1xx` to `5xx`, or `unanswered` if \
         the connection failed or timed out.";
    OUTCOMES: COUNTER "swell_gateway_outcomes_total" ["service", "release", "outcome"]
        "The number of users' requests, without retries. The label `outcome` is `served`, `unusual` \
         (such as a 404 or a redirect) or `failed` (such as a 500, a gRPC error or a hang).";
    BROKEN_BODIES: COUNTER "swell_gateway_broken_bodies_total" ["service", "release"]
        "The number of responses whose body was cut off.";
    ASSETS: COUNTER "swell_gateway_assets_total" ["service", "release", "result"]
        "The number of requests for fingerprinted files. The label `result` is `served` if the \
         release had the file, `fallback` if another release served it, or else `missing`.";
    REQUEST_SECONDS: HISTOGRAM "swell_gateway_request_seconds" ["service", "release"]
        "The time from sending a request to an instance until the response headers arrived.";
    SPLIT_WEIGHT: GAUGE "swell_gateway_split_weight" ["service", "release"]
        "The share of users that the rollout assigns to the new release, from 0 to 1.";
    FUSE_BLOWN: GAUGE "swell_gateway_fuse_blown" ["service", "release"]
        "1 if this gateway has taken all traffic away from the new release because its requests fail, otherwise 0.";

    INSTANCE_IN_FLIGHT: GAUGE "swell_gateway_instance_in_flight" ["service", "release", "address"]
        "The number of requests and tunnels that are open to the instance.";
    INSTANCE_WAITING: GAUGE "swell_gateway_instance_waiting" ["service", "release", "address"]
        "The number of those requests that wait in the gateway, because their client has its fair share of the instance.";
    INSTANCE_EJECTED: GAUGE "swell_gateway_instance_ejected" ["service", "release", "address"]
        "1 if the gateway has ejected the instance from load balancing after failures, otherwise 0.";

    CERTIFICATE_EXPIRY_SECONDS: GAUGE "swell_gateway_certificate_expiry_seconds" ["source"]
        "The Unix time at which the certificate in use expires. The label `source` is the path of its file, or its host name.";
    CERTIFICATE_PROBLEM: GAUGE "swell_gateway_certificate_problem" ["source"]
        "1 if the certificate expires soon or its file cannot be used, otherwise 0. The gateway's log names the problem.";
}
