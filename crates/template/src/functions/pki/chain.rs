//! Reads certificates and orders them by their key identifiers. Signatures and dates are not checked.

use core::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};

use super::pem::{self, Blocks};
use crate::context::Context;
use crate::error::Fallible;
use crate::functions::Outcome;
use crate::value::{ListType, Value};

pub(super) const MALFORMED: &str = "failed to parse certificate";

pub(super) fn parse(der: &[u8]) -> Fallible<X509Certificate<'_>> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(MALFORMED.into()),
    }
}

/// A certificate with the key identifiers of its subject and its issuer, which are empty if absent.
#[derive(Clone, Copy)]
pub(super) struct Link<'d> {
    der: &'d [u8],
    subject: &'d [u8],
    authority: &'d [u8],
}

impl<'d> Link<'d> {
    pub(super) fn new(der: &'d [u8]) -> Fallible<Self> {
        let mut link = Self { der, subject: &[], authority: &[] };
        for extension in parse(der)?.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => link.subject = id.0,
                ParsedExtension::AuthorityKeyIdentifier(authority) => {
                    link.authority = authority.key_identifier.as_ref().map_or(&[], |id| id.0);
                }
                _ => {}
            }
        }
        Ok(link)
    }

    fn is_root(&self) -> bool {
        self.authority.is_empty() || self.authority == self.subject
    }
}

/// Orders certificates from the leaf to the root. The result is never empty.
///
/// As upstream, two absent key identifiers count as equal.
pub(super) fn order<'d>(context: &Context<'_>, links: &[Link<'d>]) -> Fallible<Vec<Link<'d>>> {
    let count = links.len();
    context.spend(count * (count + 200))?;

    let parent =
        |child: usize| (0..count).find(|at| *at != child && links[*at].subject == links[child].authority);
    let parents: Vec<_> = (0..count).map(parent).collect();
    let mut leaves = (0..count).filter(|at| !parents.contains(&Some(*at)));
    let leaf = leaves.next().ok_or("no leaf certificate found")?;
    if leaves.next().is_some() {
        return Err("found multiple leaf or disjunct certificates".into());
    }

    let chain: Vec<_> =
        std::iter::successors(Some(leaf), |at| parents[*at]).take(count + 1).map(|at| links[at]).collect();
    if count < chain.len() { Err("constructing chain resulted in cycle".into()) } else { Ok(chain) }
}

pub(super) fn to_pem<'d>(links: impl IntoIterator<Item = Link<'d>>) -> Vec<u8> {
    links.into_iter().flat_map(|link| pem::encode("CERTIFICATE", link.der)).collect()
}

/// Implements `filterCertChain`, which selects the `leaf`, `intermediate` or `root` part of a chain.
pub(super) fn filter(context: &Context<'_>, part: &[u8], text: &[u8]) -> Fallible<Vec<u8>> {
    let blocks: Vec<_> = Blocks(text).collect();
    let links = blocks.iter().map(|block| Link::new(block.der.expose())).collect::<Fallible<Vec<_>>>()?;
    let mut chain = order(context, &links)?.into_iter();
    Ok(match part {
        b"leaf" => to_pem(chain.next().filter(|link| !link.is_root())),
        b"intermediate" => to_pem(chain.skip(1).take_while(|link| !link.is_root())),
        b"root" => to_pem(chain.next_back().filter(Link::is_root)),
        _ => Vec::new(),
    })
}

/// Implements `certSANs`: lists a certificate's DNS names, then its IP addresses, email addresses and URIs.
pub(super) fn alternative_names<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let der = Blocks::after_junk(arguments[0].bytes()).first()?;
    let certificate = parse(der.expose())?;
    let extension = certificate.subject_alternative_name().map_err(|_| MALFORMED)?;

    let mut dns_names = Vec::new();
    let mut addresses = Vec::new();
    let mut emails = Vec::new();
    let mut uris = Vec::new();
    for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
        match *name {
            GeneralName::DNSName(name) => dns_names.push(context.string(name)?),
            GeneralName::IPAddress(bytes) => {
                let address = <[u8; 4]>::try_from(bytes)
                    .map(IpAddr::from)
                    .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                addresses.push(context.string(address.map_err(|_| MALFORMED)?.to_canonical().to_string())?);
            }
            GeneralName::RFC822Name(name) => emails.push(context.string(name)?),
            GeneralName::URI(name) => uris.push(context.string(name)?),
            _ => {}
        }
    }
    context.list(ListType::Strings, [dns_names, addresses, emails, uris].concat())
}
