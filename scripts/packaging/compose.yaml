# Three nodes on one machine. Clients on the host connect to 127.0.0.1:9092, and clients in other
# containers to rookery-1:19092. compose.secure.yaml adds TLS and logins.
name: rookery

x-node: &node
  image: ${ROOKERY_IMAGE:-localhost/rookery:0.5.0}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # The default of 10 s leaves no time after controlled.shutdown.timeout.ms.
  stop_grace_period: 60s
  healthcheck:
    test: [CMD, rookery, health, --in-sync]

x-settings: &settings
  ROOKERY_CONTROLLER_QUORUM_VOTERS: 1@rookery-1:9192,2@rookery-2:9192,3@rookery-3:9192
  ROOKERY_LISTENERS: INTERNAL://:19092,HOST://:9092
  ROOKERY_PEER_LISTENER: ":9192"
  # For `docker compose exec rookery-1 rookery ...`.
  ROOKERY_BOOTSTRAP: 127.0.0.1:19092
  # Unlike the Kafka port, this one responds while the node is not ready.
  ROOKERY_HTTP: 127.0.0.1:8090

services:
  rookery-1:
    <<: *node
    environment:
      <<: *settings
      ROOKERY_NODE_ID: 1
      ROOKERY_ADVERTISED_LISTENERS: INTERNAL://rookery-1:19092,HOST://127.0.0.1:9092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8090:8090"]
    volumes: ["data-1:/var/lib/rookery"]
  rookery-2:
    <<: *node
    environment:
      <<: *settings
      ROOKERY_NODE_ID: 2
      ROOKERY_ADVERTISED_LISTENERS: INTERNAL://rookery-2:19092,HOST://127.0.0.1:9093
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:8091:8090"]
    volumes: ["data-2:/var/lib/rookery"]
  rookery-3:
    <<: *node
    environment:
      <<: *settings
      ROOKERY_NODE_ID: 3
      ROOKERY_ADVERTISED_LISTENERS: INTERNAL://rookery-3:19092,HOST://127.0.0.1:9094
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:8092:8090"]
    volumes: ["data-3:/var/lib/rookery"]

volumes:
  data-1:
  data-2:
  data-3:
