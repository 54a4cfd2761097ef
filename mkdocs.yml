site_name: Quorate
site_description: A key/value store with Redis's commands and etcd's guarantees.
docs_dir: docs
site_dir: site
use_directory_urls: false

theme:
  name: material
  font: false  # nothing is loaded from elsewhere
  features: [navigation.sections, content.code.copy, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: blue
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: blue

markdown_extensions:
  - admonition
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.snippets: {check_paths: true}
  - pymdownx.superfences

plugins: [search]

nav:
  - Overview: index.md
  - From a trial to production:
      - Try: start.md
      - Install: install.md
      - Connect: develop/proxy.md
      - Deploy: operate/deploy/systemd.md
      - Migrate: operate/migrate.md
      - Monitor: operate/monitoring.md
      - Upgrade: operate/upgrade.md
      - Back up: operate/backup.md
      - Troubleshoot: operate/troubleshooting.md
  - Concepts:
      - Guarantees: concepts/guarantees.md
      - Exactly once: concepts/exactly-once.md
      - Time and expiry: concepts/time.md
      - Alternatives: concepts/alternatives.md
      - Glossary: glossary.md
  - Develop:
      - Any Redis client: develop/redis-clients.md
      - Redis Cluster clients: develop/cluster-clients.md
      - quorate.Redis: develop/redis-py.md
      - Clerk: develop/clerk.md
      - Queues: develop/queues.md
      - Streams: develop/streams.md
      - Messages: develop/messages.md
      - Key events and client-side caches: develop/key-events.md
      - Caches: develop/caches.md
      - Transactions: develop/transactions.md
      - Scripts: develop/scripts.md
      - Locks and elections: develop/locks.md
      - Change feeds: develop/changes.md
      - Locks and feeds in the shell: develop/shell-scripts.md
      - Recipes: develop/recipes.md
      - Testing your application: develop/testing.md
      - Frameworks and job queues:
          - Celery: develop/programs/celery.md
          - RQ: develop/programs/rq.md
          - Sidekiq: develop/programs/sidekiq.md
          - BullMQ: develop/programs/bullmq.md
          - Django: develop/programs/django.md
          - PHP and Laravel: develop/programs/php.md
  - Operate:
      - Overview: operate/index.md
      - Deploy:
          - On one machine: operate/deploy/local.md
          - Containers: operate/deploy/containers.md
          - Kubernetes: operate/deploy/kubernetes.md
          - Commands in containers: operate/deploy/container-commands.md
          - Running a node: operate/deploy/nodes.md
          - Sizing and tuning: operate/deploy/sizing.md
          - Measuring your cluster: operate/deploy/bench.md
      - Security:
          - Overview: operate/security/index.md
          - TLS: operate/security/tls.md
          - Users and permissions: operate/security/users.md
      - Web console: operate/web-console.md
      - Overload and slow nodes: operate/overload.md
      - Members: operate/members.md
      - Upgrading without systemd: operate/upgrade-variants.md
      - Continuous archiving: operate/archive.md
      - Import: operate/import.md
      - Export: operate/export.md
      - Beyond one cluster: operate/several-clusters.md
      - Repair:
          - Disaster recovery: operate/disaster.md
          - A command that stops the nodes: operate/failing-command.md
          - Replicas that differ: operate/replicas.md
          - A wrong time: operate/date.md
  - Reference:
      - Commands:
          - As in Redis: reference/commands/index.md
          - Server: reference/commands/server.md
          - Quorate's own: reference/commands/quorate.md
          - By feature level: reference/commands/levels.md
      - Differences from Redis: reference/differences.md
      - Errors: reference/errors.md
      - Limits: reference/limits.md
      - The proxy: reference/proxy.md
      - Job queues: reference/job-queues.md
      - Waiting, caching and expiry: reference/behavior.md
      - Node behavior: reference/node.md
      - A node's memory: reference/node-memory.md
      - Certificates and passwords: reference/credentials.md
      - Upgrade notes: reference/upgrade-notes.md
      - Feature levels: reference/earlier-levels.md
      - Platforms: reference/platforms.md
      - Python API: reference/python.md
      - Protocol: reference/protocol.md
      - The lock protocol: reference/lock-protocol.md
      - Command line: reference/cli.md
      - Status: reference/status.md
      - Metrics: reference/metrics.md
      - Findings: reference/findings.md
      - Monitoring tools: reference/monitoring.md
      - Backup and restore: reference/restore-sources.md
      - Import sources: reference/import-sources.md
      - Redis's settings: reference/redis-settings.md
      - Export formats: reference/export-formats.md
      - Sizing formulas: reference/sizing-formulas.md
      - Performance: reference/performance.md
  - Embedding:
      - Your own class: develop/embedding/index.md
      - Classes: develop/embedding/classes.md
      - Nodes and calls: develop/embedding/nodes.md
      - Calls from other processes: develop/embedding/clients.md
      - Testing a class: develop/embedding/testing.md
      - Versions and large states: develop/embedding/versions.md
      - Operating: develop/embedding/operating.md
      - A command that fails: develop/embedding/failures.md
      - Raft alone: develop/embedding/raft.md
  - Internals:
      - Architecture: internals/architecture.md
      - From the Raft lab to this code: internals/lab-tour.md
      - Snapshots: internals/background.md
      - Blocking, messages and tracking: internals/waiting.md
      - Overload and waiting requests: internals/overload.md
      - Inside the proxy: internals/proxy.md
      - Collections and change feeds: internals/data.md
      - Compiled modules and C: internals/compiling.md
      - Adding a command: internals/adding-a-command.md
      - Feature levels: internals/levels.md
      - Differences from the Raft paper: internals/raft.md
      - Files on disk: internals/files.md
      - The data of a class: internals/class-data.md
      - Testing: internals/testing.md
      - History checker: checker.md
      - Internal terms: internals/terms.md

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
