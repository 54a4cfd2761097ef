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
      - concepts/guarantees.md
      - concepts/time.md
      - glossary.md
  - Develop:
      - develop/unmodified.md
      - develop/redis-clients.md
      - develop/clerk.md
      - develop/queues.md
      - develop/messages.md
      - develop/caches.md
      - develop/transactions.md
      - develop/locks.md
      - develop/changes.md
      - develop/testing.md
      - Frameworks and job queues:
          - develop/programs/celery.md
          - develop/programs/rq.md
          - develop/programs/sidekiq.md
          - develop/programs/bullmq.md
          - develop/programs/django.md
          - develop/programs/php.md
  - Operate:
      - operate/deploy/containers.md
      - operate/deploy/kubernetes.md
      - operate/deploy/nodes.md
      - operate/deploy/sizing.md
      - operate/security/tls.md
      - operate/security/users.md
      - operate/members.md
      - operate/archive.md
      - operate/import.md
      - operate/export.md
      - operate/repair.md
  - Reference:
      - Commands:
          - As in Redis: reference/commands/index.md
          - Server: reference/commands/server.md
          - Quorate's own: reference/commands/quorate.md
          - By feature level: reference/commands/levels.md
      - reference/differences.md
      - reference/errors.md
      - reference/limits.md
      - reference/python.md
      - reference/protocol.md
      - reference/cli.md
      - reference/status.md
      - reference/metrics.md
      - reference/findings.md
      - reference/performance.md
  - Embedding:
      - develop/embedding/index.md
      - develop/embedding/classes.md
      - develop/embedding/calls.md
      - develop/embedding/operating.md
  - Internals:
      - internals/architecture.md
      - internals/lab-tour.md
      - internals/raft.md
      - internals/files.md
      - internals/testing.md
      - internals/changing.md

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
