# Scrapes the three nodes of a cluster, and loads the alerts. docs/operate/monitoring.md explains it.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # The alerts select nodes by this job name. For each further cluster, add a job quorate-NAME.
  - job_name: quorate
    static_configs:
      # Each node's --listen-http. Name the nodes themselves, never a load balancer.
      - targets: ["127.0.0.1:9001", "127.0.0.1:9002", "127.0.0.1:9003"]

    # If the cluster has users:
    # basic_auth:
    #   username: prometheus
    #   password_file: quorate-password

    # If the nodes use TLS:
    # scheme: https
    # tls_config:
    #   ca_file: ca.crt
    #   cert_file: client.crt  # these two only for --tls-auth-clients
    #   key_file: client.key

  # If you run proxies, list each one's --listen-http. Name the job proxy- plus the cluster's job:
  # the alerts would count a job that starts with quorate as a cluster.
  # - job_name: proxy-quorate
  #   static_configs:
  #     - targets: ["127.0.0.1:9379"]
