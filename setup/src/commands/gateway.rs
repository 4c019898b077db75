//! `redis-raft gateway`: a gateway for the programs of this machine, and its part of `redis-raft renew`.

use std::net::Ipv4Addr;
use std::time::{SystemTime, UNIX_EPOCH};

use redisraft_model::tap::{self, Question, TapResponse};
use redisraft_model::tickets::Presented;
use redisraft_resp::info_field;

use super::{invitation, members, reload, upkeep};
use crate::address::{self, Address};
use crate::certificates::{self, Certificates};
use crate::cli::{GatewayArguments, RenewArguments, StartArguments};
use crate::connection::{Connection, Failure, Login, reach};
use crate::files::gateway::{self, Configured, Gateway};
use crate::files::plan::Plan;
use crate::ledger::{self, GATEWAY, Ledger};
use crate::machine::layout::{Layout, for_shell};
use crate::machine::programs::Programs;
use crate::machine::service::Service;
use crate::machine::{ports, timer};
use crate::token::{Kind, Secret, Token};
use crate::{Result, note, say, sealing};

/// How long a member may take to have the leader confirm a login.
const CONFIRMATION_US: u64 = 3_000_000;

/// What a member tells every gateway.
struct News {
    ledger: Ledger,
    members: Vec<Address>,
}

pub fn run(layout: &Layout, arguments: &GatewayArguments) -> Result<()> {
    let token = Token::read(&arguments.token.words)?;
    let Kind::Gateway { program } = &token.kind else {
        return Err(
            "this token is for `redis-raft join`, and allows anything in the cluster: keep it off this \
                    machine. `redis-raft token --gateway` on a node prints one for a gateway"
                .into(),
        );
    };
    let programs = Programs::find(layout, arguments.start.module.as_deref())?;
    let lock = upkeep::lock(layout)?;
    let present = Configured::read(layout)?;
    if let Some(present) = present.as_ref().filter(|present| present.cluster_name != token.name) {
        return Err(format!(
            "this machine has a gateway to the cluster {}, and the token is of {}. To replace that gateway, stop \
             it and remove {}. To have both, give this one --dir and --port",
            present.cluster_name,
            token.name,
            layout.gateway_config.display()
        ));
    }
    let port = arguments.port.or(present.as_ref().map(|it| it.address.port)).unwrap_or(gateway::DEFAULT_PORT);
    let running = present.as_ref().map(|it| it.address.clone()).filter(|address| reach(address).is_ok());
    if running.as_ref().is_none_or(|running| running.port != port) {
        ports::check_free(&[Ipv4Addr::LOCALHOST.into()], port, "choose another with --port")?;
    }
    let former = Gateway::read(layout)?;
    let former_login = former.as_ref().map(|it| it.program.clone());
    let (mut wanted, first, given) = choose_logins(&token, program, present.zip(former))?;
    let (first, gateway) = (Gateway::new(port, first), Gateway::new(port, given));
    wanted.address = gateway.address.clone();

    let mut plan = Plan::new(layout);
    first.plan(&mut plan, layout);
    gateway::plan_unit(&mut plan, layout)?;
    wanted.plan(&mut plan, layout, Some(&programs.module))?;
    let is_usable = |own: &mut Connection| own.call(&["RAFT.HEALTH", "LIVE"]).is_ok();
    let mut own = wanted.administer(layout).ok().and_then(|mut own| is_usable(&mut own).then_some(own));
    if own.is_none() && running.is_some() && !layout.has_systemd() {
        return Err(needs_restart(layout));
    }
    let mut service = Service::gateway(layout, &programs.server);
    if arguments.start.dry_run {
        return plan.show(own.is_none().then(|| service.start_line()).as_deref());
    }
    plan.carry_out()?;
    service.enable()?;
    let failed = |failure| format!("the gateway {} {failure}", gateway.address);
    match &mut own {
        Some(own) => reload::apply_to_all(layout, &wanted, own)?,
        None => service.start()?,
    }
    drop(lock);
    // The new seeds may lead to a restored cluster, and a gateway serves only one cluster in its life.
    let has_met_another = || {
        let mut own = wanted.administer(layout).map_err(failed)?;
        if is_usable(&mut own) { own.call(&["RAFT.HEALTH"]).map(|_| false).map_err(failed) } else { Ok(true) }
    };
    if own.is_some() && service.wait_until(arguments.start.timeout, has_met_another)? {
        layout.has_systemd().then(|| service.start()).ok_or_else(|| needs_restart(layout))??;
    }
    service.wait_until(arguments.start.timeout, || {
        // Only the gateway's own user is told why it finds no node.
        wanted.administer(layout).and_then(|mut own| own.call(&["RAFT.HEALTH"])).map_err(failed)?;
        gateway.connect().map_err(failed)
    })?;
    note(&format!("The gateway {} serves the cluster {}.", gateway.address, token.name));
    service.note_boot();
    timer::enable(layout)?;
    note_plain_server(layout);
    if former_login
        .is_some_and(|login| login != gateway.program && Gateway::new(port, login).connect().is_ok())
    {
        note(
            "\nThe URL that this gateway has printed before stays valid, so the programs that have it need no change.",
        );
    }
    let saved = (first.program == gateway.program).then(|| gateway::url_file(layout));
    let saved = saved.map(|file| format!(" It is also in {}.", file.display())).unwrap_or_default();
    note(&format!("\nGive your programs this URL, which has a password.{saved}\n"));
    say(&gateway.url())
}

fn needs_restart(layout: &Layout) -> String {
    format!(
        "the running gateway needs a restart. Stop it, as by `kill $(cat {})`, and repeat this command",
        for_shell(&layout.gateway_pid)
    )
}

/// Returns the gateway's settings, the login for the file of the URL, and the login to print.
fn choose_logins(
    token: &Token,
    program: &str,
    present: Option<(Configured, Gateway)>,
) -> Result<(Configured, Login, Login)> {
    let working = present.and_then(|(mut present, gateway)| {
        let seeds = address::union(&token.seeds, &present.seeds);
        let news = ask(&seeds, &present.trusted, &present.login).ok()?;
        members::ask_seeds(&news.members, &present.trusted, &gateway.program, |_, _| Ok(())).ok()?;
        follow(&mut present, &news);
        Some((present, gateway.program))
    });
    let is_source =
        |present: &Configured| token.id().is_some_and(|id| present.login.user == ledger::name(GATEWAY, id));
    match working {
        // The command is repeated, and the token may have expired since.
        Some((present, first)) if is_source(&present) => Ok((present, first.clone(), first)),
        // A second program leaves the gateway as it is.
        Some((present, first)) if first.user != program => Ok((present, first, redeem(token, program)?.2)),
        working => {
            let (news, login, given) = redeem(token, program)?;
            let (seeds, trusted) = match working {
                Some((present, _)) => (present.seeds, certificates::union(&present.trusted, &token.trusted)),
                None => (token.seeds.clone(), token.trusted.clone()),
            };
            let address = Gateway::new(gateway::DEFAULT_PORT, given.clone()).address;
            let mut wanted = Configured { cluster_name: token.name.clone(), address, login, seeds, trusted };
            follow(&mut wanted, &news);
            Ok((wanted, given.clone(), given))
        }
    }
}

/// Exchanges the token for the logins of the gateway and of the program.
fn redeem(token: &Token, program: &str) -> Result<(News, Login, Login)> {
    let news = ask(&token.seeds, &token.trusted, &token.login)?;
    let login = |user: &str, password: &str| Login { user: user.into(), password: password.into() };
    let (gateway, program) = match &token.secret {
        Secret::Itself(password) => (token.login.clone(), login(program, &String::from_utf8_lossy(password))),
        Secret::Key(key) => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            let record = news.ledger.user(&token.login.user).filter(|it| it.number("until") > Some(now));
            let logins = record.and_then(|record| sealing::open(&record.bytes("logins")?, key));
            let logins = logins.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
            let (own, other) = logins.split_once(' ').ok_or(invitation::EXPIRED)?;
            (login(&ledger::name(GATEWAY, token.id().unwrap_or_default()), own), login(program, other))
        }
    };
    members::ask_seeds(&news.members, &token.trusted, &program, |_, _| Ok(())).map_err(|error| {
        format!("{error}\nA token also ends when its user {} is rotated or removed.", program.user)
    })?;
    Ok((news, gateway, program))
}

/// Asks as a gateway does, because these logins have no other right.
fn ask(seeds: &[Address], trusted: &Certificates, login: &Login) -> Result<News> {
    let question = Question { wait_us: CONFIRMATION_US, ..Question::default() }.encode();
    // Without this word, the members take the caller for a gateway of release 0.6.0.
    let presented = String::from_utf8_lossy(&Presented::default().encode()).into_owned();
    let words = [tap::COMMAND].into_iter().chain(question.iter().map(String::as_str));
    let words = Vec::from_iter(words.chain([presented.as_str()]));
    members::ask_seeds(seeds, trusted, login, |_, mut connection| {
        let answer = connection.call(&words)?.bytes().and_then(TapResponse::decode);
        let news = answer.filter(|it| it.outline.leader.is_some()).and_then(|answer| {
            let members = answer.outline.members.iter().filter_map(|it| Address::parse(&it.address).ok());
            Some(News { ledger: Ledger::of_change(answer.users.as_ref()?), members: members.collect() })
        });
        news.ok_or(Failure::Refused("it hears no leader, or does not share its users".into()))
    })
}

