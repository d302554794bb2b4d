//! Region names and the domains of their realms.

use crate::contract::{Result, config};
use crate::credentials::oauth::is_host_label;

/// Each realm's domain, with the key and name of its regions.
const REALMS: &[(&str, &str)] = &[
    (
        "oraclecloud.com",
        "aga=us-saltlake-2 ams=eu-amsterdam-1 arn=eu-stockholm-1 auh=me-abudhabi-1 bog=sa-bogota-1 \
         bom=ap-mumbai-1 cdg=eu-paris-1 cwl=uk-cardiff-1 dxb=me-dubai-1 fra=eu-frankfurt-1 \
         gru=sa-saopaulo-1 hyd=ap-hyderabad-1 iad=us-ashburn-1 icn=ap-seoul-1 jed=me-jeddah-1 \
         jnb=af-johannesburg-1 kix=ap-osaka-1 lhr=uk-london-1 lin=eu-milan-1 mad=eu-madrid-1 \
         mel=ap-melbourne-1 mrs=eu-marseille-1 mty=mx-monterrey-1 mtz=il-jerusalem-1 nrt=ap-tokyo-1 \
         ord=us-chicago-1 phx=us-phoenix-1 qro=mx-queretaro-1 ruh=me-riyadh-1 scl=sa-santiago-1 \
         sin=ap-singapore-1 sjc=us-sanjose-1 syd=ap-sydney-1 vap=sa-valparaiso-1 vcp=sa-vinhedo-1 \
         xsp=ap-singapore-2 yny=ap-chuncheon-1 yul=ca-montreal-1 yyz=ca-toronto-1 zrh=eu-zurich-1",
    ),
    (
        "oraclegovcloud.com",
        "lfi=us-langley-1 luf=us-luke-1 pia=us-gov-chicago-1 ric=us-gov-ashburn-1 tus=us-gov-phoenix-1",
    ),
    ("oraclegovcloud.uk", "brs=uk-gov-cardiff-1 ltn=uk-gov-london-1"),
    ("oraclecloud8.com", "nja=ap-chiyoda-1 ukb=ap-ibaraki-1"),
    ("oraclecloud9.com", "mct=me-dcc-muscat-1"),
    ("oraclecloud10.com", "wga=ap-dcc-canberra-1"),
    (
        "oraclecloud14.com",
        "bgy=eu-dcc-milan-1 dtm=eu-dcc-rating-2 dus=eu-dcc-rating-1 mxp=eu-dcc-milan-2 \
         ork=eu-dcc-dublin-1 snn=eu-dcc-dublin-2",
    ),
    ("oraclecloud15.com", "dac=ap-dcc-gazipur-1"),
    ("oraclecloud.eu", "str=eu-frankfurt-2 vll=eu-madrid-2"),
    ("oraclecloud20.com", "beg=eu-jovanovac-1"),
    ("oraclecloud21.com", "doh=me-dcc-doha-1"),
    ("oraclecloud23.com", "ebb=us-somerset-1 ebl=us-thames-1"),
    ("oraclecloud24.com", "avf=eu-crissier-1 avz=eu-dcc-zurich-1"),
    ("oraclecloud26.com", "ahu=me-abudhabi-3 rba=me-alain-1"),
    ("oraclecloud29.com", "rkt=me-abudhabi-2 shj=me-abudhabi-4"),
    ("oraclecloud35.com", "bno=ap-chuncheon-2 dln=ap-suwon-1 dtz=ap-seoul-2"),
];

pub(super) struct Region {
    pub(super) name: String,
    pub(super) domain: String,
}

impl Region {
    /// Looks up a name or key. An unlisted region is in `default_domain`, or else in the commercial realm.
    pub(super) fn new(region: &str, default_domain: Option<&str>) -> Result<Self> {
        if !is_host_label(region) {
            return Err(config("invalid region: it may contain only letters, digits and hyphens"));
        }
        let region = region.to_ascii_lowercase();
        let listed = REALMS.iter().find_map(|(domain, regions)| {
            let mut regions = regions.split(' ').filter_map(|entry| entry.split_once('='));
            regions.find(|(key, name)| *key == region || *name == region).map(|(_, name)| (name, *domain))
        });
        let (name, domain) = listed.unwrap_or((&region, default_domain.unwrap_or("oraclecloud.com")));
        Ok(Self { name: name.to_owned(), domain: domain.to_owned() })
    }
}
