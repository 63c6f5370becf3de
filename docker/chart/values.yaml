# One release runs the nodes of one organisation. No value is a secret, and none founds or joins a network: a pod with an empty
# volume waits for `kubectl exec POD -c setup -- setup`. The manual's guides/kubernetes.md has the steps.
#
# NAME below is the release's name, followed by `-waybill` unless it contains that word.

# 1, or 3 to go on when one fails. Before you go back to 1, dismiss the nodes of pods 1 and 2 with `waybill remove`.
nodes: 1

image:
  # Where you have pushed the image of `docker/package`.
  repository: waybill
  # Empty means the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with the registry's login.
  pullSecrets: []

admin:
  # The first user, who may do everything.
  name: admin
  # The Secret that you have created with that user's password, under the key `password`. Empty means NAME-admin.
  # Each start of a pod sets that password. To change it, change the Secret and run `kubectl rollout restart statefulset/NAME`.
  existingSecret: ""

tls:
  # A Secret of the type kubernetes.io/tls, as from cert-manager, for Kafka clients and the web page. It must name
  # NAME.NAMESPACE.svc, and `clients.hosts` or else *.NAME-nodes.NAMESPACE.svc. A private CA's certificate belongs in its `ca.crt`.
  # A renewed certificate is loaded without a restart. Once this is set, it cannot be emptied again.
  # Empty means that the nodes issue their own certificates, and clients trust the file tls/ca.pem of any pod.
  existingSecret: ""

# Each pod has a Service NAME-NUMBER-peer for other organisations. Nothing in front of it may terminate TLS.
peers:
  # LoadBalancer lets in partners from outside the cluster. A member needs none: it can dial out.
  type: ClusterIP
  port: 9094
  # AWS's Load Balancer Controller needs service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing.
  annotations: {}
  loadBalancerSourceRanges: []

# In the cluster, Kafka clients begin at NAME.NAMESPACE.svc:9093, and the web page is on port 9097 of that Service.
clients:
  # For clients outside the cluster: one host name for each node, which it advertises instead of its pod's. Each pod then has a
  # Service NAME-NUMBER-clients, to which its name must lead.
  hosts: []
  # The nodes advertise port 9093, so any other type needs a forwarder of your own from that port. A balancer that is a proxy
  # hides the clients' addresses from ACLs and the audit log.
  type: LoadBalancer
  annotations: {}
  loadBalancerSourceRanges: []

# Each node's volume, with its keys, ledgers and payloads. It outlives `helm uninstall`. Kubernetes does not let an upgrade change
# this, or `backup.storage`: resize the claims themselves.
storage:
  size: 20Gi
  # Empty means the cluster's default.
  className: ""

# A container beside each node backs it up. Only the root key can read a backup.
backup:
  # `volume` is a second volume for each pod. Choose at the installation whether you want those. A bucket, such as
  # s3://bucket/prefix, also survives the cluster: each pod appends its name, and credentials come from `envFrom`. `none` is off.
  to: volume
  intervalMinutes: 60
  storage:
    size: 20Gi
    # Take one that does not fail together with `storage.className`.
    className: ""
  resources:
    requests: {cpu: 10m, memory: 64Mi}

# Settings of node.toml, such as `num.partitions: 3`. They take precedence over the file on the volume. The chart sets the listeners.
# If you set `super.users`, include the administrator.
settings: {}

# Numbers of pods that wait in the container `setup` instead of starting their node, for `waybill recover`. Changing this restarts
# nothing: delete the pod.
stopped: []

resources:
  requests: {cpu: 250m, memory: 512Mi}

# Variables for all of the chart's containers, such as HTTPS_PROXY or a bucket's credentials, in the form of a pod's.
env: []
envFrom: []
# Further volumes, and where all of the chart's containers mount them, for files that `settings` name.
volumes: []
volumeMounts: []
# Further containers. They log in like any other client.
sidecars: []

# An existing service account, for a cloud's workload identity.
serviceAccountName: ""
# Needed only if clients log in with their service accounts: the node then fetches the cluster's keys.
automountServiceAccountToken: false
# Prometheus finds /metrics on the port `http`, without a login. Name that job `waybill`, as the rules in docker/alerts.yaml expect.
podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  # Set these three to null where the cluster assigns them, as OpenShift does.
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise each start would give the group access to the keys.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
priorityClassName: ""
nodeSelector: {}
tolerations: []
# Empty means that the pods prefer different machines and zones.
affinity: {}
