//! Tests `docker/chart` on a real kubelet, with the commands of `docs/guides/kubernetes.md`.
//!
//! Acme founds a network with Helm, issues its own certificates, and backs up to a volume. Globex joins from rendered
//! templates, as Argo CD applies them, brings its own certificate, and backs up to a bucket. Both namespaces enforce
//! the restricted Pod Security Standard.

mod cluster;
mod company;

use std::time::Instant;
use std::{fs, thread};

use serde_json::json;
use waybill_compat_tests::turn;

pub use cluster::installed;
use cluster::{CHART, Cluster, MACHINE};
use company::Company;

/// Makes a CA and a certificate, and puts them into globex's Secret as cert-manager would.
const ISSUE: &str = r#"
    new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90'
    $new -subj /CN=Globex -keyout ca.key -out globex.pem
    $new -subj /CN=waybill -CA globex.pem -CAkey ca.key -keyout tls.key -out tls.crt -addext basicConstraints=CA:FALSE \
        -addext subjectAltName=DNS:waybill.globex.svc,DNS:waybill-0-clients.globex.svc
    kubectl -n globex create secret generic tls --type kubernetes.io/tls --from-file tls.key --from-file tls.crt \
        --from-file ca.crt=globex.pem --dry-run=client -o yaml | kubectl apply -f -"#;

#[test]
fn the_chart_has_the_version_of_the_program() {
    let chart = fs::read_to_string(format!("{CHART}/Chart.yaml")).expect("a chart");
    for field in ["version", "appVersion"] {
        let line = format!("{field}: {}", env!("CARGO_PKG_VERSION"));
        assert!(chart.lines().any(|found| found == line), "Chart.yaml lacks `{line}`");
    }
}

#[test]
#[ignore = "needs root, Docker with containerd, debootstrap, iproute2, kcat and micromamba"]
fn two_companies_exchange_records_through_upgrades_and_lost_volumes() {
    let _turn = turn::take();
    let started = Instant::now();
    let cluster = &Cluster::start();
    cluster.run("mkdir -p buckets/backups");
    let _bucket =
        cluster.begin("rclone.log", &format!("rclone serve s3 --addr {MACHINE}:9000 --auth-key key,secret buckets"));
    let acme = Company { cluster, name: "acme" };
    let globex = Company { cluster, name: "globex" };
    let mut story = Story { cluster, acme, globex, sent: 0 };
    story.acme_founds();
    let steps: [(&str, fn(&mut _)); _] = [
        ("globex joins", Story::globex_joins),
        ("loopback gives no rights", Story::loopback_gives_no_rights),
        ("a certificate is renewed", Story::a_certificate_is_renewed),
        ("a pod is deleted", Story::a_pod_is_deleted),
        ("the only volume is lost", Story::the_only_volume_is_lost),
        ("a whole namespace is lost", Story::a_whole_namespace_is_lost),
        ("acme grows to three nodes", Story::acme_grows_to_three_nodes),
        ("an upgrade stops no producer", Story::an_upgrade_stops_no_producer),
        ("one of three volumes is lost", Story::one_of_three_volumes_is_lost),
        ("the release is installed again", Story::the_release_is_installed_again),
    ];
    for (name, step) in steps {
        println!("{} s: {name}", started.elapsed().as_secs());
        step(&mut story);
        story.expect_exchange();
    }
}

struct Story<'a> {
    cluster: &'a Cluster,
    acme: Company<'a>,
    globex: Company<'a>,
    /// The records in `orders` are the numbers below this.
    sent: usize,
}

