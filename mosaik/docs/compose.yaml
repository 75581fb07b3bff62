# Three nodes of a program with `#[mosaik::main]`, with its groups and collections on disk.
# No engine has run this file.
#
# First make the network's secret, which the image's user must be able to read:
#
#   head -c 16 /dev/urandom | base64 > network-secret
x-node: &node
  image: registry.example.org/my-app:1.0.0
  # In place of the image's entry point, whose flags would override the variables.
  entrypoint: [my-app]
  environment:
    MOSAIK_BIND: 0.0.0.0:4700
    MOSAIK_BOOTSTRAP: my-app:4700
    MOSAIK_PROMETHEUS_ADDR: 0.0.0.0:9100
    MOSAIK_OFFLINE: "true"
    MOSAIK_MDNS: "false"
    MOSAIK_NETWORK_SECRET_FILE: /run/secrets/network-secret
    MOSAIK_DATA_DIR: /data
  networks:
    default:
      # A name that resolves to all three.
      aliases: [my-app]
  secrets: [network-secret]
  restart: unless-stopped

# The replicas of one service would share a volume.
services:
  ada:
    <<: *node
    volumes: ["ada:/data"]
  ben:
    <<: *node
    volumes: ["ben:/data"]
  cleo:
    <<: *node
    volumes: ["cleo:/data"]

volumes:
  ada:
  ben:
  cleo:

secrets:
  network-secret:
    file: ./network-secret
