//! `waybill secure` makes a node require TLS and a login. Other commands use this module to report what is still
//! unsafe.

use super::output::complain;
use super::output::{path, remark};
use super::{CliError, DirArgument, Output};
use serde_json::json;
use waybill_broker::settings::{Review, Weakness};
use waybill_setup::directory::NodeDir;
use waybill_setup::directory::administrator::Login;
use waybill_setup::directory::securing::{Secured, Securing};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    securing: Securing,
    #[command(flatten)]
    dir: DirArgument,
}

pub(super) fn run(Arguments { securing, dir }: Arguments, out: &Output) -> Result<(), CliError> {
    let dir = dir.find("the node")?;
    let secured = securing.plan(&dir, false)?.run()?;
    say!(out, "The node needs TLS and a login from its next start on. If it runs, restart it.");
    tell(&dir, &secured, out);
    report(&dir.load()?.weaknesses(), out);
    Ok(())
}

/// Prints how clients connect. It shows a password only if it is new and nobody knows it yet, because the output may go
/// to a log.
pub(super) fn tell(dir: &NodeDir, secured: &Secured, out: &Output) {
    let Secured { server, page, user, new_password, closed, others_lack_ca, denies_by_default, .. } = secured;
    let client = dir.client_properties(server.clone());
    let login = Login { user: user.clone(), password: new_password.clone().unwrap_or_else(|| "PASSWORD".into()) };
    let properties = client.for_librdkafka(&login);
    let file = Some(dir.administrator_file()).filter(|file| file.exists());
    out.fields(json!({
        "dir": path(dir.path()),
        "bootstrap_server": server.to_string(),
        "page": format!("https://{page}/"),
        "administrator": user,
        "password": new_password,
        "ca": client.ca.as_deref().map(path),
        "properties": properties,
        "properties_file": file.as_deref().map(path),
        "closed": closed,
    }));
    say!(out, "\n  Kafka clients  {server}\n  web page       https://{page}/");
    if !closed.is_empty() {
        say!(out, "  closed         {}", closed.join(", "));
    }
    match &file {
        Some(file) => say!(out, "\nThe administrator's properties are in {}, and for Java beside it:", file.display()),
        None => say!(
            out,
            "\nThe password of {user} is unchanged. Add --password-file to let commands here use it, or --new-password if it is \
             lost. A client's properties are:"
        ),
    }
    say!(out, "\n{properties}");
    if secured.replaces_local_password {
        complain(&format!(
            "warning: those files now have another password, which was not checked and was not set for {user}. If logins \
             fail, repeat this with --new-password"
        ));
    }
    if let Some(ca) = &client.ca {
        say!(out, "Clients on other machines need a copy of {}.", ca.display());
    }
    let needs_acl = if *denies_by_default { " They can do nothing until an ACL allows it." } else { "" };
    say!(out, "Add other users with `waybill password USER`, or on the web page.{needs_acl}");
    if *others_lack_ca {
        let issuer = dir.path().join("tls/issuer.pem");
        say!(out, "Your other nodes need the same CA: give them a copy of {} with --issuer.", issuer.display());
    }
}

/// Names what is unsafe, on standard error and as a field.
pub(super) fn report(weaknesses: &[Weakness], out: &Output) {
    out.fields(json!({ "unsafe": weaknesses }));
    if !weaknesses.is_empty() && !out.is_json() {
        let lines = describe(weaknesses).join("\n").replace('\n', "\n  ");
        remark(&format!("\nUnsafe for production\n  {lines}"));
    }
}

/// Groups the weaknesses by remedy, and returns one entry for each remedy.
pub(super) fn describe(weaknesses: &[Weakness]) -> Vec<String> {
    let mut remedies: Vec<(&str, String)> = Vec::new();
    for Weakness { text, remedy, .. } in weaknesses {
        match remedies.iter_mut().find(|(known, _)| known == remedy) {
            Some((_, lines)) => *lines += &format!("\n{text}"),
            None => remedies.push((remedy, text.clone())),
        }
    }
    remedies.into_iter().map(|(remedy, lines)| format!("{lines}\n  to mend: {remedy}")).collect()
}
