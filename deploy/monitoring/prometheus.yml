# Scrapes one cluster. List the admin address of every node.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: raftkv
    static_configs:
      - targets: ["127.0.0.1:7201", "127.0.0.1:7202", "127.0.0.1:7203"]
    # With TLS:
    # scheme: https
    # tls_config: {ca_file: /etc/raftkv/ca.crt}
    # With users, a login adds the tasks of each queue:
    # basic_auth: {username: default, password_file: /etc/raftkv/password}
