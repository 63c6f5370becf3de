# shellcheck shell=bash
# Installs the system packages that the steps need, unless they are there. The tests install none themselves.

install_compilers() {
    type -P cc c++ make >/dev/null && return
    apt_get update
    apt_get install --no-install-recommends build-essential
}

# Those for .ci/run. Without OpenSSL's headers, librdkafka's client would compile OpenSSL.
install_packages() {
    type -P kcat openssl pkg-config shellcheck xz >/dev/null && [ -e /usr/include/openssl/ssl.h ] && return
    apt_get update
    apt_get install --no-install-recommends kcat openssl pkg-config shellcheck xz-utils libssl-dev
}

# Those for all ignored tests.
install_all_packages() {
    install_packages
    local packages=()
    type -P dockerd docker-compose debootstrap dpkg-shlibdeps ip zstd valgrind chromedriver firefox pdfinfo sftp age sshfs fusermount3 rsync >/dev/null &&
        { type -P postgres || compgen -G '/usr/lib/postgresql/*/bin/postgres'; } >/dev/null &&
        [ -e /usr/sbin/pgbouncer ] && [ -e /usr/sbin/nft ] && [ -e /usr/sbin/squid ] && [ -e /usr/lib/proftpd/mod_sftp.so ] &&
        [ -e /usr/lib/openssh/sftp-server ] && type -P openssl >/dev/null &&
        [ -e /usr/include/zlib.h ] && [ -e /usr/include/rapidjson/document.h ] && pkg-config --exists libcurl ||
        packages=(zlib1g-dev rapidjson-dev docker.io docker-compose debootstrap dpkg-dev iproute2 postgresql pgbouncer nftables squid
            libcurl4-openssl-dev zstd valgrind chromium chromium-driver openssh-client proftpd-mod-crypto age
            openssl firefox-esr poppler-utils sshfs fuse3 openssh-sftp-server rsync)
    has_webassembly rustc || has_webassembly /usr/bin/rustc || rustup target add wasm32-unknown-unknown ||
        packages+=(cargo rustc libstd-rust-dev-wasm32 lld)
    # A test unpacks Prometheus below target/, for which apt needs its lists.
    [ "${#packages[@]}" = 0 ] && apt-cache show prometheus >/dev/null 2>&1 && return
    apt_get update
    apt_get install --no-install-recommends "${packages[@]}"
}

has_webassembly() {
    [ -d "$("$1" --print target-libdir --target wasm32-unknown-unknown 2>/dev/null)" ]
}

apt_get() {
    local root=()
    [ "$(id -u)" = 0 ] || root=(sudo -n)
    "${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=300 -o Acquire::Retries=8 "$@"
}
