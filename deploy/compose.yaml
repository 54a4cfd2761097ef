# Three nodes with TLS and a password. In this directory: docker compose up --wait
name: quorate

x-cluster: &cluster
  QUORATE_INITIALIZE: my-cluster
  QUORATE_MEMBERS: >-
    1=quorate-1:8001,quorate-1:7001
    2=quorate-2:8001,quorate-2:7001
    3=quorate-3:8001,quorate-3:7001

x-environment: &environment
  <<: *cluster
  QUORATE_REJOIN: "true"
  # Memory per node, since all three share the machine. With 1 GiB, a new cluster holds 195 MiB.
  QUORATE_MEMORY: 1GiB
  QUORATE_TLS_DIR: /etc/quorate
  QUORATE_ADMIN_PASSWORD_FILE: /etc/quorate/admin-password
  # To archive to S3, put the access keys in .env (mode 600) in this directory, and set:
  # QUORATE_ARCHIVE: s3://my-bucket/quorate
  # AWS_ENDPOINT_URL: https://s3.example.com
  # AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:?}
  # AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:?}
  # To archive to a directory, chown it to 10001, mount it at /archive in each node, and set:
  # QUORATE_ARCHIVE: /archive
  # For commands such as `docker compose exec quorate-1 quorate status`.
  QUORATE_SERVERS: quorate-1:7001,quorate-2:7001,quorate-3:7001
  QUORATE_PASSWORD_FILE: /etc/quorate/admin-password

x-container: &container
  image: quorate
  # `up` builds the image only if it is missing. A rebuild can change the image's id, and Compose
  # would then recreate all nodes at once.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  init: true
  restart: unless-stopped
  stop_grace_period: 15s
  ulimits:
    nofile: 65536
  depends_on:
    certificates:
      condition: service_completed_successfully
  # Compose never restarts an unhealthy container, so checking /readyz is safe here.
  # `up --wait` waits for this check.
  healthcheck:
    test:
      - CMD
      - python3
      - -I
      - -S
      - -c
      - >-
        import http.client as h, sys; c = h.HTTPConnection('127.0.0.1', 9001);
        c.request('GET', '/readyz'); r = c.getresponse(); print(r.read().decode());
        sys.exit(r.status != 200)
    interval: 5s
    timeout: 5s
    start_period: 5m

services:
  # Stores the certificate authority, keys and password, and renews the certificates at each start.
  # Each node gets only its own key, and reads its files through group permissions.
  certificates:
    <<: *container
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    user: "0:10001"
    network_mode: none
    working_dir: /volumes/authority
    environment: *cluster
    entrypoint:
      - sh
      - -ec
      - |
        quorate cert cluster --tls-dir . --host localhost > /dev/null
        for id in 1 2 3; do
            install -m 640 ca.crt node-$$id.crt node-$$id.key admin-password ../tls-$$id
            if [ -e ca.crl ]; then install -m 640 ca.crl ../tls-$$id; fi
        done
        install -m 644 ca.cr[tl] ../tls-clients
    volumes:
      - authority:/volumes/authority
      - tls-1:/volumes/tls-1
      - tls-2:/volumes/tls-2
      - tls-3:/volumes/tls-3
      - tls-clients:/volumes/tls-clients

  # /tmp is a volume on the disk, not a tmpfs: commands keep whole backups there.
  quorate-1:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ID: "1"
    volumes: ["data-1:/var/lib/quorate", "tls-1:/etc/quorate:ro", /tmp]
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:9001:9001"]

  quorate-2:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ID: "2"
    volumes: ["data-2:/var/lib/quorate", "tls-2:/etc/quorate:ro", /tmp]
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:9002:9001"]

  quorate-3:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ID: "3"
    volumes: ["data-3:/var/lib/quorate", "tls-3:/etc/quorate:ro", /tmp]
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:9003:9001"]

volumes:
  authority:
  tls-1:
  tls-2:
  tls-3:
  tls-clients:  # for compose.proxy.yaml; contains no secrets
  data-1:
  data-2:
  data-3:
