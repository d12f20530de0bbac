//! Runs the source of `claim.rs` over loom's atomics, in every interleaving.

#[path = "claim.rs"]
#[allow(clippy::duplicate_mod)]
mod claim;

use claim::Claim;
use loom::sync::atomic;
use loom::thread::{JoinHandle, spawn};
use std::sync::Arc;

/// A write that tries to serve the client. True if it answered.
fn serve(claim: &Arc<Claim>, has_element: bool) -> JoinHandle<bool> {
    let claim = Arc::clone(claim);
    spawn(move || {
        let won = claim.acquire();
        if won && !has_element {
            claim.release();
        }
        won && has_element
    })
}

#[test]
fn writes_and_a_timeout_answer_exactly_once() {
    loom::model(|| {
        let claim = Arc::default();
        let writes = [serve(&claim, false), serve(&claim, true)];
        let timed_out = claim.acquire();
        let [first, second] = writes.map(|write| write.join().unwrap());
        // `expire_waits` retries a timeout that lost the claim.
        let answers = [first, second, timed_out, claim.acquire()];
        assert_eq!(answers.iter().filter(|answered| **answered).count(), 1);
    });
}

#[test]
fn no_element_goes_to_a_disconnected_client() {
    loom::model(|| {
        let claim = Arc::default();
        let fruitless = serve(&claim, false);
        claim.close();
        assert!(!serve(&claim, true).join().unwrap());
        fruitless.join().unwrap();
    });
}
