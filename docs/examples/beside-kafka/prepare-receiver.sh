#!/bin/sh
# Prepares the receiver's gateway for receive.properties. Run it once on the node's machine, with Kafka's bin/ in PATH, after the
# sender has shared the topics:
#   TOPICS=orders,prices MIRROR_PASSWORD=... ./prepare-receiver.sh acme
set -eu
partner=${1:?name the sending organisation}
: "${TOPICS:?name the topics, as in orders,prices}" "${MIRROR_PASSWORD:?choose a password for the user mirror}"
# shellcheck source=docs/examples/beside-kafka/gateway.sh
. "$(dirname "$0")/gateway.sh"

printf 'SCRAM-SHA-512=password=%s\n' "$MIRROR_PASSWORD" |
    kafka kafka-configs.sh --alter --user mirror --add-config-file /dev/stdin

for topic in $(echo "$TOPICS" | tr , ' '); do
    # The name means this partner's topic, whoever else shares one of that name.
    waybill access name "$partner.$topic" "$topic" ${login:+--dir "$dir"}
    kafka kafka-acls.sh --add --allow-principal User:mirror --topic "$topic" \
        --operation Read --operation DescribeConfigs
done
