//! Runs the guide to production from the package, on a machine with systemd.
//!
//! Each node has an address of its own.

use std::fs;

use tempfile::TempDir;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::debian::Machine;
use super::package::pack;

const GUIDE: &str = include_str!("../../../docs/guides/production.md");
/// From the range for documentation (RFC 5737). They exist only in the machine's own network namespace.
const HOSTS: [&str; 4] = ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"];

/// The tutorial's second company, run by a user in their home, with a sink and one file received.
const TUTORIAL: &str = r#"
    useradd --create-home olga
    install -d -m 777 "/srv/in 100%"
    code=$(waybill invite globex)
    runuser -l olga -c "waybill join $code --dir node"
    printf '[[sink]]\ntopic = "documents"\npath = "incoming"\n' >>/home/olga/node/node.toml
    systemd-run --unit tutorial --uid olga --working-directory /home/olga waybill node --config node/node.toml
    waybill access grant globex documents
    echo first >/root/first.txt
    waybill file send documents /root/first.txt --wait"#;

#[test]
#[ignore = "needs root, debootstrap, iproute2 and kcat"]
fn three_commands_give_a_secured_service_that_others_join_and_a_tutorials_node_moves_in() {
    let _turn = turn::take();
    let output = TempDir::new().expect("a temporary directory");
    let package = fs::read(&pack(output.path(), &["--no-image"], &[])[0]).expect("a package");
    let machine = Machine::start();
    HOSTS.iter().for_each(|host| machine.add_address(host));
    machine.run_with("cat >/root/waybill.deb; apt-get update", &package);

    let commands = GUIDE.split_once("```sh\n").and_then(|(_, rest)| rest.split_once("```")).expect("commands").0;
    assert!(commands.lines().count() <= 4, "{commands}");
    let package_file = concat!("./waybill_", env!("CARGO_PKG_VERSION"), "-1_amd64.deb");
    let commands = commands.replace(package_file, "-y /root/waybill.deb").replace("kafka.acme.example", HOSTS[0]);
    let printed = machine.run(&commands.replace("waybill.acme.example", HOSTS[0]));
    let is_property =
        |line: &&str| line.split_once('=').is_some_and(|(key, _)| key.contains('.') && !key.contains(' '));
    let properties: String = printed.lines().filter(is_property).map(|line| format!("{line}\n")).collect();
    assert_eq!(properties, machine.run("cat /etc/waybill/admin.properties"));

    // A client elsewhere has the printed properties, and a copy of the CA.
    let file = output.path().join("admin.properties");
    let ca = output.path().join("ca.pem");
    fs::write(&ca, machine.run("cat /etc/waybill/tls/ca.pem")).unwrap();
    fs::write(&file, properties.replace("/etc/waybill/tls/ca.pem", ca.to_str().unwrap())).unwrap();
    let kcat =
        |arguments: &[&str], input: &[u8]| machine.kcat(&[&["-F", file.to_str().unwrap()], arguments].concat(), input);
    kcat(&["-P", "-t", "orders"], b"one book\n").expect_success("kcat sends");
    assert!(!machine.kcat(&["-b", "127.0.0.1:9092", "-L", "-m", "1"], b"").status.success());
    expect_services(&machine, "waybill-node waybill-backup.timer");
    expect_privacy(&machine);

    further_nodes_join(&machine);
    let brokers = eventually("clients see three brokers", LIMIT, || {
        Some(kcat(&["-L"], b"").text()).filter(|it| it.contains("3 brokers"))
    });
    assert!(HOSTS[..3].iter().all(|host| brokers.contains(&format!("at {host}:"))), "{brokers}");
    let read = kcat(&["-G", "billing", "-X", "auto.offset.reset=earliest", "-c", "1", "-q", "orders"], b"");
    assert_eq!(read.expect_success("kcat reads in a group").text(), "one book\n");

    a_tutorials_node_moves_in(&machine);

    // The root goes offline, which leaves nothing unsafe. The nightly backup can be restored with it.
    machine.run("mv /etc/waybill/root /root/acme-root; systemctl start waybill-backup");
    assert!(!machine.run("waybill status --dir /etc/waybill").contains("Unsafe"));
    assert_eq!(machine.run("waybill config check --dir /etc/waybill 2>&1"), "node 1 of acme in network acme\n");
    machine.run("waybill restore /mnt/backup/acme --root /root/acme-root --check");

    // Root recovers a node with a key that the service cannot read, and leaves nothing that the service cannot use.
    machine.run(
        "mv /etc/waybill-globex/root /root/globex-root; chown -R root /root/globex-root; systemctl stop waybill-node@globex
        waybill recover --dir /etc/waybill-globex --root /root/globex-root --was-reset --yes",
    );
    let foreign = machine.run("find /etc/waybill-globex /var/lib/waybill-globex ! -user waybill");
    assert_eq!(foreign, "/etc/waybill-globex/node.toml\n");
    machine.run("systemctl start waybill-node@globex");

    // Repeated, it keeps the password. A node that cannot start says why.
    machine.run("echo WAYBILL_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true >>/etc/default/waybill");
    assert!(machine.run("waybill install --dir /etc/waybill 2>&1").contains("that have no ACL"));
    let swap =
        "cd /etc/waybill; runuser -u waybill -- sh -c 'cp node.toml theirs; mv theirs node.toml'; waybill install";
    assert!(machine.refusal(swap).contains("does not belong to root"));
    machine.run("chown root /etc/waybill/node.toml");
    kcat(&["-P", "-t", "orders"], b"two books\n").expect_success("kcat sends");
    let refusal = machine.refusal(
        "systemctl stop waybill-node; mv /etc/waybill/keys/tls.crt.der /root; waybill install --dir /etc/waybill",
    );
    assert!(refusal.contains("waybill-node does not start") && refusal.contains("tls.crt.der"), "{refusal}");
}

