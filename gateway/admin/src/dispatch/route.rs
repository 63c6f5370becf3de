//! A route is an operation's row in the table: it says where the operation is served, and which permission it needs.

use waybill_broker::access::Session;
use waybill_consensus::node::Awaited;
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::Failure;

/// Something that an operator or a user can ask a node to show or to do. Only the
/// [table](crate::operations::table) implements this trait, so every operation has a row there.
pub trait Operation {
    /// Where the operation is served, and who may ask for it.
    const ROUTE: Route;
}

/// Where an operation is served, and who may ask for it.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// `GET` or `POST`.
    pub method: &'static str,
    /// The path, with `{name}` for each parameter. It is empty for an operation that is served at no path.
    pub path: &'static str,
    /// A second path, for requests that have an optional part. That part is either a parameter, or a field that an
    /// older node would silently ignore at the first path.
    pub second_path: Option<&'static str>,
    /// The ways in at which the path is served.
    pub served: Served,
    /// The permission that a user needs.
    pub needs: Needs,
    /// The audit lines that the operation's own code may write, each as `resource action`. A line that
    /// [`execute`](super::execute) writes is not listed, since the command's type has it.
    pub own_lines: &'static [&'static str],
    /// Whether the HTTP port takes the request only from the node's own machine.
    pub trusts_loopback: bool,
    /// Whether the HTTP port serves the route without demanding its token.
    pub is_public: bool,
    /// The evidence that the dispatcher waits for before it runs the handler.
    pub(super) awaits: Option<(About, Awaited)>,
}

/// The ways in at which a route is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Served {
    /// At the HTTP port, and to commands that have logged in on a Kafka listener.
    AtPortAndAfterLogin,
    /// Only at the HTTP port, because no command uses the route.
    AtPort,
    /// Only after a login, because the operation acts as a user.
    AfterLogin,
    /// At no path. The web page passes the operation to [`execute`](super::execute).
    OnPage,
    /// At no path of its own. The handler of another operation passes it to [`execute`](super::execute).
    AsPart,
}

