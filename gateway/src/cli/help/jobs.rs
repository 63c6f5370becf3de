//! Assigns each top-level command to a job in the help, and lists its examples.

/// Something that an operator wants to get done.
pub(in crate::cli) struct Job {
    pub title: &'static str,
    pub commands: &'static [Entry],
}

/// A top-level command.
pub(in crate::cli) struct Entry {
    pub name: &'static str,
    pub is_on_first_screen: bool,
    /// Lines for a shell. A test parses each.
    pub examples: &'static [&'static str],
}

/// The examples of the first screen.
pub(super) const FIRST_EXAMPLES: &[&str] = &[
    "waybill dev",
    "waybill topic create orders",
    "waybill access grant globex orders",
    "echo 'one book' | waybill topic produce orders",
    "waybill receipt export orders -o orders.receipt",
];

/// All jobs, in the order in which the help and the manual list them.
pub(in crate::cli) const JOBS: &[Job] = &[
    Job {
        title: "Start a network",
        commands: &[
            first("dev", &["waybill dev", "waybill dev --ephemeral --secure --user acme:alice:secret"]),
            first("init", &["waybill init acme --dir acme --address acme.example:9094"]),
            first(
                "invite",
                &["waybill invite globex", "waybill invite notary --core", "waybill invite globex --withdraw"],
            ),
            first(
                "join",
                &[
                    "waybill join CODE --dir globex",
                    "waybill join - --dir globex --address globex.example:9094 < mail.eml",
                ],
            ),
        ],
    },
    Job {
        title: "Exchange records and files",
        commands: &[
            first(
                "topic",
                &[
                    "waybill topic create orders --partitions 6",
                    "echo 'one book' | waybill topic produce orders",
                    "waybill topic consume acme.orders --until-end",
                    "waybill topic list",
                ],
            ),
            first(
                "group",
                &[
                    "waybill group list",
                    "waybill group describe billing",
                    "waybill group reset billing --topic orders --to earliest",
                ],
            ),
            first(
                "file",
                &[
                    "waybill file send documents invoice.pdf --wait",
                    "waybill file ls documents",
                    "waybill file get documents invoice.pdf -o .",
                ],
            ),
            other(
                "find",
                &["waybill find orders --key 4711", "waybill find orders --text Berlin --since 2027-01-01 --json"],
            ),
            other(
                "feed",
                &[
                    "waybill feed",
                    "waybill feed acme.orders --every 2h",
                    "waybill feed acme.prices --by 09:00 --zone Europe/Berlin",
                ],
            ),
            other("s3", &["waybill s3 key create --user erp", "waybill s3 key list --all"]),
            other(
                "contract",
                &[
                    "waybill contract new checks --example schema",
                    "waybill contract test checks",
                    "waybill contract install checks --topic orders",
                ],
            ),
            other(
                "payload",
                &[
                    "waybill payload erase orders --key 4711 --reason request-17",
                    "waybill payload erase orders --status",
                    "waybill payload lost",
                ],
            ),
        ],
    },
    Job {
        title: "Share and prove",
        commands: &[
            first(
                "access",
                &[
                    "waybill access",
                    "waybill access grant globex orders",
                    "waybill access grant globex 'invoices-*' --write --until 2028-01-01",
                    "waybill access ask acme.prices --purpose quoting",
                ],
            ),
            other(
                "partner",
                &["waybill partner", "waybill partner accept acme", "waybill partner limit acme --bytes 500GB"],
            ),
            other(
                "hold",
                &[
                    "waybill hold",
                    "waybill hold place globex invoices --pause writes --reason 'duplicate invoices'",
                    "waybill hold release globex invoices --reason mended",
                ],
            ),
            other("apply", &["waybill apply --export > hub.toml", "waybill apply hub.toml --dry-run"]),
            first(
                "receipt",
                &[
                    "waybill receipt export orders -o orders.receipt",
                    "waybill receipt export orders --key 4711 --html -o order-4711.html",
                    "waybill receipt verify orders.receipt --explain",
                ],
            ),
            other("statement", &["waybill statement --partner globex --month 2027-01"]),
            other(
                "audit",
                &[
                    "waybill audit orders",
                    "waybill audit --since 2027-01-01 --until 2027-02-01 --organisation globex",
                    "waybill audit orders --permissions",
                ],
            ),
            other("delivery", &["waybill delivery status orders", "waybill delivery skip acme.orders"]),
            other(
                "fork",
                &[
                    "waybill fork export orders --partition 0 -o orders.fork",
                    "waybill fork verify orders.fork --genesis genesis.json",
                ],
            ),
        ],
    },
    Job {
        title: "Run a node",
        commands: &[
            first(
                "node",
                &["waybill node", "waybill node --dir acme", "waybill node --config /etc/waybill/node.toml --json"],
            ),
            first(
                "install",
                &[
                    "waybill install --dir acme --backup /mnt/backups/acme",
                    "waybill install --host kafka.acme.example --keystore acme.pem --backup s3://backups/acme",
                ],
            ),
            first(
                "status",
                &[
                    "waybill status",
                    "waybill status --bootstrap-server kafka.acme.example:9093 --command-config admin.properties",
                ],
            ),
            other("alerts", &["waybill alerts", "waybill alerts expect 17"]),
            other("secure", &["waybill secure", "waybill secure --host kafka.acme.example --admin alice"]),
            other("password", &["waybill password alice", "waybill password alice --delete"]),
            other("clerk", &["waybill clerk add anna --partner acme", "waybill clerk", "waybill clerk remove anna"]),
            other("config", &["waybill config check", "waybill config example > node.toml"]),
            other("keys", &["waybill keys list", "waybill keys encrypt --command 'cat /run/secrets/waybill'"]),
            other("connector", &["waybill connector --config connector.toml"]),
        ],
    },
    Job {
        title: "Back up and recover",
        commands: &[
            other("backup", &["waybill backup /mnt/backups/acme", "waybill backup s3://backups/acme --verify"]),
            other(
                "recover",
                &[
                    "waybill recover",
                    "waybill recover --yes",
                    "waybill recover --dir acme --backup /mnt/backups/acme --root /media/root",
                ],
            ),
            other(
                "restore",
                &[
                    "waybill restore /mnt/backups/acme --root /media/root --check",
                    "waybill restore /mnt/backups/acme --root /media/root --dir acme",
                ],
            ),
        ],
    },
    Job {
        title: "Change the network",
        commands: &[
            other("approve", &["waybill approve globex", "waybill approve globex --decline"]),
            other("role", &["waybill role notary core"]),
            other("remove", &["waybill remove globex --check", "waybill remove globex", "waybill remove acme 2"]),
            other("address", &["waybill address waybill.acme.example:9094"]),
            other(
                "org",
                &[
                    "waybill org card",
                    "waybill org card --name 'Acme GmbH' --address 'Hauptstrasse 1, Berlin'",
                    "waybill org admit request.json --root /media/root",
                ],
            ),
            other(
                "network",
                &[
                    "waybill network rules",
                    "waybill network show",
                    "waybill network sign genesis.json --root /media/root",
                ],
            ),
        ],
    },
    Job {
        title: "Get help",
        commands: &[
            other("commands", &["waybill commands"]),
            other("completions", &["waybill completions bash > ~/.local/share/bash-completion/completions/waybill"]),
            other("man", &["waybill man file send | man -l -", "waybill man --output ~/.local/share/man/man1"]),
        ],
    },
];

const fn first(name: &'static str, examples: &'static [&'static str]) -> Entry {
    Entry { name, is_on_first_screen: true, examples }
}

const fn other(name: &'static str, examples: &'static [&'static str]) -> Entry {
    Entry { name, is_on_first_screen: false, examples }
}
