#!/bin/sh
# Exports the receipt of a record that you know from either Kafka, with its content. Run it on your node's machine, with kcat:
#   ./receipt.sh TOPIC PARTITION TIMESTAMP_MS KEY FILE
set -eu
: "${5:?give TOPIC PARTITION TIMESTAMP_MS KEY FILE}"
topic=$1 partition=$2 timestamp=$3 key=$4 file=$5
# shellcheck source=docs/examples/beside-kafka/gateway.sh
. "$(dirname "$0")/gateway.sh"

# Offsets differ at each station, but partition, timestamp and key do not. kcat skips the copies that were aborted.
offset=$(kcat_at_gateway -C -t "$topic" -p "$partition" -o "s@$timestamp" -e -q -X isolation.level=read_committed -f '%o %T %k\n' |
    WANTED="$timestamp $key" awk 'substr($0, length($1) + 2) == ENVIRON["WANTED"] { print $1; exit }')
if [ -z "$offset" ]; then
    echo "partition $partition of $topic has no committed record with that timestamp and key" >&2
    exit 1
fi
echo "offset $offset"
gateway receipt export "$topic" --partition "$partition" --offset "$offset" --with-content --whole-batches -o "$file"
