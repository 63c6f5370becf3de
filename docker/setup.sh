#!/bin/sh
# Makes the keys of the four organisations in compose.yaml, and the network that they agree on, with the commands that each
# would give on machines of its own: docs/README.md.
set -eu
cd /network
organisations="acme globex notary observer"

# Written last: a start that was interrupted before begins anew.
[ ! -e roots/genesis.json ] || exit 0
rm -rf ./*.json ./*/*

# A node of an organisation, with its number and further options: it makes its keys, and the organisation's root admits it.
admit() {
    node=$1 organisation=$2 id=$3
    shift 3
    waybill node init --org "$organisation" --id "$id" --keys "$node/keys" --peer-address "$node:9094" "$@" -o request.json
    waybill org admit request.json --root "roots/$organisation" -o "$node/keys/tls.crt.der"
}

for organisation in $organisations; do
    waybill org init "$organisation" --root "roots/$organisation"
done
admit acme acme 1
admit globex globex 2
admit notary notary 3
admit observer observer 4
# Who has a connector trades, the others witness.
admit acme-connector acme 5 --connector-address acme-connector:9095
admit globex-connector globex 6 --connector-address globex-connector:9095

waybill network create --name trade roots/*/organisation.json -o genesis.json
for organisation in $organisations; do
    waybill network sign genesis.json --root "roots/$organisation"
done
for node in $organisations acme-connector globex-connector; do
    cp genesis.json "$node/"
    chown -R waybill: "$node"
done
cp genesis.json roots/
