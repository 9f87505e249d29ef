//! Lets `jsonwebtoken` verify signatures with `ring`, the only cryptography library for TLS and tokens in this program.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::hmac;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};

pub(super) fn install() {
    static PROVIDER: CryptoProvider = CryptoProvider {
        signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
        verifier_factory: |algorithm, key| Ok(Box::new(Ring(*algorithm, key.clone()))),
        key_utils: KeyUtils::new_unimplemented(),
    };
    // An error means that a provider is installed already.
    let _ = PROVIDER.install_default();
}

struct Ring(Algorithm, DecodingKey);

impl JwtVerifier for Ring {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

/// Some issuers write a sign byte, which `ring` refuses.
fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

impl Verifier<Vec<u8>> for Ring {
    fn verify(&self, message: &[u8], tag: &Vec<u8>) -> Result<(), Error> {
        let Self(algorithm, key) = self;
        // Otherwise a public key could serve as a shared secret.
        if key.family() != algorithm.family() {
            return Err(Error::new());
        }

        // An RSA key has only `n` and `e`; every other key has only `bytes`.
        let (bytes, n, e): (&[u8], &[u8], &[u8]) = match key.kind() {
            DecodingKeyKind::SecretOrDer(bytes) => (bytes, &[], &[]),
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                (&[], without_leading_zeros(n), without_leading_zeros(e))
            }
        };
        let rsa = |scheme| RsaPublicKeyComponents { n, e }.verify(scheme, message, tag);
        let curve = |scheme: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(scheme, bytes).verify(message, tag)
        };
        let secret = |hash| hmac::verify(&hmac::Key::new(hash, bytes), message, tag);

        let verified = match algorithm {
            Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::HS256 => secret(hmac::HMAC_SHA256),
            Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::HS384 => secret(hmac::HMAC_SHA384),
            Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            Algorithm::HS512 => secret(hmac::HMAC_SHA512),
            Algorithm::ES256 => curve(&signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&signature::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(&signature::ED25519),
            _ => Err(ring::error::Unspecified),
        };
        verified.map_err(|_| Error::new())
    }
}
