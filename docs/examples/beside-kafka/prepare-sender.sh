#!/bin/sh
# Prepares the sender's gateway for send.properties. Run it once on the node's machine, with Kafka's bin/ in PATH:
#   TOPICS=orders,prices WITH_SCHEMAS=orders MIRROR_PASSWORD=... ./prepare-sender.sh acme globex
set -eu
own=${1:?name your organisation, and then the partner} partner=${2:?name the partner too}
: "${TOPICS:?name the topics, as in orders,prices}" "${MIRROR_PASSWORD:?choose a password for the user mirror}"
# shellcheck source=docs/examples/beside-kafka/gateway.sh
. "$(dirname "$0")/gateway.sh"

printf 'SCRAM-SHA-512=password=%s\n' "$MIRROR_PASSWORD" |
    kafka kafka-configs.sh --alter --user mirror --add-config-file /dev/stdin
allow() {
    kafka kafka-acls.sh --add --allow-principal User:mirror --operation All "$@"
}
# MirrorMaker's own state. It is never shared.
allow --resource-pattern-type prefixed --topic mm2- --topic kafka.checkpoints.internal --topic heartbeats \
    --group kafka-mm2 --transactional-id kafka-mm2 --transactional-id connect-cluster-kafka-mm2

for topic in $(echo "$TOPICS" | tr , ' '); do
    # MirrorMaker adds the other partitions.
    kafka kafka-topics.sh --create --if-not-exists --topic "$topic" --partitions 1
    case ",${WITH_SCHEMAS:-}," in *",$topic,"*)
        kafka kafka-configs.sh --alter --topic "$topic" --add-config "waybill.schemas=$own"
        ;;
    esac
    allow --topic "$topic"
    waybill access grant "$partner" "$topic" ${login:+--dir "$dir"}
done
