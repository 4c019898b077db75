//! Servers that listen on TCP, a Unix socket and TLS, and a raw client for each of these.

pub mod client;

use std::path::PathBuf;
use std::sync::Arc;

use cluster::{Options, Server, Setup};
use rustls::ClientConfig;

use crate::certificates::{text, Authority};
use client::Client;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transport {
    Tcp,
    Unix,
    Tls,
}

/// What the servers of a cluster listen on. The default is TCP alone.
#[derive(Default)]
pub struct Transports {
    has_unix: bool,
    tls: Option<(Arc<ClientConfig>, Authority)>,
}

impl Transports {
    /// Adds a Unix socket to `options`, and TLS if their server was built with it.
    pub fn add_to(options: &mut Options) -> Self {
        let authority = knows_tls(options.server.clone()).then(Authority::new);
        let mut arguments: Vec<String> = options.server_arguments.take().into_iter().collect();
        arguments.push("--unixsocket socket".to_owned());
        if let Some(authority) = &authority {
            let (files, ca) = (authority.issue("node"), text(&authority.path("ca.crt")));
            let (certificate, key) = (text(&files.certificate), text(&files.key));
            arguments
                .push(format!("--tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {ca}"));
        }
        options.server_arguments = Some(arguments.join(" "));
        options.tls_port = authority.is_some();
        Self { has_unix: true, tls: authority.map(|authority| (authority.client("client"), authority)) }
    }

    pub fn list(&self) -> Vec<Transport> {
        let tls = self.tls.as_ref().map(|_| Transport::Tls);
        [Some(Transport::Tcp), self.has_unix.then_some(Transport::Unix), tls].into_iter().flatten().collect()
    }

    pub fn endpoint(&self, server: &Server, transport: Transport) -> Endpoint {
        match transport {
            Transport::Tcp => Endpoint::Tcp(server.port()),
            Transport::Unix => Endpoint::Unix(server.directory().join("socket")),
            Transport::Tls => {
                let port = server.setup().arguments.iter().skip_while(|word| *word != "--tls-port").nth(1);
                let port = port.and_then(|port| port.parse().ok()).expect("a port for TLS");
                Endpoint::Tls(port, Arc::clone(&self.tls.as_ref().expect("a server with TLS").0))
            }
        }
    }
}

/// One listener of one server.
pub enum Endpoint {
    Tcp(u16),
    Unix(PathBuf),
    Tls(u16, Arc<ClientConfig>),
}

impl Endpoint {
    pub fn connect(&self) -> Client {
        match self {
            Self::Tcp(port) => Client::tcp(*port),
            Self::Unix(path) => Client::unix(path),
            Self::Tls(port, config) => Client::tls(*port, Arc::clone(config)),
        }
    }
}

fn knows_tls(server: Option<PathBuf>) -> bool {
    let server = Server::start(Setup { server, ..Setup::plain() });
    let known = server.connect().run("CONFIG GET tls-port").array().len() == 2;
    if !known {
        eprintln!("not tested: this server was built without TLS");
    }
    known
}
