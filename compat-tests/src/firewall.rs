//! Puts a machine of an [`Internet`] behind a company's firewall. nftables refuses all incoming connections, and allows
//! outgoing ones only to Debian's squid, which asks for a password.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use crate::command;
use crate::harness::{BackgroundProcess, Harness};
use crate::internet::{self, Internet};
use crate::wait::{LIMIT, eventually};

/// The proxy's password, as it stands in a URL.
pub const PASSWORD: &str = "p%40ss%2Fw0rd%2042";
/// Its user, with `openssl passwd -apr1 -salt waybill 'p@ss/w0rd 42'`.
const USERS: &str = "waybill:$apr1$waybill$6RVPvm30yK2MUqwxiX2YA1\n";
const PROXY_PORT: u16 = 3128;
const NFT: &str = "/usr/sbin/nft";
const SQUID: &str = "/usr/sbin/squid";

/// From now on `machine` accepts no connection from other machines, and reaches only the proxy on `proxy_machine`. The
/// test itself stands for the company's own clients and operators, and still gets in.
pub fn enclose(_: &Internet, machine: &str, proxy_machine: &str) {
    command::require(&[NFT, "--version"], "nftables");
    let test = internet::router(machine);
    let proxy = internet::address(proxy_machine);
    let rules = format!(
        "table inet firewall {{
            chain inbound {{
                type filter hook input priority 0; policy drop;
                iif lo accept
                ct state established accept
                ip saddr {test} accept
            }}
            chain outbound {{
                type filter hook output priority 0; policy drop;
                oif lo accept
                ct state established accept
                ip daddr {proxy} tcp dport {PROXY_PORT} accept
            }}
        }}\n"
    );
    let mut nft = internet::on_machine(machine, Path::new(NFT));
    command::run(nft.args(["-f", "-"]), rules.as_bytes(), LIMIT).expect_success("nft");
}

/// A running proxy. Killed when dropped.
#[derive(Debug)]
pub struct Squid {
    running: BackgroundProcess,
    address: String,
}

impl Squid {
    /// Starts it on a machine. It allows CONNECT to these ports only; Debian's own configuration has 443 there.
    pub fn start(_: &Internet, machine: &str, ports: &[u16]) -> Self {
        Self::run(internet::on_machine(machine, Path::new("unshare")), &internet::address(machine), "", ports)
    }

    /// Starts it beside the test, where it alone knows `name` for 127.0.0.1. It also passes on plain requests to that
    /// name.
    pub fn on_loopback(_: &Internet, name: &str, ports: &[u16]) -> Self {
        Self::run(Command::new("unshare"), "127.0.0.1", name, ports)
    }

    fn run(mut unshare: Command, host: &str, name: &str, ports: &[u16]) -> Self {
        command::require(&[SQUID, "-v"], "squid");
        let directory = Harness::new();
        let dir = directory.path().display();
        let address = format!("{host}:{PROXY_PORT}");
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        let config = format!(
            "http_port {address}
            auth_param basic program /usr/lib/squid/basic_ncsa_auth {dir}/users
            acl users proxy_auth REQUIRED
            acl SSL_ports port {}
            http_access deny !users
            http_access allow CONNECT SSL_ports
            acl loopback dst 127.0.0.1
            http_access allow !CONNECT loopback
            http_access deny all
            hosts_file {dir}/hosts
            visible_hostname proxy
            cache deny all
            pinger_enable off
            pid_filename none
            netdb_filename none
            access_log none
            cache_log /dev/null
            max_filedescriptors 1024\n",
            ports.join(" ")
        );
        // A story may have mounted its own names there.
        let hosts =
            fs::read_to_string("/etc/hosts").expect("the machine's names") + &format!("\n127.0.0.1 localhost {name}\n");
        for (name, content) in [("users", USERS), ("hosts", &hosts), ("squid.conf", &config)] {
            fs::write(directory.path().join(name), content).expect("a file of ours");
        }
        // A squid that is killed leaves its shared memory behind. This mount ends with the story.
        command::run(Command::new("mount").args(["-t", "tmpfs", "tmpfs", "/dev/shm"]), b"", LIMIT)
            .expect_success("mount");
        // As root it would change to a user that the story's namespace does not have.
        unshare.args([
            "--map-user=1000",
            "--map-group=1000",
            SQUID,
            "-N",
            "-d",
            "1",
            "-f",
            &format!("{dir}/squid.conf"),
        ]);
        let squid = Squid { running: directory.start("squid.log", &mut unshare), address };
        eventually("squid listens", LIMIT, || TcpStream::connect(&squid.address).ok());
        squid
    }

    /// What `HTTPS_PROXY` is set to.
    pub fn url(&self) -> String {
        format!("http://waybill:{PASSWORD}@{}", self.address)
    }

    /// Suspends it: its connections stay open and acknowledge, but nothing passes.
    pub fn hang(&self) {
        self.running.hang();
    }
}