/// The permission that a user needs for an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// No permission, because no user can reach the route: see [`Served::AtPort`].
    NoUser,
    /// `Describe` on the topic in the path or, without one, on the cluster and on every topic.
    Topics,
    /// `Describe` on the cluster.
    Cluster,
    /// The user must be a super user. The text follows "may not" in the refusal.
    SuperUser(&'static str),
    /// The permission to change what partners may do.
    Grants,
    /// Permissions on what the command's fields name. [`AdminCommand::authorise`](super::AdminCommand::authorise)
    /// checks them.
    ByCommand(&'static [Permission]),
    /// The permissions of the named Kafka request. That request's own code checks them with the user's session, so that
    /// the operation and the request behave alike.
    AsKafka(&'static str, &'static [Permission]),
    /// Permissions that the broker's code for files checks, as it does for an S3 request.
    ByFiles(&'static [Permission]),
    /// Permissions on what the request names, which the handler checks.
    ByHandler(&'static [Permission]),
    /// No permission, but the answer lists only the items on which the user has this one.
    ForEachItem(Permission),
}

/// A permission on something that a request names. It tells the table's reader what is checked. The dispatcher cannot
/// check it, since it does not know the request's fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// This operation on the cluster.
    OnCluster(AclOperation),
    /// This operation on each topic that the request names.
    OnTopic(AclOperation),
    /// This operation on the group that the request names.
    OnGroup(AclOperation),
    /// `Read` on the topic or, for a file that our organisation has sent, `Write`.
    OnFile,
}

/// How a request names the evidence that it reads.
#[derive(Clone, Copy, Debug)]
pub(super) enum About {
    /// The topic in the path. A request without a topic reads the evidence of all topics.
    Topics,
    /// The organisation in the path or, failing that, in the parameter `partner`.
    Partner,
}

impl Needs {
    /// Checks the permission, and writes a denial to the audit log. `topic` is the first parameter of the path.
    pub(super) fn check(self, session: &Session, topic: Option<&str>) -> Result<(), Failure> {
        match (self, topic) {
            (Needs::Topics, Some(topic)) => session.known_topic(topic, AclOperation::Describe),
            (Needs::Topics, None) => session.every_topic(),
            (Needs::Cluster, _) => session.cluster(AclOperation::Describe),
            (Needs::SuperUser(what), _) => session.super_user(what),
            (Needs::Grants, _) => session.may_change_grants(),
            (Needs::NoUser | Needs::ForEachItem(_), _) => Ok(()),
            (Needs::ByCommand(_) | Needs::AsKafka(..) | Needs::ByFiles(_) | Needs::ByHandler(_), _) => Ok(()),
        }
    }
}

/// A GET that operators and users can send.
pub(crate) const fn get(path: &'static str, needs: Needs) -> Route {
    Route {
        method: "GET",
        path,
        second_path: None,
        served: Served::AtPortAndAfterLogin,
        needs,
        own_lines: &[],
        trusts_loopback: false,
        is_public: false,
        awaits: None,
    }
}

/// A POST that users can send, and operators on the node's own machine.
pub(crate) const fn post(path: &'static str, needs: Needs) -> Route {
    Route { method: "POST", trusts_loopback: true, ..get(path, needs) }
}

/// A GET that only the HTTP port serves.
pub(crate) const fn at_port(path: &'static str) -> Route {
    Route { served: Served::AtPort, ..get(path, Needs::NoUser) }
}

/// A request that only users can send. These are all POSTs, so that no file's name is in a path.
pub(crate) const fn as_user(path: &'static str, needs: Needs) -> Route {
    Route { method: "POST", served: Served::AfterLogin, ..get(path, needs) }
}

/// A command that has no path, and that the web page gives.
pub(crate) const fn on_page(needs: Needs) -> Route {
    Route { served: Served::OnPage, ..as_user("", needs) }
}

/// A command that the handler of another operation executes, and that needs the same permission as that operation.
pub(crate) const fn part_of<Whole: Operation>() -> Route {
    Route { served: Served::AsPart, ..get("", Whole::ROUTE.needs) }
}

impl Route {
    pub(crate) const fn and_at(self, second_path: &'static str) -> Self {
        Route { second_path: Some(second_path), ..self }
    }

    pub(crate) const fn logging(self, own_lines: &'static [&'static str]) -> Self {
        Route { own_lines, ..self }
    }

    pub(crate) const fn public(self) -> Self {
        Route { is_public: true, ..self }
    }

    /// Lets any address post at the HTTP port. That is safe only if an organisation's root has signed the body.
    pub(crate) const fn signed_by_root(self) -> Self {
        Route { trusts_loopback: false, ..self }
    }

    pub(crate) const fn awaiting(self, awaited: Awaited) -> Self {
        Route { awaits: Some((About::Topics, awaited)), ..self }
    }

    pub(crate) const fn awaiting_partner(self, awaited: Awaited) -> Self {
        Route { awaits: Some((About::Partner, awaited)), ..self }
    }

    /// Returns whether the HTTP port serves the route.
    pub fn is_at_port(&self) -> bool {
        matches!(self.served, Served::AtPort | Served::AtPortAndAfterLogin)
    }

    /// Returns whether a path of the route names something, such as a topic, that the node may not know.
    pub fn has_parameters(&self) -> bool {
        self.paths().any(|path| path.contains('{'))
    }

    /// Returns the route's one or two paths.
    pub fn paths(&self) -> impl Iterator<Item = &'static str> + use<> {
        [self.path].into_iter().chain(self.second_path)
    }

    /// Returns the route as it is served at one of its paths.
    pub(crate) fn only_at(self, path: &'static str) -> Self {
        Route { path, second_path: None, ..self }
    }

    /// Returns the values of the path's parameters, or `None` if the request is not for this route.
    pub(crate) fn parameters_in(&self, method: &str, path: &str) -> Option<Vec<String>> {
        if method != self.method {
            return None;
        }
        self.paths().find_map(|pattern| match_path(pattern, path))
    }
}

/// Compares a path with a pattern, segment by segment. Values stay as they were sent, since the names of topics and
/// numbers need no escapes. A value may be empty, because the handler can say better than a 404 what is wrong with it.
fn match_path(pattern: &str, path: &str) -> Option<Vec<String>> {
    let mut values = Vec::new();
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        if expected.starts_with('{') {
            values.push(segment.to_owned());
        } else if segment != expected {
            return None;
        }
    }
    segments.next().is_none().then_some(values)
}