impl Story<'_> {
    fn acme_founds(&mut self) {
        let Story { cluster, acme, .. } = *self;
        let sidecar = json!({
            "name": "sidecar", "image": "waybill", "imagePullPolicy": "Never",
            "command": ["bash", "-c", "trap exit TERM; sleep infinity & wait"],
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        });
        let values = json!({"sidecars": [sidecar], "settings": {"log.cleaner.backoff.ms": 1_000_000}, "resources": {"requests": {"cpu": "10m"}}});
        cluster.write("acme.yaml", &values.to_string());
        for (values, reason) in [
            ("nodes=2", "/nodes"),
            ("rootKey=secret", "rootKey"),
            ("clients.hosts={a,b}", "one name for each node"),
            ("settings.listeners=PLAINTEXT://:9092", "the chart sets listeners"),
        ] {
            cluster.refuses(&format!("helm template waybill $CHART --set '{values}'"), reason);
        }
        acme.create_namespace();
        acme.helm("install waybill $CHART -f acme.yaml");
        acme.waits(0, "this volume has no node");
        let founded = acme.run("exec waybill-0 -c setup -- setup init acme --address waybill-0-peer.acme.svc:9094");
        assert!(
            founded.contains("has founded") && !founded.contains("127.0.0.1") && !founded.contains("sudo"),
            "{founded}"
        );
        acme.is_ready(0);
        acme.run("exec waybill-0 -- tar -c root >acme.tar");
        acme.run("exec waybill-0 -- cat tls/ca.pem >acme.pem");

        assert_eq!(acme.run("exec waybill-0 -- id -u"), "10001\n");
        assert_eq!(acme.run("get secrets -o name"), "secret/sh.helm.release.v1.waybill.v1\nsecret/waybill-admin\n");
        let public = acme.helm("get all waybill") + &acme.run("logs waybill-0 --all-containers");
        assert!(!public.contains(&acme.password()), "{public}");
    }

    fn globex_joins(&mut self) {
        let Story { cluster, acme, globex, .. } = *self;
        let variables = [
            ("AWS_ENDPOINT_URL", &*format!("http://{MACHINE}:9000")),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "key"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ]
        .map(|(name, value)| json!({"name": name, "value": value}));
        let values = json!({
            "tls": {"existingSecret": "tls"},
            "clients": {"hosts": ["waybill-0-clients.globex.svc"], "type": "ClusterIP"},
            "backup": {"to": "s3://backups/globex"},
            "env": variables,
        });
        cluster.write("globex.yaml", &values.to_string());
        self.apply_globex();
        acme.invite(0, globex, 0, "");
        globex.run("exec waybill-0 -- tar -c root >globex.tar");
        acme.run("exec waybill-0 -- waybill access grant globex orders");
        assert_eq!(globex.network(0), acme.network(0));
    }

    fn loopback_gives_no_rights(&mut self) {
        let Story { cluster, acme, .. } = *self;
        let sidecar = "kubectl -n acme exec waybill-0 -c sidecar --";
        for (path, status) in [("/readyz", "200"), ("/metrics", "200"), ("/", "403")] {
            let request = format!(r"printf 'GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n'");
            let get = format!(r#"bash -c "exec 3<>/dev/tcp/127.0.0.1/9096; {request} >&3; cat <&3""#);
            for answer in [cluster.run(&format!("{sidecar} {get}")), acme.forwarding(9096, || cluster.run(&get))] {
                assert_eq!(answer.split(' ').nth(1), Some(status), "{path}: {answer}");
            }
        }
        for command in ["status", "backup /dev/shm/backup", "alerts"] {
            cluster.refuses(&format!("{sidecar} waybill {command} --node 127.0.0.1:9096"), "token");
        }
        for command in ["status", "backup backup", "alerts"] {
            acme.forwarding(9096, || cluster.refuses(&format!("$WAYBILL {command} --node 127.0.0.1:9096"), "token"));
        }

        let page = |host: &str| {
            cluster.run(&format!(
                r"printf 'GET / HTTP/1.1\r\nHost: {host}:9097\r\nConnection: close\r\n\r\n' | openssl s_client -quiet \
                    -ignore_unexpected_eof -verify_return_error -CAfile acme.pem -verify_hostname {host} {host}:9097"
            ))
        };
        for page in [page("waybill.acme.svc"), acme.forwarding(9097, || page("localhost"))] {
            assert!(page.contains("sign-in") && !page.contains("orders"), "{page}");
        }

        // No Kafka listener takes a client without a login.
        cluster.refuses(&format!("{sidecar} bash -c ': </dev/tcp/127.0.0.1/9092'"), "refused");
        let list = format!("{} -X bootstrap.servers=localhost:9093 -L -m 5", acme.kcat());
        assert!(acme.forwarding(9093, || cluster.run(&list)).contains("orders"));
        for (setting, reason) in
            [("sasl.password=wrong", "uthentication"), ("security.protocol=SSL", "acquire metadata")]
        {
            acme.forwarding(9093, || cluster.refuses(&format!("{list} -X {setting}"), reason));
        }
    }

    fn a_certificate_is_renewed(&mut self) {
        self.cluster.run(ISSUE);
        self.cluster.until(&format!("{} -L -m 2", self.globex.kcat()));
        assert_eq!(self.globex.restarts(), 0);
    }

    fn a_pod_is_deleted(&mut self) {
        self.acme.run("delete pod waybill-0");
        self.acme.is_ready(0);
        assert_eq!(self.acme.run("exec waybill-0 -- find keys root -name '*.pk8' -perm /077"), "", "keys stay private");
    }

    fn the_only_volume_is_lost(&mut self) {
        let Story { cluster, acme, globex, .. } = *self;
        // A backup runs when a pod starts, so the latest records may have to come back from globex.
        acme.has_backed_up(0);
        acme.lose(0, "data-waybill-0");
        let setup = "kubectl -n acme exec -i waybill-0 -c setup -- setup";
        cluster.refuses(&format!("{setup} init acme --address waybill-0-peer.acme.svc:9094"), "has had a node");
        cluster.refuses(&format!("{setup} restore </dev/null"), "must be the archive");
        cluster.refuses(&format!("{setup} restore <globex.tar"), "root");
        acme.waits(0, "a restore has not ended");
        cluster.run(&format!("{setup} restore <acme.tar"));
        acme.is_ready(0);
        assert_eq!(acme.network(0), globex.network(0));
        acme.has_backed_up(0);
        acme.run("exec waybill-0 -- bash -c 'waybill restore $BACKUP --root root --check'");
    }

    fn a_whole_namespace_is_lost(&mut self) {
        let Story { acme, globex, .. } = *self;
        globex.has_backed_up(0);
        self.cluster.run("kubectl delete namespace globex");
        self.apply_globex();
        globex.run("exec -i waybill-0 -c setup -- setup restore <globex.tar");
        globex.is_ready(0);
        assert_eq!(globex.network(0), acme.network(0));
    }

    fn acme_grows_to_three_nodes(&mut self) {
        let Story { cluster, acme, .. } = *self;
        acme.helm("upgrade waybill $CHART -f acme.yaml --set nodes=3");
        acme.waits(1, "this volume has no node");
        cluster.refuses("kubectl -n acme exec waybill-1 -c setup -- setup init acme --address a:1", "only pod 0");
        for pod in [1, 2] {
            acme.invite(0, acme, pod, &format!("--address waybill-{pod}-peer.acme.svc:9094"));
        }
        self.expect_three_nodes();
        acme.has_backed_up(2);
        let file = acme.run("exec waybill-2 -- cat node.toml");
        assert!(!file.contains("log.cleaner"), "a setting must go when it leaves the values: {file}");

        // One pod may be evicted, and no second while that one is kept waiting, as for `waybill recover`.
        acme.helm("upgrade waybill $CHART --reuse-values --set 'stopped={2}'");
        acme.run("wait pdb/waybill --for jsonpath={.status.disruptionsAllowed}=1");
        let evict = |pod: &str| {
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
            format!("kubectl create --raw /api/v1/namespaces/acme/pods/{pod}/eviction -f - <<<'{eviction}'")
        };
        cluster.run(&evict("waybill-2"));
        acme.waits(2, "stopped");
        cluster.refuses(&evict("waybill-1"), "disruption budget");
        acme.run("exec -i waybill-2 -c setup -- tar -x <acme.tar");
        assert!(acme.run("exec waybill-2 -c setup -- waybill recover").contains("Nothing is wrong"));
        self.expect_exchange();
        acme.helm("upgrade waybill $CHART --reuse-values --set-json 'stopped=[]' --wait");
    }

    fn an_upgrade_stops_no_producer(&mut self) {
        let acme = self.acme;
        let before = self.sent;
        thread::scope(|scope| {
            let upgrade = scope.spawn(|| {
                let values = r"--set 'image.tag=latest,settings.num\.partitions=2'";
                acme.helm(&format!("upgrade waybill $CHART --reuse-values {values} --wait"));
                acme.run("rollout status statefulset/waybill");
            });
            while !upgrade.is_finished() {
                self.send();
            }
        });
        assert!(self.sent > before + 3, "records were sent meanwhile");
        assert_eq!(
            acme.run("get pods -o jsonpath='{.items[*].spec.containers[0].image}'"),
            ["waybill:latest"; 3].join(" ")
        );
        assert_eq!(acme.restarts(), 0);
        for pod in 0..3 {
            let create = format!("exec waybill-{pod} -- waybill topic create offers-{pod}");
            assert!(acme.run(&create).contains("with 2 partitions"));
        }
    }

    fn one_of_three_volumes_is_lost(&mut self) {
        let acme = self.acme;
        let lost = acme.node_number(0);
        acme.lose(0, "data-waybill-0 backup-waybill-0");
        self.expect_exchange();
        acme.run("exec -i waybill-1 -- tar -x <acme.tar");
        acme.run(&format!("exec waybill-1 -- waybill remove acme {lost}"));
        acme.invite(1, acme, 0, "--address waybill-0-peer.acme.svc:9094");
        self.expect_three_nodes();
        acme.has_backed_up(0);
    }

    fn the_release_is_installed_again(&mut self) {
        let Story { acme, globex, .. } = *self;
        acme.helm("uninstall waybill --cascade foreground --wait");
        assert_eq!(acme.run("get pods -o name"), "");
        acme.helm("install waybill $CHART -f acme.yaml --set nodes=3 --wait");
        self.expect_three_nodes();
        assert_eq!(acme.network(0), globex.network(0));
    }

    fn apply_globex(&self) {
        self.globex.create_namespace();
        self.cluster.run(ISSUE);
        self.globex.helm("template waybill $CHART -f globex.yaml | kubectl apply -f -");
        self.globex.waits(0, "this volume has no node");
    }

    fn send(&mut self) {
        let kcat = self.acme.kcat();
        self.cluster.run(&format!("echo {} | {kcat} -P -t orders -X enable.idempotence=true", self.sent));
        self.sent += 1;
    }

    /// Acme sends one more record, and both then read all that it has ever sent, once and in order.
    fn expect_exchange(&mut self) {
        self.send();
        for company in [self.acme, self.globex] {
            let read = format!("timeout 20 {} -C -t orders -o beginning -e -q", company.kcat());
            self.cluster.until(&format!("{read} | diff - <(seq 0 {}) >&2", self.sent - 1));
        }
    }

    /// Each advertises its own pod, has a certificate of the first node's CA, and lets commands in the pod log in.
    fn expect_three_nodes(&self) {
        for pod in 0..3 {
            let broker = format!("waybill-{pod}.waybill-nodes.acme.svc:9093");
            self.cluster.until(&format!("{} -X bootstrap.servers={broker} -L | grep 'at {broker}'", self.acme.kcat()));
            assert!(self.acme.run(&format!("exec waybill-{pod} -- waybill topic list")).contains("orders"));
        }
    }
}