#[test]
#[ignore = "needs root, debootstrap and iproute2"]
fn the_installed_backups_refuse_a_missing_disk_try_again_and_follow_a_hidden_core() {
    let _turn = turn::take();
    let machine = Machine::with_package();
    machine.run(
        "mkdir -p /mnt/backup /mnt/first /mnt/second
        mount -t tmpfs first /mnt/first; mount -t tmpfs second /mnt/second; mount --bind /mnt/first /mnt/backup
        waybill init acme --dir /etc/waybill --address 127.0.0.1:9094
        waybill install --host 127.0.0.1 --backup /mnt/backup/acme
        systemd-analyze verify waybill-backup.timer waybill-extra-backup.timer 2>&1 | (! grep waybill-)",
    );
    expect_services(&machine, "waybill-backup.timer waybill-extra-backup.timer");
    // The test starts the services itself, and more often than the five times in ten seconds that systemd allows.
    machine.run(
        "for unit in waybill-backup waybill-extra-backup; do
            systemctl stop $unit.timer; mkdir /run/systemd/system/$unit.service.d
            printf '[Unit]\\nStartLimitIntervalSec=0\\n' >/run/systemd/system/$unit.service.d/often.conf
        done; systemctl daemon-reload",
    );
    let status = || machine.run("waybill status");
    let index = || machine.run("sha256sum </mnt/backup/acme/waybill-backup");
    let extra_run = || {
        let before = index();
        machine.run("systemctl start waybill-extra-backup");
        (index() != before).then_some(())
    };
    assert_eq!(extra_run(), None);

    // The folder is missing without its disk. Then an earlier release has left a backup in it.
    for stray in ["true", "cp -a /mnt/first/acme /mnt/backup"] {
        machine.run(&format!("umount /mnt/backup; {stray}"));
        let before = machine.run("ls -lR --full-time /mnt/backup");
        machine.refusal("systemctl start waybill-backup");
        assert!(status().contains("was on the file system at /mnt/backup, and is now on that at /."), "{}", status());
        assert_eq!(machine.run("ls -lR --full-time /mnt/backup"), before);
        machine.run("mount --bind /mnt/first /mnt/backup; systemctl start waybill-backup");
    }

    // Root agrees to a second disk, and from then on the service can use both.
    machine.run("umount /mnt/backup; mount --bind /mnt/second /mnt/backup");
    machine.refusal("systemctl start waybill-backup");
    machine.run("waybill backup /mnt/backup/acme --new-destination");
    assert_eq!(machine.run("find /mnt/backup/acme ! -user waybill"), "");
    machine.run("systemctl start waybill-backup; umount /mnt/backup; mount --bind /mnt/first /mnt/backup");
    machine.run("systemctl start waybill-backup");

    machine.run("systemctl stop waybill-node; systemctl start waybill-extra-backup");
    machine.refusal("systemctl start waybill-backup");
    machine.run("systemctl start waybill-node");
    eventually("the node knows of the failure", LIMIT, || status().contains("does not answer").then_some(()));
    eventually("the run is repeated", 2 * LIMIT, extra_run);
    assert!(!status().contains("FAILED"), "{}", status());

    machine.run("waybill network hide-members");
    eventually("the change is backed up", LIMIT, extra_run);
    assert!(status().contains("The last backup has all of it"), "{}", status());
    machine.run("waybill install --no-backup");
    assert_eq!(machine.run("find /etc/systemd/system -name 'waybill-*backup*'"), "");
}

