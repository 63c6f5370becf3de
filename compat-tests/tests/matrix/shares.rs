//! Tests an installed node whose shares go, return, are replaced and fail, and `waybill install` on a node that runs.
//!
//! A share is a tmpfs. A FUSE mount without a server stands for a file server that fails, refuses root, or hangs.

use std::fs;

use tempfile::TempDir;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{release, turn};

use super::debian::Machine;
use super::package::{pack, pack_binary};

const FOUND: &str = "waybill init acme --dir /etc/waybill --address 127.0.0.1:9094; install -d -o waybill /mnt/share";
const MOUNT: &str = "mount -t tmpfs -o mode=777 share /mnt/share; mkdir -m 777 /mnt/share/out";
const TABLES: &str = "cat >>/etc/waybill/node.toml <<END
[[source]]
topic = 'documents'
path = '/mnt/share/out'
mount = '/mnt/share'
settle.ms = 100
scan.ms = 200
copy = true
[[sink]]
topic = 'documents'
path = '/mnt/share/in'
temp.dir = '/mnt/share/temp'
mount = '/mnt/share'
END";
/// Mounts a file system that only the user `waybill` may use, unless further options follow. Whoever keeps the
/// descriptor open is its server. The variable keeps `mount` from looking at the result.
const FUSE: &str = "exec 9<>/dev/fuse
    LIBMOUNT_FORCE_MOUNT2=always mount -i -t fuse -o fd=9,rootmode=40000,user_id=$(id -u waybill),group_id=$(id -g waybill)";
/// Writes a certificate with its key, which only root can read.
const OWN_CERTIFICATE: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=own \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false -keyout /srv/own.pem -out /srv/own.crt
    cat /srv/own.crt >>/srv/own.pem; chmod 600 /srv/own.pem";

#[test]
#[ignore = "needs root, debootstrap and iproute2"]
fn the_service_sees_shares_as_the_machine_does_and_new_folders_need_only_a_reload() {
    let _turn = turn::take();
    let machine = Machine::with_package();
    machine.run(&format!("{FOUND}; {MOUNT}; waybill install --host 127.0.0.1 --no-backup"));
    machine.run(&format!("{TABLES}\nsystemctl reload waybill-node"));
    follows_a_replaced_share(&machine);

    // The node starts without the share, and writes nothing below its mount point.
    machine.run("systemctl stop waybill-node; umount /mnt/share; systemctl start waybill-node");
    send(&machine, "while-away");
    has_alert(&machine, "sink-paused", "nothing is mounted at /mnt/share");
    assert_eq!(machine.run("ls -A /mnt/share"), "");
    machine.run(MOUNT);
    arrives(&machine, "/mnt/share/in/while-away");

    // The file server gives errors, refuses root, and hangs.
    let hangs = "; setsid -f sleep 600 >/dev/null 2>&1 </dev/null";
    for (name, options, then) in
        [("errors", ",allow_other", ""), ("squashed", "", ""), ("hanging", ",allow_other", hangs)]
    {
        machine.run(&format!("umount /mnt/share; {FUSE}{options} share /mnt/share{then}"));
        machine.run("systemctl restart waybill-node; waybill install --dir /etc/waybill --no-backup");
        send(&machine, name);
        if then == hangs {
            for kind in ["sink-paused", "source-paused"] {
                has_alert(&machine, kind, "its file server does not answer");
            }
        }
        machine.run(&format!("pkill -x sleep || true; umount --lazy --no-canonicalize /mnt/share; {MOUNT}"));
        arrives(&machine, &format!("/mnt/share/in/{name}"));
    }

    // Root keeps a file open, which the node can see only with `CAP_LEASE`.
    machine.run("echo half >/mnt/share/open; setsid -f sleep 600 >>/mnt/share/open 2>&1 </dev/null; mv /mnt/share/open /mnt/share/out");
    eventually("the source waits for the writer", LIMIT, || {
        machine.run("cd /etc/waybill; waybill file log documents open").contains("open for writing").then_some(())
    });

    // The archive is the guide's, and the sink would write where only the service sees it.
    machine.run(
        "mkdir /mnt/archive; mount -t tmpfs -o uid=waybill archive /mnt/archive
        printf '[[sink]]\\ntopic = \"documents\"\\npath = \"/tmp/in\"\\n' >>/etc/waybill/node.toml
        printf '[receipt.archive]\\npath = \"/mnt/archive/receipts\"\\nmount = \"/mnt/archive\"\\n' >>/etc/waybill/node.toml
        systemctl reload waybill-node",
    );
    arrives(&machine, "/mnt/archive/receipts/genesis.json");
    has_alert(&machine, "sink-paused", "the service cannot see the machine's /tmp");
    machine.run("sed -i 's|/tmp/in|/home/in|' /etc/waybill/node.toml; systemctl reload waybill-node");
    has_alert(&machine, "sink-paused", "the service cannot see the machine's /home");

    // The sandbox keeps the system's folders read-only until `install` has seen that the node needs one.
    machine.run(
        "install -d -o waybill /usr/local/in
        sed -i 's|/home/in|/usr/local/in|' /etc/waybill/node.toml; systemctl reload waybill-node",
    );
    has_alert(&machine, "sink-paused", "may not write below /usr: run `waybill install` again");
    machine.run("waybill install --no-backup");
    send(&machine, "below-usr");
    arrives(&machine, "/usr/local/in/below-usr");
}

