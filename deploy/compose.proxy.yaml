# Runs your application with `quorate proxy` as a sidecar. In this directory:
# docker compose --file compose.yaml --file compose.proxy.yaml up --wait

x-container: &container
  image: quorate
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  init: true
  restart: unless-stopped

services:
  program:
    image: my-program
    restart: unless-stopped
    stop_grace_period: 30s  # Sidekiq needs 25 s to finish or return its jobs
    network_mode: service:network
    environment:
      REDIS_URL: redis://${REDIS_USER:-default}:${REDIS_PASSWORD:?}@127.0.0.1:6379/0
    depends_on:  # also makes the application stop before the proxy
      proxy:
        condition: service_healthy

  proxy:
    <<: *container
    command: [proxy, "--listen-http=127.0.0.1:9379"]
    network_mode: service:network
    environment:
      QUORATE_SERVERS: quorate-1:7001,quorate-2:7001,quorate-3:7001
      QUORATE_TLS_DIR: /etc/quorate
    # If the proxy is killed, its successor recovers the jobs in flight from a journal in /tmp.
    # A tmpfs would be empty after the restart.
    volumes: ["tls-clients:/etc/quorate:ro", /tmp]
    stop_grace_period: 60s  # the proxy drains for up to 28 s, plus 20 s in an outage
    ulimits:
      nofile: 65536
    healthcheck:
      test:
        - CMD
        - python3
        - -I
        - -S
        - -c
        - >-
          import http.client as h, sys; c = h.HTTPConnection('127.0.0.1', 9379);
          c.request('GET', '/readyz'); sys.exit(c.getresponse().status != 200)
      interval: 5s
    depends_on: [quorate-1, quorate-2, quorate-3]

  # Owns the 127.0.0.1 that the application and the proxy share, so that either can restart alone.
  # Put the application's `ports` here.
  network:
    <<: *container
    entrypoint: [sleep, infinity]
    healthcheck:
      disable: true