fn expect_services(machine: &Machine, units: &str) {
    machine.run(&format!("for unit in {units}; do systemctl is-enabled $unit; systemctl is-active $unit; done"));
}

/// Another user of the machine can read only what is public, and can do nothing.
fn expect_privacy(machine: &Machine) {
    let find =
        "find /etc/waybill /etc/default/waybill /var/lib/waybill /mnt/backup/acme -type f -readable 2>/dev/null | sort";
    let readable = machine.run(&format!("cd /; runuser -u nobody -- sh -c '{find}'"));
    let is_public = |file: &str| {
        [".json", ".crt.der", "/ca.pem", "keys/node", "keys/journal"].iter().any(|end| file.ends_with(end))
    };
    assert!(readable.contains("ca.pem") && readable.lines().all(is_public), "{readable}");
    let refusal =
        machine.refusal("cd /; runuser -u nobody -- waybill access grant globex orders --node 127.0.0.1:9096");
    assert!(refusal.contains("http.token.file"), "{refusal}");
    assert!(machine.refusal("cd /; runuser -u nobody -- waybill status").contains("Run this as root"));
}

/// On machines of their own they would need neither a name nor other ports.
fn further_nodes_join(machine: &Machine) {
    for (index, name) in [(1, "second"), (2, "third")] {
        let printed = machine.run(&format!(
            "waybill join $(waybill invite acme --dir /etc/waybill) --dir /etc/waybill-{name} --address {}:{index}9094
            waybill install --dir /etc/waybill-{name} --backup /mnt/backup/{name}",
            HOSTS[index]
        ));
        assert!(printed.contains("sasl.password=PASSWORD"), "the administrator has one: {printed}");
        expect_services(machine, &format!("waybill-node@{name} waybill-backup-{name}.timer"));
    }
}

fn a_tutorials_node_moves_in(machine: &Machine) {
    machine.run(&format!("cd /etc/waybill\n{TUTORIAL}"));
    let arrives = |path: &str| {
        eventually(path, LIMIT, || (machine.run(&format!("test ! -e '{path}' || echo yes")) == "yes\n").then_some(()))
    };
    arrives("/home/olga/node/incoming/first.txt");
    let install =
        format!("cd /home/olga; waybill install --dir node --backup '/mnt/backup/globex $1' --host {}", HOSTS[3]);
    assert!(machine.refusal(&install).contains("has another node"));
    let install = format!("{install} --name globex");
    assert!(machine.refusal(&install).contains("is running: stop it"));
    machine.run("systemctl stop tutorial");
    let refusal = machine.refusal(&install);
    assert!(
        refusal.contains("sink.1.path is /home/olga/node/incoming") && refusal.contains("Nothing was changed"),
        "{refusal}"
    );
    assert_eq!(machine.run("ls /home/olga/node"), "data\ngenesis.json\nincoming\nkeys\nnode.toml\nroot\n");

    machine.run(r#"sed -i 's|"incoming"|"/srv/in 100%"|' /home/olga/node/node.toml"#);
    // Its data comes from another file system.
    machine.run("mkdir /var/lib/waybill-globex; mount -t tmpfs data /var/lib/waybill-globex");
    machine.run(&install);
    assert_eq!(machine.run("ls /home/olga/node"), "incoming\n");
    expect_services(machine, "waybill-node@globex waybill-backup-globex.timer");
    machine.run("test -s '/mnt/backup/globex $1/waybill-backup'");
    assert_eq!(machine.run("cd /etc/waybill-globex; waybill file get documents first.txt -o -"), "first\n");
    machine.run("cd /etc/waybill; echo second >/root/second.txt; waybill file send documents /root/second.txt --wait");
    arrives("/srv/in 100%/second.txt");
}