#[test]
#[ignore = "needs root, debootstrap and iproute2"]
fn install_leaves_a_running_node_running_whatever_fails() {
    let _turn = turn::take();
    let machine = Machine::with_package();
    machine.run(&format!("{FOUND}; waybill install --host 127.0.0.1 --no-backup; mount -t tmpfs -o ro nas /mnt/share"));
    let process = || machine.run("systemctl is-active waybill-node; systemctl show --property MainPID waybill-node");
    let before = process();
    let hide_key = "mv /etc/waybill/keys/tls.crt.der /root; trap 'mv /root/tls.crt.der /etc/waybill/keys' EXIT";
    machine.run("cp /etc/waybill/node.toml /root; systemd-run openssl s_server -nocert -accept 127.0.0.1:9098 -www");
    eventually("the port is taken", LIMIT, || {
        machine.run("cat /proc/net/tcp").contains(&format!(":{:X} ", 9098)).then_some(())
    });
    let with_line = |line: &str| {
        format!(
            "trap 'cp /root/node.toml /etc/waybill' EXIT; sed -i '1i {line}' /etc/waybill/node.toml
            waybill install --no-backup"
        )
    };
    let with_port = |port: u16| with_line(&format!("s3.listener = \"127.0.0.1:{port}\""));
    for (script, reason) in [
        (with_port(9098).as_str(), "cannot listen on 127.0.0.1:9098, which s3.listener names"),
        (&with_port(443), "may not listen on ports below 1024"),
        ("waybill install --port 9098 --no-backup --new-ca", "cannot listen on 127.0.0.1:9098, which listeners names"),
        ("waybill install --web-port 443 --no-backup", "may not listen on ports below 1024"),
        (&with_line("audit.log.dir = \"/srv/audit\""), "cannot write to /srv/audit, which audit.log.dir names"),
        ("waybill install --backup ftp://127.0.0.1/acme", "unknown scheme 'ftp'"),
        (
            "echo 'nas:/ /mnt/nas nfs noauto' >>/etc/fstab; waybill install --backup /mnt/nas/acme",
            "/etc/fstab lists /mnt/nas, but nothing is mounted there",
        ),
        ("waybill install --backup /mnt/share/acme", "/mnt/share/acme cannot take backups: Read-only file system"),
        ("cd /srv; waybill install --backup ../tmp/acme", "the service cannot see /tmp"),
        (
            &format!("{OWN_CERTIFICATE}; waybill install --keystore /srv/own.pem --no-backup"),
            "cannot read /srv/own.pem",
        ),
        (&format!("{hide_key}; waybill install --no-backup"), "tls.crt.der"),
    ] {
        let refusal = machine.refusal(script);
        assert!(refusal.contains(reason), "{script}: {refusal}");
        assert_eq!(process(), before, "{script}");
    }

    // No check can know of a policy of the machine, such as SELinux's for ports.
    machine.run(
        "printf '[Service]\\nExecStartPre=sh -c \"! grep -q :9500 /etc/waybill/node.toml\"\\n' \\
            >/etc/systemd/system/waybill-node.service.d/policy.conf",
    );
    let files = || machine.run("cd /etc/waybill; ls -l --time-style=+ . tls; cat node.toml http.token admin* tls/*");
    let before = files();
    let refusal = machine.refusal("waybill install --port 9500 --no-backup --new-ca --new-password");
    assert!(refusal.contains("does not start") && refusal.contains("The node runs again"), "{refusal}");
    assert_eq!(files(), before);
    send(&machine, "after-the-failure");

    // Options may mend what would keep the node from starting again.
    machine.run(
        "sed -i 's/:9097/:9093/' /etc/waybill/node.toml; rm /etc/waybill/tls/issuer.pem
        waybill install --web-port 9600 --new-ca --no-backup",
    );

    // The command is killed as soon as it has stopped the node.
    machine.run(
        "mkdir /srv/bin; printf '#!/bin/sh\\n/usr/bin/systemctl \"$@\" || exit\\n[ $1 != stop ] || kill -9 $PPID\\n' >/srv/bin/systemctl
        chmod +x /srv/bin/systemctl; ! PATH=/srv/bin:$PATH waybill install --no-backup",
    );
    eventually("the node runs again", LIMIT, || {
        (machine.run("systemctl is-active waybill-node || true") == "active\n").then_some(())
    });

    machine.run("mkdir /mnt/backup; cd /srv; waybill install --backup ../mnt/backup/acme; test -s /mnt/backup/acme/waybill-backup");
    // A destination that fails its first backup does not replace one that works.
    let refusal = machine.refusal(
        "mkdir /mnt/small; mount -t tmpfs -o size=4k small /mnt/small; waybill install --backup /mnt/small/acme",
    );
    assert!(refusal.contains("No space left") && refusal.contains("still go into /mnt/backup/acme"), "{refusal}");
    machine.run("systemctl start waybill-backup");

    // The backup starts although its share gives errors, so the node learns of the failure.
    machine.run(&format!("{FUSE} share /mnt/backup"));
    machine.refusal("systemctl start waybill-backup");
    has_alert(&machine, "backup-failed", "/mnt/backup/acme");
}

