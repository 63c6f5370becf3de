#!/bin/sh
# Prepares the sender's gateway for send.properties. Run it once on the node's machine, with Kafka's bin/ in PATH:
#   TOPICS=orders,prices WITH_SCHEMAS=orders MIRROR_PASSWORD=... ./prepare-sender.sh acme globex
set -eu
own=${1:?name your organisation, and then the partner} partner=${2:?name the partner too}
: "${TOPICS:?name the topics, as in orders,prices}" "${MIRROR_PASSWORD:?choose a password for the user mirror}"
# A listener at which you are a super user, as after `waybill init`.
admin=${GATEWAY_ADMIN:-127.0.0.1:9092}

printf 'SCRAM-SHA-512=password=%s\n' "$MIRROR_PASSWORD" |
    kafka-configs.sh --bootstrap-server "$admin" --alter --user mirror --add-config-file /dev/stdin
allow() {
    kafka-acls.sh --bootstrap-server "$admin" --add --allow-principal User:mirror --operation All "$@"
}
# MirrorMaker's own state. It is never shared.
allow --resource-pattern-type prefixed --topic mm2- --topic kafka.checkpoints.internal --topic heartbeats \
    --group kafka-mm2 --transactional-id kafka-mm2 --transactional-id connect-cluster-kafka-mm2

for topic in $(echo "$TOPICS" | tr , ' '); do
    # MirrorMaker adds the other partitions.
    kafka-topics.sh --bootstrap-server "$admin" --create --if-not-exists --topic "$topic" --partitions 1
    case ",${WITH_SCHEMAS:-}," in *",$topic,"*)
        kafka-configs.sh --bootstrap-server "$admin" --alter --topic "$topic" --add-config "waybill.schemas=$own"
        ;;
    esac
    allow --topic "$topic"
    waybill access grant "$partner" "$topic"
done
