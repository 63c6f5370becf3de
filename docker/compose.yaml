# Four organisations on one machine, two of them with a connector beside their storage, to try Waybill with; Prometheus, and Grafana
# with a dashboard. From the top of the repository:
#
#     docker compose -f docker/compose.yaml up --build --detach
#
# Kafka clients find acme at 127.0.0.1:9092, globex at :9192, notary at :9292 and observer at :9392; the dashboard is at
# http://127.0.0.1:3000. `down` ends everything, `down --volumes` forgets it.
#
# In the world each organisation runs its own node, with keys that nobody else has: docs/README.md.

x-node: &node
  image: waybill
  # It is what `setup` has built.
  pull_policy: never
  command: [node, --config, /etc/waybill/node.toml]
  depends_on:
    setup:
      condition: service_completed_successfully
  restart: unless-stopped
  stop_grace_period: 30s
  # A node writes to its volume and nowhere else, and needs no privilege.
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  # Healthy is who takes part in the network. Bash asks, for want of other tools in the image.
  healthcheck:
    test: [CMD, bash, -c, "exec 3<>/dev/tcp/127.0.0.1/9096; printf 'GET /readyz HTTP/1.0\\r\\n\\r\\n' >&3; grep -q ' 200 ' <&3"]
    interval: 5s
    timeout: 5s
    start_period: 60s

services:
  # Makes everybody's keys and the network that they agree on, once.
  setup:
    image: waybill
    build:
      context: ..
      dockerfile: docker/Dockerfile
    entrypoint: [sh, /setup.sh]
    # New volumes belong to root.
    user: root
    network_mode: none
    volumes:
      - ./setup.sh:/setup.sh:ro
      - roots:/network/roots
      - acme:/network/acme
      - globex:/network/globex
      - notary:/network/notary
      - observer:/network/observer
      - acme-connector:/network/acme-connector
      - globex-connector:/network/globex-connector

  # Acme and globex trade: their nodes let Kafka clients in, and leave the payloads to their connectors.
  acme:
    <<: *node
    environment:
      WAYBILL_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:9092
      WAYBILL_DEFAULT_READERS: acme,globex
      # The number that acme-connector was given.
      WAYBILL_CONNECTOR_NODE: 5
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["./node.toml:/etc/waybill/node.toml:ro", "acme:/var/lib/waybill"]

  globex:
    <<: *node
    environment:
      WAYBILL_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:9192
      WAYBILL_DEFAULT_READERS: acme,globex
      WAYBILL_CONNECTOR_NODE: 6
    ports: ["127.0.0.1:9192:9092"]
    volumes: ["./node.toml:/etc/waybill/node.toml:ro", "globex:/var/lib/waybill"]

  # They keep what their organisation sends and receives, and hand it out to whom the ledger allows it.
  acme-connector:
    <<: *node
    command: [connector, --config, /etc/waybill/connector.toml]
    volumes: ["./connector.toml:/etc/waybill/connector.toml:ro", "acme-connector:/var/lib/waybill"]

  globex-connector:
    <<: *node
    command: [connector, --config, /etc/waybill/connector.toml]
    volumes: ["./connector.toml:/etc/waybill/connector.toml:ro", "globex-connector:/var/lib/waybill"]

  # Notary and observer witness: they keep the ledgers and read nothing.
  notary:
    <<: *node
    environment:
      WAYBILL_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:9292
    ports: ["127.0.0.1:9292:9092"]
    volumes: ["./node.toml:/etc/waybill/node.toml:ro", "notary:/var/lib/waybill"]

  observer:
    <<: *node
    environment:
      WAYBILL_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:9392
    ports: ["127.0.0.1:9392:9092"]
    volumes: ["./node.toml:/etc/waybill/node.toml:ro", "observer:/var/lib/waybill"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.0.2
    restart: unless-stopped
    environment:
      # Whoever reaches the port may look.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/waybill.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/dashboards:/etc/grafana/dashboards:ro

volumes:
  # The organisations' roots: in the world on media of their own, connected only when they are needed.
  roots:
  # What each node keeps, its keys too: they must never vote without their journal.
  acme:
  globex:
  notary:
  observer:
  # The same, and the payloads.
  acme-connector:
  globex-connector:
  prometheus:
