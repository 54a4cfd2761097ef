site_name: Quorate
site_description: A fault-tolerant key/value store on Raft that any Redis client can use.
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
  - Start: index.md
  - Operate:
      - Deployment: operate/deploy/systemd.md
      - Containers: operate/deploy/containers.md
      - Sizing and tuning: operate/deploy/sizing.md
      - The page and health checks: operate/web-console.md
      - Failover of Redis clients: develop/failover.md
      - Monitoring: operate/monitoring.md
      - Findings: reference/findings.md
      - Security: operate/security/index.md
      - TLS: operate/security/tls.md
      - Users and permissions: operate/security/users.md
      - Members and failures: operate/members.md
      - Replicas that differ: operate/replicas.md
      - The date and the clocks: operate/date.md
      - Upgrades: operate/upgrade.md
      - Backup and restore: operate/backup.md
      - Disaster recovery: operate/disaster.md
      - A command that stops the nodes: operate/failing-command.md
      - Moving in: operate/import.md
      - Export and file formats: operate/export.md
  - Reference:
      - Commands: reference/cli.md
      - Python client: develop/clerk.md
      - redis-py: develop/redis-py.md
      - Your own state machine: develop/embedding.md
      - Client protocol: reference/protocol.md
      - Commands on data: reference/commands.md
      - Scripts: develop/scripts.md
      - Missing Redis commands: reference/differences.md
      - Limits: reference/limits.md
      - Performance: reference/performance.md
  - Internals:
      - Guarantees and tests: internals/testing.md
      - History checker: checker.md
      - Architecture: internals/architecture.md
      - Differences from the Raft paper: internals/raft.md
      - Files on disk: internals/files.md

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
