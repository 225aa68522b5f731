static_resources:
  listeners:
    - address: {socket_address: {address: 127.0.0.1, port_value: PROXY_PORT}}
      filter_chains:
        - filters:
            - name: envoy.filters.network.redis_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.redis_proxy.v3.RedisProxy
                stat_prefix: raftkv
                settings: {op_timeout: 30s, enable_redirection: true, enable_hashtagging: true}
                prefix_routes: {catch_all_route: {cluster: raftkv}}
  clusters:
    - name: raftkv
      connect_timeout: 5s
      lb_policy: CLUSTER_PROVIDED
      cluster_type:
        name: envoy.clusters.redis
        typed_config:
          "@type": type.googleapis.com/google.protobuf.Struct
          value: {cluster_refresh_rate: 1s}
      load_assignment:
        cluster_name: raftkv
        endpoints:
          - lb_endpoints:
              - endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: NODE_PORT}}}
