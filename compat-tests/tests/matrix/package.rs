//! Tests the Debian package and the archive from `docker/package`, on a machine without a checkout.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command};

use crate::matrix::debian::Machine;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docker/package");
/// The first run installs what makes Debian packages.
const PACK_LIMIT: Duration = Duration::from_secs(1_800);

/// A node for an organisation that is alone in its network, with the commands of the manual.
const CONFIGURE: &str = "
    cd /root
    waybill org init acme --root acme
    waybill node init --org acme --id 1 --keys /etc/waybill/keys -o request.json \\
        --peer-address 127.0.0.1:9094 --connector-address 127.0.0.1:9095
    waybill org admit request.json --root acme -o /etc/waybill/keys/tls.crt.der
    waybill network create --name alone --allow-shared-trust acme/organisation.json -o /etc/waybill/genesis.json
    waybill network sign /etc/waybill/genesis.json --root acme
    waybill config example > /etc/waybill/node.toml
    cmp /usr/share/doc/waybill/examples/node.toml /etc/waybill/node.toml
    chown -R waybill /etc/waybill/keys
    waybill config check /etc/waybill/node.toml";

/// Two more nodes from the template: a buyer's, and its supplier's.
const INSTANCES: &str = "
    waybill init hooli --hide-members --dir /etc/waybill-buyer --address 127.0.0.1:29094 --kafka-port 29092 --http-port 29096
    chown -R waybill /etc/waybill-buyer
    systemctl enable --now waybill-node@buyer
    code=$(waybill invite globex --dir /etc/waybill-buyer)
    waybill join $code --dir /etc/waybill-hooli --kafka-port 29192 --http-port 29196
    chown -R waybill /etc/waybill-hooli
    systemctl enable --now waybill-node@hooli
    waybill access grant globex orders --dir /etc/waybill-buyer
    test -d /var/lib/waybill-hooli/archive";