#[test]
#[ignore = "needs root, debootstrap, iproute2 and the repository's history"]
fn an_upgrade_of_the_package_mends_the_units_of_0_4() {
    let _turn = turn::take();
    let output = TempDir::new().expect("a temporary directory");
    let earlier = pack_binary(&release::FOURTH.binary(), output.path(), &["--no-image", "--version", "0.4.0"], &[]);
    let machine = Machine::start();
    machine.install(&fs::read(&earlier[0]).expect("a package"));
    machine
        .run(&format!("{FOUND}; {MOUNT}; {TABLES}\nwaybill install --host 127.0.0.1 --backup '/mnt/backup/100% $1'"));
    let mounts = || machine.run("systemctl show --property ReadWritePaths --value waybill-node waybill-backup");
    assert!(mounts().contains("/mnt/share") && mounts().contains("/mnt/backup"), "{}", mounts());

    machine.install(&fs::read(&pack(output.path(), &["--no-image"], &[])[0]).expect("a package"));
    assert_eq!(mounts().trim(), "/etc/waybill");
    eventually("the new program runs", LIMIT, || {
        let same = "systemctl is-active waybill-node && cmp /usr/bin/waybill /proc/$(systemctl show -P MainPID waybill-node)/exe";
        machine.run(&format!("{same} && echo new || true")).ends_with("new\n").then_some(())
    });
    follows_a_replaced_share(&machine);
    machine.run("systemctl is-active waybill-extra-backup.timer; systemctl start waybill-backup");
    assert_eq!(machine.run("ls /mnt/backup"), "100% $1\n");

    // The operator's own lines stay, with a warning.
    let warning = machine.run(
        "printf '[Service]\\nReadWritePaths=/mnt/share\\n' >/etc/systemd/system/waybill-node.service.d/override.conf
        waybill install --update-units 2>&1",
    );
    assert!(warning.contains("remove them with `systemctl edit waybill-node`"), "{warning}");
}

/// A file goes from the source to the sink, before and after another file system takes the share's place.
fn follows_a_replaced_share(machine: &Machine) {
    machine.run("echo first >/mnt/share/out/first");
    arrives(machine, "/mnt/share/in/first");
    machine.run(&format!("until umount /mnt/share; do sleep 0.1; done; {MOUNT}; echo second >/mnt/share/out/second"));
    arrives(machine, "/mnt/share/in/second");
}

fn send(machine: &Machine, name: &str) {
    machine.run(&format!("cd /etc/waybill; echo {name} >/root/{name}; waybill file send documents /root/{name}"));
}

fn arrives(machine: &Machine, path: &str) {
    eventually(path, LIMIT, || (machine.run(&format!("test ! -e {path} || echo yes")) == "yes\n").then_some(()));
}

fn has_alert(machine: &Machine, kind: &str, reason: &str) {
    eventually(&format!("the alert {kind} says {reason:?}"), LIMIT, || {
        let alerts = machine.run("waybill alerts --json --dir /etc/waybill");
        alerts.lines().any(|alert| alert.contains(kind) && alert.contains(reason)).then_some(())
    });
}
