// Preloaded into browsers: connect() fails for every address but loopback. No flag stops Chromium from connecting a UDP socket
// to a public address, by which it finds out whether IPv6 has a route.
#include <errno.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static bool is_local(const struct sockaddr *address) {
    switch (address->sa_family) {
    case AF_INET:
        return ntohl(((const struct sockaddr_in *)address)->sin_addr.s_addr) >> 24 == IN_LOOPBACKNET;
    case AF_INET6:
        return IN6_IS_ADDR_LOOPBACK(&((const struct sockaddr_in6 *)address)->sin6_addr);
    default:
        return true;
    }
}

int connect(int socket, const struct sockaddr *address, socklen_t length) {
    if (!is_local(address)) {
        errno = ENETUNREACH;
        return -1;
    }
    return (int)syscall(SYS_connect, socket, address, length);
}
