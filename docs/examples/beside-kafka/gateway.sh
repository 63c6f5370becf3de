# shellcheck shell=sh
# How the other scripts reach the gateway: as the administrator that `waybill install` has made, or else without a login, at a
# listener where you are a super user, as after `waybill init`.
dir=${GATEWAY_DIR:-/etc/waybill}
if [ -z "${GATEWAY_ADMIN:-}" ] && [ -e "$dir/admin.properties" ]; then
    admin=${GATEWAY:?name the listener of your gateway, as in kafka.acme.example:9093}
    login=$dir/admin.properties java_login=$dir/admin-java.properties
else
    admin=${GATEWAY_ADMIN:-127.0.0.1:9092}
    login='' java_login=''
fi

# One of Kafka's tools, with its arguments.
kafka() {
    "$@" --bootstrap-server "$admin" ${java_login:+--command-config "$java_login"}
}

# A command of Waybill.
gateway() {
    waybill "$@" --bootstrap-server "$admin" ${login:+--command-config "$login"}
}

kcat_at_gateway() {
    kcat ${login:+-F "$login"} -b "$admin" "$@"
}
