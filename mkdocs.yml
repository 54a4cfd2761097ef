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
      - Deployment: service.md
      - Containers: containers.md
      - Sizing and tuning: sizing.md
      - The page and health checks: page.md
      - Failover of Redis clients: failover.md
      - Monitoring: monitoring.md
      - Findings: findings.md
      - Security: security.md
      - TLS: tls.md
      - Users and permissions: users.md
      - Members and failures: membership.md
      - Replicas that differ: replicas.md
      - The date and the clocks: date.md
      - Upgrades: upgrade.md
      - Backup and restore: backup.md
      - Disaster recovery: disaster.md
      - A command that stops the nodes: failing-command.md
      - Moving in: import.md
      - Export and file formats: export.md
  - Reference:
      - Commands: cli.md
      - Python client: clerk.md
      - redis-py: redis-py.md
      - Your own state machine: embed.md
      - Client protocol: protocol.md
      - Commands on data: commands.md
      - Scripts: scripts.md
      - Missing Redis commands: redis.md
      - Limits: limits.md
      - Performance: performance.md
  - Internals:
      - Guarantees and tests: testing.md
      - History checker: checker.md
      - Architecture: architecture.md
      - Differences from the Raft paper: raft.md
      - Files on disk: wal.md

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
