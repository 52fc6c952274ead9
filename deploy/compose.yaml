# Three brokers for development, without authentication. In this directory: docker compose up --wait
# Clients on this machine use 127.0.0.1:19092, and those in other containers millrace-1:9092.
# AMQP is at 127.0.0.1:5672 and the management API at 127.0.0.1:15672, for guest with the password guest. MQTT is at 127.0.0.1:1883.
name: millrace

x-broker: &broker
  image: localhost/millrace:0.3.0
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 1m
  # Without a limit, each broker would size itself for the whole machine. With more than 16 cores, raise it or set MILLRACE_CORES.
  mem_limit: 1g
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
    - seccomp=./seccomp.json
  healthcheck:
    test: [CMD, /usr/bin/millrace, cluster, brokers]
    interval: 5s
    start_period: 1m

x-settings: &settings
  MILLRACE_LISTEN: INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:19092
  MILLRACE_JOIN: millrace-1,millrace-2,millrace-3
  MILLRACE_ADMIN_LISTEN: 0.0.0.0:9644
  MILLRACE_AMQP_LISTEN: 0.0.0.0:5672
  MILLRACE_MANAGEMENT_LISTEN: 0.0.0.0:15672
  MILLRACE_MQTT_LISTEN: 0.0.0.0:1883
  KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
  KAFKA_MIN_INSYNC_REPLICAS: "2"

services:
  millrace-1:
    <<: *broker
    environment:
      <<: *settings
      KAFKA_NODE_ID: "1"
      MILLRACE_ADVERTISE: INTERNAL://millrace-1:9092,HOST://127.0.0.1:19092
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:5672:5672", "127.0.0.1:15672:15672", "127.0.0.1:1883:1883"]
    volumes: ["data-1:/var/lib/millrace"]
  millrace-2:
    <<: *broker
    environment:
      <<: *settings
      KAFKA_NODE_ID: "2"
      MILLRACE_ADVERTISE: INTERNAL://millrace-2:9092,HOST://127.0.0.1:19093
    ports: ["127.0.0.1:19093:19092", "127.0.0.1:5673:5672", "127.0.0.1:15673:15672", "127.0.0.1:1884:1883"]
    volumes: ["data-2:/var/lib/millrace"]
  millrace-3:
    <<: *broker
    environment:
      <<: *settings
      KAFKA_NODE_ID: "3"
      MILLRACE_ADVERTISE: INTERNAL://millrace-3:9092,HOST://127.0.0.1:19094
    ports: ["127.0.0.1:19094:19092", "127.0.0.1:5674:5672", "127.0.0.1:15674:15672", "127.0.0.1:1885:1883"]
    volumes: ["data-3:/var/lib/millrace"]

volumes:
  data-1:
  data-2:
  data-3:
