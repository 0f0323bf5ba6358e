# Adds TLS, logins, ACLs and the audit log to compose.yaml:
#
#   export ROOKERY_SECRETS=$PWD/secrets ROOKERY_UID=$(id -u)
#   rookery security init "$ROOKERY_SECRETS" --host rookery-1 --host rookery-2 --host rookery-3
#   mv "$ROOKERY_SECRETS/ca.key" rookery-ca.key
#   docker compose -f compose.yaml -f compose.secure.yaml up --wait

# The nodes run as another user, so they do not share the volumes of the plaintext cluster.
name: rookery-secure

x-secured: &secured
  # Only their owner can read the secrets, and group 0 can write to the data volume.
  user: ${ROOKERY_UID:?set it to the user id that owns the secrets}:0
  command: [server, --config, "${ROOKERY_SECRETS}/server.properties"]
  # The generated files refer to each other by their paths on the host.
  volumes:
    - type: bind
      source: ${ROOKERY_SECRETS:?set it to the absolute path that rookery security init wrote to}
      target: ${ROOKERY_SECRETS}
      read_only: true
  environment:
    ROOKERY_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SASL_SSL,HOST:SASL_SSL
    ROOKERY_HTTP_LISTENER: ":8090"
    # For the health check, and for `docker compose exec rookery-1 rookery ...`.
    ROOKERY_COMMAND_CONFIG: ${ROOKERY_SECRETS}/client.properties

services:
  rookery-1: *secured
  rookery-2: *secured
  rookery-3: *secured