/// The keys' secret as a credential of systemd, with the commands of the manual. The machine has no TPM and no disk, so
/// systemd-creds chooses no key by itself.
const ENCRYPT: &str = r#"
    mkdir -p /etc/credstore.encrypted /etc/systemd/system/waybill-node.service.d
    head -c 32 /dev/urandom | base64 | systemd-creds encrypt --with-key=host - /etc/credstore.encrypted/waybill
    waybill keys encrypt /etc/waybill --command 'systemd-creds decrypt /etc/credstore.encrypted/waybill'
    cp /usr/share/doc/waybill/examples/key-credential.conf /etc/systemd/system/waybill-node.service.d
    waybill config check /etc/waybill/node.toml
    # The node's user does not choose what root runs.
    install -o waybill /etc/waybill/node.toml /etc/waybill/theirs.toml
    waybill config check /etc/waybill/theirs.toml 2>&1 | grep 'key.command is not run'
    systemctl daemon-reload
    systemctl restart waybill-node
    systemctl reload waybill-node
    grep -l 'BEGIN WAYBILL ENCRYPTED KEY' /etc/waybill/keys/* | xargs stat -c '%U %n'"#;

/// Has the script pack the binary under test, and returns the files that it has made.
pub fn pack(output: &Path, options: &[&str], environment: &[(&str, &str)]) -> Vec<PathBuf> {
    pack_binary(binary::waybill(), output, options, environment)
}

/// The same for another binary.
pub fn pack_binary(binary: &Path, output: &Path, options: &[&str], environment: &[(&str, &str)]) -> Vec<PathBuf> {
    let mut script = command::build(SCRIPT);
    script.arg("--fast").arg("--binary").arg(binary).arg("--output").arg(output).args(options);
    script.env("CARGO_TARGET_DIR", binary::target_directory()).envs(environment.iter().copied());
    let made = command::run(&mut script, b"", PACK_LIMIT).expect_success("docker/package").text();
    made.lines().map(PathBuf::from).collect()
}

#[test]
#[ignore = "needs root, debootstrap, iproute2 and kcat"]
fn it_is_installed_and_upgraded_while_its_node_runs() {
    command::require(&["dpkg-shlibdeps", "--version"], "dpkg-dev");
    let _turn = waybill_compat_tests::turn::take();
    let output = TempDir::new().expect("a temporary directory");
    let packages = ["1.0", "1.1"].map(|version| {
        let made = pack(output.path(), &["--no-image", "--version", version], &[]);
        assert_eq!(made.len(), 2, "a package and an archive: {made:?}");
        made
    });
    let machine = Machine::start();
    let install = |version: usize| machine.install(&fs::read(&packages[version][0]).expect("a package"));
    install(0);
    expect_manual(&machine, "/usr", "vendor-completions");
    let state = "systemctl is-enabled waybill-node waybill-connector || systemctl is-active waybill-node || true";
    assert_eq!(machine.run(state), "disabled\ndisabled\ninactive\n", "nothing runs by itself");

    // Anybody's network, in an empty folder.
    machine.run("useradd --create-home somebody");
    let dev = "systemd-run --unit dev --uid somebody --working-directory /home/somebody waybill dev --port 19092";
    machine.run(dev);
    expect_exchange(&machine, "127.0.0.1:19092", "127.0.0.1:19192");
    machine.run("systemctl stop dev");
    assert_eq!(machine.run("ls /home/somebody"), "waybill-data\n");

    // A node as it is in the world.
    machine.run(CONFIGURE);
    machine.run(r#"sed -i '1i audit.log.destination = "journal"' /etc/waybill/node.toml"#);
    machine.run("systemctl enable --now waybill-node");
    expect_exchange(&machine, "127.0.0.1:9092", "127.0.0.1:9092");
    eventually("the journal has the audit log", LIMIT, || {
        let lines = machine.run("journalctl -t waybill-audit -o cat");
        lines.contains(r#""resource":"topic","action":"create","name":"orders""#).then_some(())
    });
    machine.run("systemctl reload waybill-node; test -s /etc/ssl/certs/ca-certificates.crt");
    assert_eq!(machine.run("systemctl show --property StartLimitIntervalUSec --value waybill-node"), "0\n");
    let encrypted =
        ["sealing.key", "signing.pk8", "tls.key.der"].map(|key| format!("waybill /etc/waybill/keys/{key}\n"));
    let printed = machine.run(ENCRYPT);
    assert!(printed.ends_with(&encrypted.concat()), "{printed}");
    expect_records(&machine, "127.0.0.1:9092");
    machine.run(INSTANCES);
    expect_exchange(&machine, "127.0.0.1:29092", "127.0.0.1:29192");
    let process = "systemctl show --property MainPID waybill-node";
    let before = machine.run(process);
    install(1);
    assert_eq!(machine.run("dpkg-query --show waybill"), "waybill\t1.1\n");
    eventually("the upgrade has restarted what runs", LIMIT, || {
        let active = machine.run("systemctl is-active waybill-node || true") == "active\n";
        (active && machine.run(process) != before).then_some(())
    });
    expect_records(&machine, "127.0.0.1:9092");
    machine.run(dev);
    expect_records(&machine, "127.0.0.1:19192");

    // What the node has kept outlives the package, and the archive goes on with it.
    machine.run("systemctl stop dev; apt-get purge -y waybill");
    assert_eq!(machine.run("systemctl is-active waybill-node waybill-node@hooli || true"), "inactive\ninactive\n");
    let archive = fs::read(&packages[1][1]).expect("an archive");
    let unpack = "tar -C /usr/local --strip-components 1 -xz; systemctl daemon-reload; systemctl start waybill-node";
    machine.run_with(unpack, &archive);
    expect_manual(&machine, "/usr/local", "site-functions");
    expect_records(&machine, "127.0.0.1:9092");
}

fn expect_manual(machine: &Machine, prefix: &str, of_zsh: &str) {
    machine.run(&format!(
        "cd {prefix}/share
        ../bin/waybill completions bash | cmp - bash-completion/completions/waybill
        ../bin/waybill completions zsh | cmp - zsh/{of_zsh}/_waybill
        ../bin/waybill completions fish | cmp - fish/vendor_completions.d/waybill.fish
        ../bin/waybill receipt checker -o /tmp/checker.html && cmp /tmp/checker.html waybill/checker.html
        zgrep Kafka man/man1/waybill.1.gz
        zgrep wait man/man1/waybill-file-send.1.gz"
    ));
}

fn expect_exchange(machine: &Machine, sender: &str, receiver: &str) {
    let answers = || machine.kcat(&["-b", sender, "-L"], b"").status.success();
    eventually("a node lets clients in", LIMIT, || answers().then_some(()));
    machine.kcat(&["-b", sender, "-P", "-t", "orders"], b"one\ntwo\n").expect_success("kcat sends");
    expect_records(machine, receiver);
}

fn expect_records(machine: &Machine, receiver: &str) {
    eventually("all records are there", LIMIT, || {
        let read = machine.kcat(&["-b", receiver, "-C", "-t", "orders", "-o", "beginning", "-e", "-q"], b"");
        (read.text() == "one\ntwo\n").then_some(())
    });
}
