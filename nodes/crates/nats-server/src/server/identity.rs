//! Random values: the ID of a server, the nonces of its connections, and the seed for queue groups.

use uuid::Uuid;

const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
/// The length of a server ID.
const ID_LETTERS: usize = 56;
/// The length of a nonce, as in the original server.
const NONCE_LETTERS: usize = 15;

/// A server ID in the format of the original server: `N` and 55 letters.
pub(super) fn server_id() -> String {
    std::iter::once('N').chain(letters()).take(ID_LETTERS).collect()
}

/// A nonce that a client may sign to authenticate.
pub(super) fn nonce() -> String {
    letters().take(NONCE_LETTERS).collect()
}

/// An endless sequence of letters that cannot be predicted.
fn letters() -> impl Iterator<Item = char> {
    let bytes = std::iter::repeat_with(|| Uuid::new_v4().into_bytes()).flatten();
    bytes.map(|byte| char::from(ALPHABET[usize::from(byte % 32)]))
}

/// The seed of the random numbers that select the members of queue groups.
pub(super) fn seed() -> u64 {
    let (high, low) = Uuid::now_v7().as_u64_pair();
    high ^ low
}
