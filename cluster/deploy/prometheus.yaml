# A configuration for Prometheus. See docs/monitoring.md.

rule_files: [alerts.yaml]

# To let each alert link to its remedy, enter the URL of your copy of the folder `docs`, without a
# final slash. See docs/reference/alerts.md.
#global:
#  external_labels: { runbook_base: "https://git.example/keymesh/blob/main/docs" }

scrape_configs:
  # One job for each cluster, with a name that begins with keymesh.
  - job_name: keymesh
    scrape_interval: 15s
    # The token of a user whose role has only the monitor permission.
    authorization: { credentials_file: prometheus.token }
    # With TLS:
    #scheme: https
    #tls_config: { ca_file: ca.crt }
    static_configs:
      - targets: ["10.0.0.1:8101", "10.0.0.2:8101", "10.0.0.3:8101"]
