//! Servers that listen on TCP, a Unix socket and TLS, and a raw client for each of these.

pub mod client;

use std::path::PathBuf;
use std::sync::Arc;

use cluster::{Options, Server};
use rustls::ClientConfig;

use crate::certificates::{Authority, text};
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
    tls: Option<(Arc<ClientConfig>, Authority)>,
}

impl Transports {
    /// Adds a Unix socket and TLS to `options`.
    pub fn add_to(options: &mut Options) -> Self {
        let authority = Authority::new();
        let (files, ca) = (authority.issue("node"), text(&authority.path("ca.crt")));
        let (certificate, key) = (text(&files.certificate), text(&files.key));
        let mut arguments: Vec<String> = options.server_arguments.take().into_iter().collect();
        arguments.push("--unixsocket socket".to_owned());
        arguments.push(format!("--tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {ca}"));
        options.server_arguments = Some(arguments.join(" "));
        options.tls_port = true;
        Self { tls: Some((authority.client("client"), authority)) }
    }

    pub fn list(&self) -> Vec<Transport> {
        match self.tls {
            Some(_) => vec![Transport::Tcp, Transport::Unix, Transport::Tls],
            None => vec![Transport::Tcp],
        }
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
