//! Manages a company's namespace, which has one Helm release called `waybill`.
//!
//! Pods are identified by their numbers.

use super::cluster::Cluster;

/// Its name is that of the namespace too.
#[derive(Clone, Copy)]
pub struct Company<'a> {
    /// Where it runs.
    pub cluster: &'a Cluster,
    /// The organisation.
    pub name: &'static str,
}

impl Company<'_> {
    /// Creates it, with the administrator's password.
    pub fn create_namespace(self) {
        let name = self.name;
        self.run(&format!("create namespace {name}"));
        self.run(&format!("label namespace {name} pod-security.kubernetes.io/enforce=restricted"));
        self.run(&format!("create secret generic waybill-admin --from-literal 'password={}'", self.password()));
    }

    /// The administrator's. It has characters that shells and properties files treat specially.
    pub fn password(self) -> String {
        format!(r#"{} $HOME "=1"\n"#, self.name)
    }

    /// Runs kubectl there.
    #[track_caller]
    pub fn run(self, arguments: &str) -> String {
        self.cluster.run(&format!("kubectl -n {} {arguments}", self.name))
    }

    /// Runs Helm there.
    #[track_caller]
    pub fn helm(self, arguments: &str) -> String {
        self.cluster.run(&format!("helm -n {} {arguments}", self.name))
    }

    /// The start of a command with which the administrator reaches the Service. It trusts the file `NAME.pem`.
    pub fn kcat(self) -> String {
        let name = self.name;
        let password = self.password();
        format!(
            "kcat -X bootstrap.servers=waybill.{name}.svc:9093 -X security.protocol=SASL_SSL -X sasl.mechanism=SCRAM-SHA-512 \
             -X ssl.ca.location={name}.pem -X ssl.endpoint.identification.algorithm=https \
             -X sasl.username=admin -X 'sasl.password={password}'"
        )
    }

    /// Does something that connects to this port of loopback, which leads to pod 0 meanwhile. Each use has its own
    /// `kubectl port-forward`, since that ends when a connection is reset.
    pub fn forwarding<T>(self, port: u16, connect: impl FnOnce() -> T) -> T {
        let forward =
            self.cluster.begin("forward.log", &format!("kubectl -n {} port-forward waybill-0 {port}", self.name));
        forward.prints("Forwarding from 127.0.0.1");
        let result = connect();
        forward.prints("Handling connection");
        result
    }

    /// Waits until a pod says that it does not start its node, for this reason.
    #[track_caller]
    pub fn waits(self, pod: u8, reason: &str) {
        self.until(&format!("logs waybill-{pod} -c setup --tail 1 | grep 'Waiting: .*{reason}'"));
    }

    /// Waits until a pod is ready, and the Service leads to a pod.
    #[track_caller]
    pub fn is_ready(self, pod: u8) {
        self.until(&format!("wait pod/waybill-{pod} --for condition=Ready"));
        self.cluster.until(&format!(": </dev/tcp/waybill.{}.svc/9093", self.name));
    }

    /// Waits until a pod has made a backup by itself since its start.
    #[track_caller]
    pub fn has_backed_up(self, pod: u8) {
        self.until(&format!("logs waybill-{pod} -c backup | grep 'shows the node at'"));
    }

    /// Invites a waiting pod of this or another company, which joins with these options.
    #[track_caller]
    pub fn invite(self, pod: u8, guest: Self, guests_pod: u8, options: &str) {
        guest.waits(guests_pod, "");
        let name = guest.name;
        let join = format!("kubectl -n {name} exec -i waybill-{guests_pod} -c setup -- setup join - {options}");
        self.run(&format!("exec waybill-{pod} -- waybill invite {name} | {join}"));
        guest.is_ready(guests_pod);
    }

    /// Deletes a pod with these claims. Its successor gets empty volumes, and must not make a node.
    #[track_caller]
    pub fn lose(self, pod: u8, claims: &str) {
        self.run(&format!("delete pvc {claims} --wait=false"));
        self.run(&format!("delete pod waybill-{pod}"));
        self.waits(pod, "this volume has no node");
    }

    /// The id of the network that a pod's volume belongs to.
    pub fn network(self, pod: u8) -> String {
        self.run(&format!("exec waybill-{pod} -- cat data/network"))
    }

    /// The number of a pod's node.
    pub fn node_number(self, pod: u8) -> u32 {
        let status = self.run(&format!("exec waybill-{pod} -- waybill status"));
        let number = status.split_once(", node ").and_then(|(_, rest)| rest.split_once(':')?.0.parse().ok());
        number.unwrap_or_else(|| panic!("{status}"))
    }

    /// How often the containers of its present pods were restarted.
    pub fn restarts(self) -> u32 {
        let counts = self.run("get pods -o jsonpath='{..restartCount}'");
        counts.split_whitespace().map(|count| count.parse::<u32>().expect("a count")).sum()
    }

    #[track_caller]
    fn until(self, arguments: &str) {
        self.cluster.until(&format!("kubectl -n {} {arguments}", self.name));
    }
}
