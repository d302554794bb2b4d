//! The server's side of 1Password's variant of SRP-6a.

use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use num_bigint::BigUint;

/// The 4096-bit group of RFC 5054.
const PRIME: &str = "\
    FFFFFFFFFFFFFFFFC90FDAA22168C234C4C6628B80DC1CD129024E088A67CC74020BBEA63B139B22514A08798E3404DD\
    EF9519B3CD3A431B302B0A6DF25F14374FE1356D6D51C245E485B576625E7EC6F44C42E9A637ED6B0BFF5CB6F406B7ED\
    EE386BFB5A899FA5AE9F24117C4B1FE649286651ECE45B3DC2007CB8A163BF0598DA48361C55D39A69163FA8FD24CF5F\
    83655D23DCA3AD961C62F356208552BB9ED529077096966D670C354E4ABC9804F1746C08CA18217C32905E462E36CE3B\
    E39E772C180E86039B2783A2EC07A28FB5C55DF06F4C52C9DE2BCBF6955817183995497CEA956AE515D2261898FA0510\
    15728E5A8AAAC42DAD33170D04507A33A85521ABDF1CBA64ECFB850458DBEF0A8AEA71575D060C7DB3970F85A6E1E4C7\
    ABF5AE8CDB0933D71E8C94E04A25619DCEE3D2261AD2EE6BF12FFA06D98A0864D87602733EC86A64521F2B18177B200C\
    BBE117577A615D6C770988C0BAD946E208E24FA074E5AB3143DB5BFCE0FD108E4B82D120A92108011A723C12A787E6D7\
    88719A10BDBA5B2699C327186AF4E23C1A946834B6150BDA2583E9CA2AD44CE8DBBBC2DB04DE8EF92E8EFC141FBECAA6\
    287C59474E6BC05D99B2964FA090C3A2233BA186515BE7ED1F612970CEE2D7AFB81BDD762170481CD0069127D5B05AA9\
    93B4EA988D8FDDC186FFB7DC90A6C08F4DF435C934063199FFFFFFFFFFFFFFFF";
const GENERATOR: u8 = 5;
const PRIME_BYTES: usize = 512;

static N: LazyLock<BigUint> =
    LazyLock::new(|| BigUint::parse_bytes(PRIME.as_bytes(), 16).expect("hexadecimal digits"));

/// What the server knows about a user.
pub(super) struct User<'a> {
    pub(super) key_id: &'a str,
    pub(super) email: &'a str,
    pub(super) salt: &'a [u8],
    pub(super) secret: &'a [u8],
}

/// The result of one exchange.
pub(super) struct Exchange {
    /// The server's public value.
    pub(super) public: Vec<u8>,
    pub(super) key: Vec<u8>,
    pub(super) client_proof: Vec<u8>,
    pub(super) server_proof: Vec<u8>,
}

impl Exchange {
    /// Answers the client's public value, given in hexadecimal. `seed` stands in for randomness.
    pub(super) fn new(user: &User<'_>, client: &str, seed: &str) -> Option<Self> {
        let a = BigUint::parse_bytes(client.as_bytes(), 16).filter(|a| *a != BigUint::ZERO && *a < *N)?;
        let (n, g) = (&*N, BigUint::from(GENERATOR));
        let number = |parts: &[&[u8]]| BigUint::from_bytes_be(&hash(parts));
        let private = number(&[seed.as_bytes()]);
        let verifier = g.modpow(&BigUint::from_bytes_be(user.secret), n);
        let b = (number(&[&padded(n), &padded(&g)]) * &verifier + g.modpow(&private, n)) % n;
        let scrambler = number(&[&padded(&a), &padded(&b)]);
        let shared = (&a * verifier.modpow(&scrambler, n)).modpow(&private, n);
        let key = hash(&[shared.to_str_radix(16).as_bytes()]);

        let group = hash(&[&padded(n)]).into_iter().zip(hash(&[&[GENERATOR]])).map(|(n, g)| n ^ g);
        let identity = hash(&[&hash(&[user.key_id.as_bytes()]), &hash(&[user.email.as_bytes()])]);
        let identity = hash(&[BASE64_URL_SAFE_NO_PAD.encode(identity).as_bytes()]);
        let a = a.to_bytes_be();
        let client_proof = hash(&[&Vec::from_iter(group), &identity, user.salt, &a, &b.to_bytes_be(), &key]);
        let server_proof = hash(&[&a, &client_proof, &key]);
        Some(Self { public: b.to_bytes_be(), key, client_proof, server_proof })
    }
}

fn hash(parts: &[&[u8]]) -> Vec<u8> {
    digest(&SHA256, &parts.concat()).as_ref().to_vec()
}

fn padded(number: &BigUint) -> Vec<u8> {
    let bytes = number.to_bytes_be();
    [vec![0; PRIME_BYTES - bytes.len()], bytes].concat()
}