fn follow(configured: &mut Configured, news: &News) {
    let seeds = news.ledger.seeds(&configured.cluster_name, &news.members);
    if !address::are_same(&seeds, &configured.seeds) {
        configured.seeds = seeds;
    }
    configured.trusted = news.ledger.trusted(&configured.trusted);
}

/// Writes the present members and authorities into the gateway's files. The caller holds the lock.
pub fn renew(layout: &Layout, mut configured: Configured, arguments: &RenewArguments) -> Result<()> {
    // A running gateway follows the members by itself, even if none of its seeds is left.
    let mut own = configured.administer(layout).ok();
    let info = own.as_mut().and_then(|own| own.info(&["raft"]).ok()).unwrap_or_default();
    let tapped = info_field(&info, "raft_gateway_member").and_then(|it| Address::parse(it).ok());
    let seeds = address::union(tapped.as_slice(), &configured.seeds);
    let news = ask(&seeds, &configured.trusted, &configured.login).map_err(|error| {
        format!("{error}\n`redis-raft gateway` with a new token gives this gateway the present nodes, and a login.")
    })?;
    follow(&mut configured, &news);
    let mut plan = Plan::new(layout);
    configured.plan(&mut plan, layout, None)?;
    plan.show_or_carry_out(arguments.dry_run)?;
    if arguments.dry_run {
        return Ok(());
    }
    if let Some(own) = &mut own {
        if plan.writes(&layout.gateway_config) || plan.writes(&gateway::authorities_file(layout)) {
            reload::apply_to_all(layout, &configured, own)?;
        }
        // A cluster that was restored or recovered is another one, and a gateway serves only one in its life.
        if let Err(Failure::Refused(reason)) = own.call(&["RAFT.HEALTH", "LIVE"]) {
            let server = layout.server.as_ref().filter(|_| layout.has_systemd());
            Service::gateway(layout, server.ok_or(format!("restart the gateway: {reason}"))?).start()?;
        } else {
            reload::end_formers(layout, &configured, own)?;
        }
    }
    if !arguments.due {
        note(&format!(
            "The gateway {} knows the nodes {}.",
            configured.address,
            address::listed(&news.members)
        ));
    }
    Ok(())
}

/// Like [`renew`], and restarts a gateway of release 0.6.0, which lacks its own user. Starts one that is stopped.
pub fn update(layout: &Layout, configured: Configured, arguments: &StartArguments) -> Result<()> {
    let (programs, lock) = (Programs::find(layout, arguments.module.as_deref())?, upkeep::lock(layout)?);
    renew(
        layout,
        configured.clone(),
        &RenewArguments { authority: false, due: false, dry_run: arguments.dry_run },
    )?;
    let mut plan = Plan::new(layout);
    gateway::plan_unit(&mut plan, layout)?;
    if arguments.dry_run {
        return plan.show(None);
    }
    plan.carry_out()?;
    let mut service = Service::gateway(layout, &programs.server);
    service.enable()?;
    match configured.administer(layout) {
        Ok(_) => {}
        Err(Failure::Refused(_)) if !layout.has_systemd() => return Err(needs_restart(layout)),
        Err(_) => service.start()?,
    }
    drop(lock);
    service.wait_until(arguments.timeout, || {
        let health = configured.administer(layout).and_then(|mut own| own.call(&["RAFT.HEALTH"]));
        health.map_err(|failure| format!("the gateway {} {failure}", configured.address))
    })?;
    timer::enable(layout)
}

/// A program without the URL would write to Debian's own server, and get no error.
fn note_plain_server(layout: &Layout) {
    let plain = Address { host: "127.0.0.1".into(), port: address::DEFAULT_PORT };
    let answers = || Connection::plain(&plain).and_then(|mut server| server.call(&["PING"])).is_ok();
    if layout.has_systemd() && !layout.node_config.exists() && answers() {
        note(&format!(
            "\nThe server at {plain} is no part of the cluster, and was left as it is. If nothing needs it, stop it, \
             so that no program writes there by mistake:\n    systemctl disable --now {}-server",
            layout.product
        ));
    }
}
